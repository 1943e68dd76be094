//! Rule expressions for forwarding published ports: marks, port lookups and translation of ports.

use std::net::{IpAddr, Ipv6Addr, SocketAddrV4};

use ipnet::IpNet;

use super::{
    NamedSet, RoundRobinMap, Side,
    expression::{
        CT_STATE, EQUAL, Expressions, META_L4PROTO, META_NFPROTO, NETWORK_HEADER, NOT_EQUAL,
        REGISTER, TRANSPORT_HEADER, VERDICT_REGISTER, address_field,
    },
    set::octets,
};
use crate::netlink::Attributes;

/// The 32-bit registers that follow the first four bytes of [`REGISTER`], for concatenations.
pub(super) const SECOND_WORD: u32 = 9;
const THIRD_WORD: u32 = 10;
/// The register that follows an IPv6 address in [`REGISTER`].
const SECOND_REGISTER: u32 = 2;

const META_MARK: u32 = 3;
const CT_DIRECTION: u32 = 1;
const CT_MARK: u32 = 3;
const CT_DESTINATION_V4: u32 = 20;
const CT_DESTINATION_V6: u32 = 22;

/// The seed of the affinity hash. It is fixed, so that all nodes pick the same slot for a client.
const AFFINITY_SEED: u32 = 0x0073_6d72;

const fn family(is_v4: bool) -> u8 {
    if is_v4 { 2 } else { 10 }
}

impl Expressions {
    /// Matches IPv4 or IPv6 packets.
    pub(crate) fn ip_version(self, is_v4: bool) -> Self {
        self.meta(META_NFPROTO).compare(EQUAL, &[family(is_v4)])
    }

    /// Matches this transport protocol.
    pub(crate) fn protocol(self, number: u8) -> Self {
        self.meta(META_L4PROTO).compare(EQUAL, &[number])
    }

    fn load_address(self, side: Side, is_v4: bool) -> Self {
        let (offset, len) = address_field(side, is_v4);
        self.payload(NETWORK_HEADER, offset, len)
    }

    /// Matches addresses whose bits under `mask` equal `value`.
    pub(crate) fn address_bits(self, side: Side, (mask, value): (IpAddr, IpAddr)) -> Self {
        let loaded = self.ip_version(mask.is_ipv4()).load_address(side, mask.is_ipv4());
        loaded.mask(&octets(mask)).compare(EQUAL, &octets(value))
    }

    /// Inverts these bits of an IPv6 address, and corrects the transport checksum. The rule must
    /// already match the IP version.
    pub(crate) fn invert_address_bits(self, side: Side, bits: Ipv6Addr) -> Self {
        const PSEUDO_HEADER: u32 = 1;
        let (offset, len) = address_field(side, false);
        let value = |bytes: [u8; 16]| Attributes::new().bytes(1, &bytes);
        let parts = Attributes::new().number(1, REGISTER).number(2, REGISTER).number(3, len);
        let invert = parts.nested(4, value([0xff; 16])).nested(5, value(bits.octets()));
        let field = Attributes::new().number(2, NETWORK_HEADER).number(3, offset).number(4, len);
        let store = field.number(5, REGISTER).number(8, PSEUDO_HEADER);
        self.load_address(side, false).push("bitwise", invert).push("payload", store)
    }

    /// Matches IPv4 packets whose source is not in the set.
    pub(crate) fn source_not_in(self, set: &NamedSet) -> Self {
        self.ip_version(true).load_address(Side::From, true).not_found(&set.name, set.id)
    }

    /// Matches addresses of this host.
    pub(crate) fn local_address(self, side: Side) -> Self {
        const ADDRESS_TYPE: u32 = 3;
        const LOCAL: u32 = 2;
        let flags = if side == Side::From { 1 } else { 2 };
        let fib = Attributes::new().number(1, REGISTER).number(2, ADDRESS_TYPE).number(3, flags);
        self.push("fib", fib).compare(EQUAL, &LOCAL.to_ne_bytes())
    }

    fn ct(self, key: u32) -> Self {
        self.push("ct", Attributes::new().number(1, REGISTER).number(2, key))
    }

    /// Matches packets in the direction in which their connection was opened.
    pub(crate) fn request(self) -> Self {
        self.ct(CT_DIRECTION).compare(EQUAL, &[0])
    }

    /// Matches packets in the reply direction of their connection.
    pub(crate) fn reply(self) -> Self {
        self.ct(CT_DIRECTION).compare(EQUAL, &[1])
    }

    /// Matches packets that connection tracking could not assign to a connection.
    pub(crate) fn invalid(self) -> Self {
        self.ct(CT_STATE).mask(&1_u32.to_ne_bytes()).compare(NOT_EQUAL, &[0; 4])
    }

    /// Matches connections whose original destination, before NAT, is within the network.
    pub(crate) fn original_destination_within(self, network: IpNet) -> Self {
        let is_v4 = network.addr().is_ipv4();
        let key = if is_v4 { CT_DESTINATION_V4 } else { CT_DESTINATION_V6 };
        let original = Attributes::new().number(1, REGISTER).number(2, key).bytes(3, &[0]);
        let loaded = self.ip_version(is_v4).push("ct", original);
        loaded.mask(&octets(network.netmask())).compare(EQUAL, &octets(network.network()))
    }

    /// Matches connections whose mark has, or lacks, this bit.
    pub(crate) fn connection_mark(self, bit: u32, is_set: bool) -> Self {
        let operation = if is_set { NOT_EQUAL } else { EQUAL };
        self.ct(CT_MARK).mask(&bit.to_ne_bytes()).compare(operation, &[0; 4])
    }

    /// Matches connections whose mark has this bit, using the extension that every version of
    /// `iptables-nft` can read.
    pub(crate) fn connection_mark_as_iptables(self, bit: u32) -> Self {
        // `struct xt_connmark_mtinfo1`: the value, the mask and the invert flag.
        let info = [bit, bit, 0, 0].map(u32::to_ne_bytes).concat();
        self.push("match", Attributes::new().text(1, "connmark").number(2, 1).bytes(3, &info))
    }

    fn set_bit(self, bit: u32) -> Self {
        let value = |number: u32| Attributes::new().bytes(1, &number.to_ne_bytes());
        let parts = Attributes::new().number(1, REGISTER).number(2, REGISTER).number(3, 4);
        self.push("bitwise", parts.nested(4, value(!bit)).nested(5, value(bit)))
    }

    /// Sets a bit of the connection's mark, and keeps the others.
    pub(crate) fn set_connection_mark(self, bit: u32) -> Self {
        let store = Attributes::new().number(2, CT_MARK).number(4, REGISTER);
        self.ct(CT_MARK).set_bit(bit).push("ct", store)
    }

    /// Matches packets whose mark lacks this bit.
    pub(crate) fn without_packet_mark(self, bit: u32) -> Self {
        self.meta(META_MARK).mask(&bit.to_ne_bytes()).compare(EQUAL, &[0; 4])
    }

    /// Sets a bit of the packet's mark, and keeps the others.
    pub(crate) fn set_packet_mark(self, bit: u32) -> Self {
        let store = Attributes::new().number(2, META_MARK).number(3, REGISTER);
        self.meta(META_MARK).set_bit(bit).push("meta", store)
    }

    /// Exempts the packet from connection tracking, and with that from all NAT.
    pub(crate) fn notrack(self) -> Self {
        self.push("notrack", Attributes::new())
    }

    /// Loads the protocol and the destination port into two consecutive registers.
    fn load_port(self, protocol_register: u32, port_register: u32) -> Self {
        let protocol = Attributes::new().number(1, protocol_register).number(2, META_L4PROTO);
        let port = Attributes::new().number(1, port_register).number(2, TRANSPORT_HEADER);
        self.push("meta", protocol).push("payload", port.number(3, 2).number(4, 2))
    }

    fn map_lookup(self, name: &str, id: u32, into: u32) -> Self {
        let lookup = Attributes::new().text(1, name).number(2, REGISTER).number(3, into);
        self.push("lookup", lookup.number(4, id))
    }

    /// Matches packets whose protocol and destination port are in the set.
    pub(crate) fn port_in(self, set: &NamedSet) -> Self {
        self.load_port(REGISTER, SECOND_WORD).register_in(set)
    }

    /// Goes to the chain that the map holds for the protocol and destination port.
    pub(crate) fn goto_by_port(self, map: &NamedSet) -> Self {
        self.load_port(REGISTER, SECOND_WORD).map_lookup(&map.name, map.id, VERDICT_REGISTER)
    }

    /// Translates the destination to the one that the map holds for the IPv4 destination, protocol
    /// and port.
    pub(crate) fn dnat_by_endpoint(self, map: &NamedSet) -> Self {
        let key = self.load_address(Side::To, true).load_port(SECOND_WORD, THIRD_WORD);
        key.map_lookup(&map.name, map.id, REGISTER).dnat_with_port(true)
    }

    /// Loads the numbers below `count` in turn.
    pub(crate) fn next_index(self, count: u32) -> Self {
        const IN_TURN: u32 = 0;
        let number = Attributes::new().number(1, REGISTER).number(2, count).number(3, IN_TURN);
        self.push("numgen", number.number(4, 0))
    }

    /// Loads a number below `count` that depends only on the source address.
    pub(crate) fn index_by_source(self, count: u32, is_v4: bool) -> Self {
        let (_, len) = address_field(Side::From, is_v4);
        let hash = Attributes::new().number(1, REGISTER).number(2, REGISTER).number(3, len);
        let hash = hash.number(4, count).number(5, AFFINITY_SEED);
        self.load_address(Side::From, is_v4).push("hash", hash)
    }

    /// Translates the destination to the slot of the loaded index in the rule's own map.
    pub(super) fn dnat_to_slot(self, map_id: u32, is_v4: bool) -> Self {
        self.map_lookup(RoundRobinMap::NAME, map_id, REGISTER).dnat_with_port(is_v4)
    }

    /// Translates the destination to this address and port.
    pub(crate) fn dnat_to_endpoint(self, endpoint: SocketAddrV4) -> Self {
        let bytes = [&endpoint.ip().octets()[..], &endpoint.port().to_be_bytes(), &[0; 2]].concat();
        let value = Attributes::new().bytes(1, &bytes);
        self.push("immediate", Attributes::new().number(1, REGISTER).nested(2, value))
            .dnat_with_port(true)
    }

    fn dnat_with_port(self, is_v4: bool) -> Self {
        const DESTINATION: u32 = 1;
        let nat = Attributes::new().number(1, DESTINATION).number(2, family(is_v4).into());
        let port = if is_v4 { SECOND_WORD } else { SECOND_REGISTER };
        self.push("nat", nat.number(3, REGISTER).number(5, port))
    }

    /// Evaluates another chain, and continues here if that has no verdict.
    pub(crate) fn jump(self, chain: &str) -> Self {
        let verdict = Attributes::new().number(1, super::JUMP.cast_unsigned()).text(2, chain);
        let data = Attributes::new().nested(2, verdict);
        self.push("immediate", Attributes::new().number(1, VERDICT_REGISTER).nested(2, data))
    }

    /// Returns to the chain that jumped here.
    pub(crate) fn return_to_caller(self) -> Self {
        const RETURN: i32 = -5;
        self.verdict(RETURN.cast_unsigned())
    }
}
