//! Determines from its expressions which ports another program's rule matches.

use std::ops::RangeInclusive;

use smr_mesh::Transport;

use super::super::netlink::{attribute, number, text};

const META_INPUT_INDEX: u32 = 4;
const META_INPUT_NAME: u32 = 6;
const META_L4PROTO: u32 = 16;
const TCP: u8 = 6;
const UDP: u8 = 17;
const TRANSPORT_HEADER: u32 = 2;
const NETWORK_HEADER: u32 = 1;
const EQUAL: u32 = 0;

/// The value that the previous expression loaded into the register.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Loaded {
    #[default]
    Other,
    Protocol,
    DestinationPort,
    SourceAddress,
    InterfaceIndex,
    InterfaceName,
}

/// The destination ports that a rule matches.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MatchedPorts {
    /// The IP protocol number, if the rule names one.
    pub(crate) protocol: Option<u8>,
    pub(crate) ranges: Vec<RangeInclusive<u16>>,
    /// The name of a set with further ports.
    pub(crate) set: Option<String>,
    /// Whether the rule may pass over packets to these ports, because of a condition that is not read.
    pub(crate) has_other_conditions: bool,
    /// Whether it matches on a source address or an interface that clients on other machines may have.
    pub(crate) selects_clients: bool,
    /// Whether a map gives the verdict.
    pub(crate) has_verdict_map: bool,
}

/// Returns whether only this host and its containers send through an interface.
pub(crate) fn is_local_interface(name: &str) -> bool {
    name == "lo" || ["docker", "br-", "smr"].iter().any(|prefix| name.starts_with(prefix))
}

impl MatchedPorts {
    pub(crate) fn allows_transport(&self, transport: Transport) -> bool {
        self.protocol.is_none_or(|it| it == if transport == Transport::Tcp { TCP } else { UDP })
    }
}

/// The parser state for one rule.
#[derive(Debug, Default)]
pub(super) struct Ports {
    loaded: Loaded,
    matched: MatchedPorts,
}

impl Ports {
    /// Processes the rule's next expression.
    pub(super) fn visit(&mut self, name: &str, data: &[u8]) {
        let value = |kind| attribute(data, kind).and_then(number);
        if matches!(name, "lookup" | "range") {
            // A lookup that writes to register 0 gives a verdict.
            self.matched.has_verdict_map |= name == "lookup" && value(3) == Some(0);
            self.matched.selects_clients |= self.is_client(false, &[]);
        }

        match name {
            "meta" => {
                self.loaded = match value(2) {
                    Some(META_L4PROTO) => Loaded::Protocol,
                    Some(META_INPUT_INDEX) => Loaded::InterfaceIndex,
                    Some(META_INPUT_NAME) => Loaded::InterfaceName,
                    _ => Loaded::Other,
                }
            }
            "payload" => {
                self.loaded = match (value(2), value(3), value(4)) {
                    (Some(TRANSPORT_HEADER), Some(2), Some(2)) => Loaded::DestinationPort,
                    (Some(NETWORK_HEADER), Some(9), Some(1)) => Loaded::Protocol,
                    // The offsets in IPv4 and IPv6.
                    (Some(NETWORK_HEADER), Some(12 | 8), _) => Loaded::SourceAddress,
                    _ => Loaded::Other,
                }
            }
            "cmp" => {
                let compared = attribute(data, 3).and_then(|data| attribute(data, 1));
                self.compare(value(2) == Some(EQUAL), compared.unwrap_or_default());
            }
            "lookup" if self.loaded == Loaded::DestinationPort => {
                self.matched.set = attribute(data, 1).map(text);
                self.matched.has_other_conditions |=
                    value(5).is_some_and(|is_inverted| is_inverted != 0);
            }
            // Ranges are not inspected: assume all ports.
            "range" if self.loaded == Loaded::DestinationPort => {
                self.matched.ranges.push(0..=u16::MAX);
                self.matched.has_other_conditions = true;
            }
            "match" => self.extension(data),
            "counter" | "log" | "immediate" | "reject" | "target" => {}
            _ => self.matched.has_other_conditions = true,
        }
    }

    /// Returns whether a comparison of what was loaded can be true for a client on another machine.
    fn is_client(&self, is_equal: bool, value: &[u8]) -> bool {
        let is_local = match self.loaded {
            Loaded::SourceAddress => value.first() == Some(&127),
            Loaded::InterfaceIndex => value == 1_u32.to_ne_bytes(),
            Loaded::InterfaceName => is_local_interface(&text(value)),
            Loaded::Other | Loaded::Protocol | Loaded::DestinationPort => return false,
        };
        !(is_equal && is_local)
    }

    fn compare(&mut self, is_equal: bool, value: &[u8]) {
        self.matched.selects_clients |= self.is_client(is_equal, value);
        match (self.loaded, value) {
            (Loaded::Protocol, [protocol, ..]) if is_equal => {
                self.matched.protocol = Some(*protocol)
            }
            (Loaded::DestinationPort, &[high, low, ..]) => {
                let port = u16::from_be_bytes([high, low]);
                self.matched.ranges.push(if is_equal { port..=port } else { 0..=u16::MAX });
                self.matched.has_other_conditions |= !is_equal;
            }
            _ => self.matched.has_other_conditions = true,
        }
    }

    /// Processes an `iptables` match extension.
    fn extension(&mut self, data: &[u8]) {
        let info = attribute(data, 3).unwrap_or_default();
        let port =
            |index: usize| Some(u16::from_ne_bytes(info.get(index * 2..)?.first_chunk().copied()?));
        match attribute(data, 1).map(text).as_deref() {
            // The source port range, then the destination port range.
            Some(name @ ("udp" | "tcp")) => {
                self.matched.protocol = Some(if name == "tcp" { TCP } else { UDP });
                let range = port(2).zip(port(3)).map(|(first, last)| first..=last);
                // A rule for TCP flags names no port.
                self.matched.ranges.extend(range.filter(|range| *range != (0..=u16::MAX)));

                // Flags and inversions follow the ports.
                self.matched.has_other_conditions |= (port(0), port(1))
                    != (Some(0), Some(u16::MAX))
                    || info.iter().skip(8).any(|byte| *byte != 0);
            }
            // The direction, a count, 15 ports, and for each port whether it starts a range.
            Some("multiport") => {
                let range = |index: usize| {
                    let starts_range = info.get(32 + index).is_some_and(|flag| *flag != 0);
                    Some(port(1 + index)?..=port(1 + index + usize::from(starts_range))?)
                };
                let count = info.get(1).copied().unwrap_or_default().min(15);
                self.matched.ranges.extend((0..count.into()).filter_map(range));

                let is_destination = info.first() == Some(&1);
                let is_inverted = info.get(47).is_some_and(|flag| *flag != 0);
                self.matched.has_other_conditions |= !is_destination || is_inverted;
            }
            Some("set" | "iprange") => {
                (self.matched.selects_clients, self.matched.has_other_conditions) = (true, true);
            }
            Some("comment") => {}
            _ => self.matched.has_other_conditions = true,
        }
    }

    pub(super) fn finish(self) -> MatchedPorts {
        self.matched
    }
}

#[cfg(test)]
mod tests {
    use super::{super::super::netlink::Attributes, *};

    fn ports(parts: &[(&str, Attributes)]) -> MatchedPorts {
        let mut ports = Ports::default();
        for (name, data) in parts {
            ports.visit(name, data.as_slice());
        }
        ports.finish()
    }

    fn protocol(number: u8) -> [(&'static str, Attributes); 2] {
        [("meta", Attributes::new().number(2, META_L4PROTO)), ("cmp", equal(&[number]))]
    }

    fn equal(value: &[u8]) -> Attributes {
        Attributes::new().number(2, EQUAL).nested(3, Attributes::new().bytes(1, value))
    }

    fn port() -> (&'static str, Attributes) {
        let header = Attributes::new().number(2, TRANSPORT_HEADER);
        ("payload", header.number(3, 2).number(4, 2))
    }

    #[test]
    fn ports_are_read_in_every_form() {
        let number = 51820_u16.to_be_bytes();
        let [meta, udp] = protocol(UDP);
        let is_port = ("cmp", equal(&number));
        let matched = ports(&[meta.clone(), udp.clone(), port(), is_port.clone()]);
        assert_eq!(matched.ranges, [51820..=51820]);
        assert!(
            matched.allows_transport(Transport::Udp) && !matched.allows_transport(Transport::Tcp)
        );
        assert!(ports(&[meta, udp]).ranges.is_empty());
        assert!(ports(&[is_port]).ranges.is_empty(), "it compares something else");
        let lookup = ("lookup", Attributes::new().text(1, "__set0"));
        assert_eq!(ports(&[port(), lookup]).set.as_deref(), Some("__set0"));
        let extension = |name: &str, info: &[u8]| {
            ports(&[("match", Attributes::new().text(1, name).bytes(3, info))]).ranges
        };
        let bytes =
            |ports: &[u16]| -> Vec<u8> { ports.iter().flat_map(|it| it.to_ne_bytes()).collect() };
        assert_eq!(extension("udp", &bytes(&[0, u16::MAX, 51000, 52000])), [51000..=52000]);
        let list = [vec![1, 3], bytes(&[22, 8000, 8010]), vec![0; 24], vec![0, 1, 0]].concat();
        assert_eq!(extension("multiport", &list), [22..=22, 8000..=8010, 8010..=8010]);
    }
}
