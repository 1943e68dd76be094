# The kernel modules that a node with this overlay backend and its engine would load on demand.
backend:
{
  wireguard = [ "tun" ];
  wireguard-kernel = [ "wireguard" ];
  vxlan = [ "vxlan" ];
}
.${backend} or [ ]
++ [
  "br_netfilter"
  "nf_conntrack_netlink"
  "nft_chain_nat"
  "nft_compat"
  "nft_ct"
  "nft_fib_inet"
  "nft_hash"
  "nft_masq"
  "nft_nat"
  "nft_numgen"
  "nft_redir"
  "nft_reject_inet"
  "nft_reject_ipv4"
  "nft_reject_ipv6"
  "overlay"
  "veth"
  "xt_MASQUERADE"
  "xt_addrtype"
  "xt_comment"
  "xt_connmark"
  "xt_conntrack"
  "xt_mark"
  "xt_nat"
  "xt_tcpudp"
]
