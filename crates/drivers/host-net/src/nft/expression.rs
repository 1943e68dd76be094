//! A builder for rule expressions: matches, followed by actions.

use ipnet::IpNet;

use super::super::netlink::Attributes;
use super::{Interfaces, Set};

const LIST_ELEMENT: u16 = 1;
pub(super) const REGISTER: u32 = 1;
pub(super) const VERDICT_REGISTER: u32 = 0;

pub(super) const META_NFPROTO: u32 = 15;
pub(super) const META_L4PROTO: u32 = 16;
const META_IN_NAME: u32 = 6;
const META_OUT_NAME: u32 = 7;
const META_IN_KIND: u32 = 26;
const META_OUT_KIND: u32 = 27;

pub(super) const CT_STATE: u32 = 0;
const CT_STATUS: u32 = 2;
/// Established, related.
const CT_ESTABLISHED_RELATED: u32 = 2 | 4;
/// The destination was translated.
const CT_DNAT: u32 = 32;

pub(super) const EQUAL: u32 = 0;
pub(super) const NOT_EQUAL: u32 = 1;

pub(super) const NETWORK_HEADER: u32 = 1;
pub(super) const TRANSPORT_HEADER: u32 = 2;

const DROP: u32 = 0;
const ACCEPT: u32 = 1;

/// The source or destination side of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum Side {
    /// The source address or incoming interface.
    From,
    /// The destination address or outgoing interface.
    To,
}

/// The expressions of a rule, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in super::super) struct Expressions(Attributes);

impl Expressions {
    pub(in super::super) fn new() -> Self {
        Self::default()
    }

    pub(super) fn into_attributes(self) -> Attributes {
        self.0
    }

    pub(super) fn push(self, name: &str, data: Attributes) -> Self {
        let expression = Attributes::new().text(1, name).nested(2, data);
        Self(self.0.nested(LIST_ELEMENT, expression))
    }

    pub(super) fn meta(self, key: u32) -> Self {
        self.push("meta", Attributes::new().number(1, REGISTER).number(2, key))
    }

    pub(super) fn compare(self, operation: u32, value: &[u8]) -> Self {
        let data = Attributes::new().bytes(1, value);
        self.push("cmp", Attributes::new().number(1, REGISTER).number(2, operation).nested(3, data))
    }

    pub(super) fn payload(self, base: u32, offset: u32, len: u32) -> Self {
        self.push(
            "payload",
            Attributes::new().number(1, REGISTER).number(2, base).number(3, offset).number(4, len),
        )
    }

    pub(super) fn mask(self, mask: &[u8]) -> Self {
        let value = |bytes: &[u8]| Attributes::new().bytes(1, bytes);
        let len = u32::try_from(mask.len()).expect("a mask has at most 16 bytes");
        let parts = Attributes::new().number(1, REGISTER).number(2, REGISTER).number(3, len);
        self.push("bitwise", parts.nested(4, value(mask)).nested(5, value(&vec![0; mask.len()])))
    }

    /// Matches this interface, comparing the full padded name.
    pub(in super::super) fn interface(self, side: Side, name: &str) -> Self {
        self.compare_interface_name(side, EQUAL, name, 16)
    }

    /// Matches this interface in `iptables-nft` form, which compares only the name and its
    /// terminating NUL.
    pub(in super::super) fn interface_as_iptables(self, side: Side, name: &str) -> Self {
        self.compare_interface_name(side, EQUAL, name, name.len() + 1)
    }

    /// Matches all other interfaces.
    pub(in super::super) fn not_interface(self, side: Side, name: &str) -> Self {
        self.compare_interface_name(side, NOT_EQUAL, name, 16)
    }

    fn compare_interface_name(self, side: Side, operation: u32, name: &str, len: usize) -> Self {
        let mut bytes = name.as_bytes().to_vec();
        bytes.resize(len, 0);
        self.load_interface_name(side).compare(operation, &bytes)
    }

    fn load_interface_name(self, side: Side) -> Self {
        self.meta(if side == Side::From { META_IN_NAME } else { META_OUT_NAME })
    }

    /// Matches interfaces that are not in the set.
    pub(in super::super) fn interface_not_in_set(self, side: Side, set: &Interfaces) -> Self {
        self.load_interface_name(side).not_found(set.name, set.id)
    }

    /// Matches interfaces of this kind, such as `bridge`. Requires Linux 5.5.
    pub(in super::super) fn kind(self, side: Side, kind: &str) -> Self {
        let mut bytes = kind.as_bytes().to_vec();
        bytes.resize(16, 0);
        self.meta(if side == Side::From { META_IN_KIND } else { META_OUT_KIND })
            .compare(EQUAL, &bytes)
    }

    /// Matches unsolicited packets: neither part of a known connection nor sent to a published
    /// port.
    pub(in super::super) fn unsolicited(self) -> Self {
        self.ct_flags_unset(CT_STATE, CT_ESTABLISHED_RELATED).ct_flags_unset(CT_STATUS, CT_DNAT)
    }

    fn ct_flags_unset(self, key: u32, flags: u32) -> Self {
        self.push("ct", Attributes::new().number(1, REGISTER).number(2, key))
            .mask(&flags.to_ne_bytes())
            .compare(EQUAL, &[0; 4])
    }

    /// Matches the IP version of `network`.
    fn version(self, network: IpNet) -> Self {
        self.ip_version(network.addr().is_ipv4())
    }

    /// Matches the network's IP version and addresses within the network.
    pub(in super::super) fn within(self, side: Side, network: IpNet) -> Self {
        self.version(network).address(side, network, EQUAL)
    }

    /// Matches the network's IP version and addresses outside the network.
    pub(in super::super) fn outside(self, side: Side, network: IpNet) -> Self {
        self.version(network).address(side, network, NOT_EQUAL)
    }

    /// Like `outside`, for a rule that already matches the IP version.
    pub(in super::super) fn and_outside(self, side: Side, network: IpNet) -> Self {
        self.address(side, network, NOT_EQUAL)
    }

    /// Matches the set's IP version and addresses that are not in the set.
    pub(in super::super) fn not_in_set(self, side: Side, set: &Set) -> Self {
        let (offset, len) = address_field(side, set.v4);
        let loaded = self.ip_version(set.v4).payload(NETWORK_HEADER, offset, len);
        loaded.not_found(&set.name, set.id)
    }

    pub(super) fn not_found(self, set: &str, id: u32) -> Self {
        const INVERTED: u32 = 1;
        let lookup = Attributes::new().text(1, set).number(2, REGISTER).number(4, id);
        self.push("lookup", lookup.number(5, INVERTED))
    }

    /// Like `within`, for a single-family table, where the IP version need not be matched.
    pub(in super::super) fn within_as_iptables(self, side: Side, network: IpNet) -> Self {
        self.address(side, network, EQUAL)
    }

    fn address(self, side: Side, network: IpNet, operation: u32) -> Self {
        let (bytes, offset) = match network.network() {
            std::net::IpAddr::V4(ip) => {
                (ip.octets().to_vec(), if side == Side::From { 12 } else { 16 })
            }
            std::net::IpAddr::V6(ip) => {
                (ip.octets().to_vec(), if side == Side::From { 8 } else { 24 })
            }
        };
        // Like `nft`: compare whole-byte prefixes directly, and mask the full address for others.
        let len = usize::from(network.prefix_len());
        let is_byte_aligned = len > 0 && len.is_multiple_of(8);
        let bytes = if is_byte_aligned { &bytes[..len / 8] } else { &bytes[..] };
        let loaded = self.payload(
            NETWORK_HEADER,
            offset,
            u32::try_from(bytes.len()).expect("an address has at most 16 bytes"),
        );
        if is_byte_aligned {
            return loaded.compare(operation, bytes);
        }
        let mask: Vec<u8> = (0..bytes.len()).map(|index| mask_byte(len, index)).collect();
        loaded.mask(&mask).compare(operation, bytes)
    }

    /// Matches this protocol and destination port.
    pub(in super::super) fn port(self, protocol: u8, port: u16) -> Self {
        self.meta(META_L4PROTO)
            .compare(EQUAL, &[protocol])
            .payload(TRANSPORT_HEADER, 2, 2)
            .compare(EQUAL, &port.to_be_bytes())
    }

    /// Like `port`, using the extension `name` (the protocol), which every version of
    /// `iptables-nft` can read.
    pub(in super::super) fn port_as_iptables(self, name: &str, protocol: u8, port: u16) -> Self {
        // `struct xt_udp` and the start of `struct xt_tcp`: the source and destination port ranges,
        // then options.
        let mut data: Vec<u8> = [0, u16::MAX, port, port].map(u16::to_ne_bytes).concat();
        data.resize(16, 0);
        self.meta(META_L4PROTO).compare(EQUAL, &[protocol]).extension(name, &data)
    }

    /// Adds the `iptables` match extension `name`; `data` is its C structure.
    pub(super) fn extension(self, name: &str, data: &[u8]) -> Self {
        self.push("match", Attributes::new().text(1, name).number(2, 0).bytes(3, data))
    }

    /// Matches TCP SYN packets in either direction.
    pub(in super::super) fn tcp_syn(self) -> Self {
        self.meta(META_L4PROTO)
            .compare(EQUAL, &[6])
            .payload(TRANSPORT_HEADER, 13, 1)
            .mask(&[0x06])
            .compare(EQUAL, &[0x02])
    }

    /// Matches TCP packets that do not open a connection.
    pub(in super::super) fn tcp_without_syn(self) -> Self {
        self.protocol(6).payload(TRANSPORT_HEADER, 13, 1).mask(&[0x02]).compare(EQUAL, &[0])
    }

    /// Matches ICMP redirects.
    pub(in super::super) fn icmp_redirect(self) -> Self {
        self.meta(META_L4PROTO)
            .compare(EQUAL, &[1])
            .payload(TRANSPORT_HEADER, 0, 1)
            .compare(EQUAL, &[5])
    }

    pub(in super::super) fn counter(self) -> Self {
        self.push("counter", Attributes::new())
    }

    pub(super) fn verdict(self, code: u32) -> Self {
        let verdict = Attributes::new().nested(2, Attributes::new().number(1, code));
        self.push("immediate", Attributes::new().number(1, VERDICT_REGISTER).nested(2, verdict))
    }

    pub(in super::super) fn accept(self) -> Self {
        self.verdict(ACCEPT)
    }

    pub(in super::super) fn drop(self) -> Self {
        self.verdict(DROP)
    }

    /// Clamps the TCP MSS to the path MTU of both directions.
    pub(in super::super) fn clamp_mss(self) -> Self {
        const TCP_MSS: u32 = 3;
        const HOST_TO_NETWORK: u32 = 1;
        let route = Attributes::new().number(1, REGISTER).number(2, TCP_MSS);
        let order = Attributes::new()
            .number(1, REGISTER)
            .number(2, REGISTER)
            .number(3, HOST_TO_NETWORK)
            .number(4, 2)
            .number(5, 2);
        self.push("rt", route).push("byteorder", order).set_mss()
    }

    /// Lowers the TCP MSS to a fixed size.
    pub(in super::super) fn limit_mss(self, bytes: u16) -> Self {
        let value = Attributes::new().bytes(1, &bytes.to_be_bytes());
        self.push("immediate", Attributes::new().number(1, REGISTER).nested(2, value)).set_mss()
    }

    /// Sets the TCP MSS from the register. The kernel never raises it.
    fn set_mss(self) -> Self {
        const TCP_OPTION: u32 = 1;
        let option = Attributes::new()
            .bytes(2, &[2])
            .number(3, 2)
            .number(4, 2)
            .number(7, REGISTER)
            .number(6, TCP_OPTION);
        self.push("exthdr", option)
    }

    /// Translates the source to the address of the outgoing interface.
    pub(in super::super) fn masquerade(self) -> Self {
        self.push("masq", Attributes::new())
    }

    /// Translates the source address to itself. This fixes the connection's NAT decision, so later
    /// chains such as Docker's do not masquerade it.
    pub(in super::super) fn keep_source(self, network: IpNet) -> Self {
        let (offset, len, family) = if network.addr().is_ipv4() { (12, 4, 2) } else { (8, 16, 10) };
        let nat = Attributes::new().number(1, 0).number(2, family).number(3, REGISTER);
        self.payload(NETWORK_HEADER, offset, len).push("nat", nat)
    }
}

/// Returns the offset and length of an address in the IP header.
pub(super) fn address_field(side: Side, is_v4: bool) -> (u32, u32) {
    match (is_v4, side) {
        (true, Side::From) => (12, 4),
        (true, Side::To) => (16, 4),
        (false, Side::From) => (8, 16),
        (false, Side::To) => (24, 16),
    }
}

/// Returns byte `index` of a mask whose first `len` bits are set.
fn mask_byte(len: usize, index: usize) -> u8 {
    match len.saturating_sub(index * 8) {
        0 => 0,
        bits @ 1..=7 => 0xff << (8 - bits),
        _ => 0xff,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masks_are_as_long_as_the_prefix() {
        assert_eq!([0, 1, 2].map(|index| mask_byte(13, index)), [0xff, 0xf8, 0]);
        assert_eq!(mask_byte(0, 0), 0);
    }
}
