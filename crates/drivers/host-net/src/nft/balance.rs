//! Rule expressions for load-balancing connections across replicas.

use std::{net::Ipv4Addr, time::Duration};

use super::super::netlink::Attributes;
use super::expression::{
    EQUAL, Expressions, META_L4PROTO, NETWORK_HEADER, REGISTER, VERDICT_REGISTER,
};
use super::{NamedSet, RoundRobinMap, forwarding::SECOND_WORD};

/// The offsets of the addresses in the IPv4 header.
const SOURCE_OFFSET: u32 = 12;
const DESTINATION_OFFSET: u32 = 16;

/// The conntrack key for a connection's destination, used to read it as it was before NAT.
const CT_DESTINATION: u32 = 20;

impl Expressions {
    /// Matches IPv4 packets.
    fn v4(self) -> Self {
        self.ip_version(true)
    }

    /// Goes to the chain that the map holds for the packet's destination. Other packets continue
    /// with the next rule.
    pub(in super::super) fn goto_by_destination(self, map: &NamedSet) -> Self {
        let lookup = Attributes::new()
            .text(1, map.name.as_ref())
            .number(2, REGISTER)
            .number(3, VERDICT_REGISTER)
            .number(4, map.id);
        self.v4().payload(NETWORK_HEADER, DESTINATION_OFFSET, 4).push("lookup", lookup)
    }

    /// Matches packets whose destination is in the set.
    pub(in super::super) fn destination_in(self, set: &NamedSet) -> Self {
        self.v4().payload(NETWORK_HEADER, DESTINATION_OFFSET, 4).register_in(set)
    }

    /// Matches IPv4 packets whose destination is not in the set.
    pub(in super::super) fn destination_not_in(self, set: &NamedSet) -> Self {
        self.v4().payload(NETWORK_HEADER, DESTINATION_OFFSET, 4).not_found(&set.name, set.id)
    }

    /// Adds the packet's destination to the set. The rule must already match IPv4.
    pub(in super::super) fn add_destination_to(
        self,
        set: &NamedSet,
        timeout: Option<Duration>,
    ) -> Self {
        const ADD: u32 = 0;
        self.payload(NETWORK_HEADER, DESTINATION_OFFSET, 4).change_set(ADD, set, timeout)
    }

    /// Adds an address to the set, or restarts its timeout.
    pub(in super::super) fn renew_in(
        self,
        set: &NamedSet,
        address: Ipv4Addr,
        timeout: Duration,
    ) -> Self {
        const UPDATE: u32 = 1;
        self.load(address).change_set(UPDATE, set, Some(timeout))
    }

    fn change_set(self, operation: u32, set: &NamedSet, timeout: Option<Duration>) -> Self {
        let mut change = Attributes::new()
            .text(1, set.name.as_ref())
            .number(2, set.id)
            .number(3, operation)
            .number(4, REGISTER);
        if let Some(timeout) = timeout {
            let millis = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
            change = change.bytes(6, &millis.to_be_bytes());
        }
        self.push("dynset", change)
    }

    /// Matches packets whose source and destination pair is in the set.
    pub(in super::super) fn address_pair_in(self, set: &NamedSet) -> Self {
        // Two loads instead of one, so that `nft` prints a rule that it can parse again.
        let destination = Attributes::new().number(1, SECOND_WORD).number(2, NETWORK_HEADER);
        let destination = destination.number(3, DESTINATION_OFFSET).number(4, 4);
        let source = self.v4().payload(NETWORK_HEADER, SOURCE_OFFSET, 4);
        source.push("payload", destination).register_in(set)
    }

    /// Matches connections whose original destination, before NAT, is in the set.
    pub(in super::super) fn original_destination_in(self, set: &NamedSet) -> Self {
        let original = Attributes::new().number(1, REGISTER).number(2, CT_DESTINATION);
        self.v4().push("ct", original.bytes(3, &[0])).register_in(set)
    }

    /// Matches if the value in the register is in the set.
    pub(super) fn register_in(self, set: &NamedSet) -> Self {
        let lookup = Attributes::new().text(1, set.name.as_ref()).number(2, REGISTER);
        self.push("lookup", lookup.number(4, set.id))
    }

    /// Translates the destination to this address.
    pub(in super::super) fn dnat_to(self, address: Ipv4Addr) -> Self {
        self.load(address).dnat()
    }

    /// Translates the destination to the addresses of the slots, round-robin.
    pub(in super::super) fn dnat_round_robin(self, slots: &RoundRobinMap) -> Self {
        let count =
            u32::try_from(slots.addresses.len()).expect("the number of replicas fits in a u32");
        let lookup = Attributes::new()
            .text(1, RoundRobinMap::NAME)
            .number(2, REGISTER)
            .number(3, REGISTER)
            .number(4, slots.id);
        self.next_index(count).push("lookup", lookup).dnat()
    }

    /// Translates the source to this address.
    pub(in super::super) fn snat_to(self, address: Ipv4Addr) -> Self {
        const FROM: u32 = 0;
        self.load(address).nat(FROM)
    }

    fn load(self, address: Ipv4Addr) -> Self {
        let value = Attributes::new().bytes(1, &address.octets());
        self.push("immediate", Attributes::new().number(1, REGISTER).nested(2, value))
    }

    fn dnat(self) -> Self {
        const TO: u32 = 1;
        self.nat(TO)
    }

    fn nat(self, nat_type: u32) -> Self {
        const V4: u32 = 2;
        self.push("nat", Attributes::new().number(1, nat_type).number(2, V4).number(3, REGISTER))
    }

    /// Rejects a TCP connection with a reset.
    pub(in super::super) fn reject_with_reset(self) -> Self {
        const RESET: u32 = 1;
        const TCP: u8 = 6;
        let reject = Attributes::new().number(1, RESET).bytes(2, &[0]);
        self.meta(META_L4PROTO).compare(EQUAL, &[TCP]).push("reject", reject)
    }

    /// Rejects the packet with ICMP port unreachable.
    pub(in super::super) fn reject_unreachable(self) -> Self {
        const EITHER_VERSION: u32 = 2;
        const PORT: u8 = 1;
        self.push("reject", Attributes::new().number(1, EITHER_VERSION).bytes(2, &[PORT]))
    }
}
