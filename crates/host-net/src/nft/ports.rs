//! Determines from its expressions which UDP ports another program's rule matches.

use std::ops::RangeInclusive;

use super::super::netlink::{attribute, number, text};

const META_L4PROTO: u32 = 16;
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
}

/// The parser state for one rule.
#[derive(Debug, Default)]
pub(super) struct Ports {
    loaded: Loaded,
    other_protocol: bool,
    ports: Option<RangeInclusive<u16>>,
}

impl Ports {
    /// Processes the rule's next expression.
    pub(super) fn visit(&mut self, name: &str, data: &[u8]) {
        let value = |kind| attribute(data, kind).and_then(number);
        match name {
            "meta" => {
                let is_protocol = value(2) == Some(META_L4PROTO);
                self.loaded = if is_protocol { Loaded::Protocol } else { Loaded::Other };
            }
            "payload" => {
                self.loaded = match (value(2), value(3), value(4)) {
                    (Some(TRANSPORT_HEADER), Some(2), Some(2)) => Loaded::DestinationPort,
                    (Some(NETWORK_HEADER), Some(9), Some(1)) => Loaded::Protocol,
                    _ => Loaded::Other,
                }
            }
            "cmp" => {
                let compared = attribute(data, 3).and_then(|data| attribute(data, 1));
                self.compare(value(2) == Some(EQUAL), compared.unwrap_or_default());
            }
            // Sets and ranges are not inspected: assume all ports.
            "lookup" | "range" if self.loaded == Loaded::DestinationPort => {
                self.ports = Some(0..=u16::MAX);
            }
            "match" => self.extension(data),
            _ => {}
        }
    }

    fn compare(&mut self, is_equal: bool, value: &[u8]) {
        match (self.loaded, value) {
            (Loaded::Protocol, [protocol, ..]) if is_equal => {
                self.other_protocol |= *protocol != UDP;
            }
            (Loaded::DestinationPort, &[high, low, ..]) => {
                let port = u16::from_be_bytes([high, low]);
                self.ports = Some(if is_equal { port..=port } else { 0..=u16::MAX });
            }
            _ => {}
        }
    }

    /// Processes an `iptables` match extension.
    fn extension(&mut self, data: &[u8]) {
        let info = attribute(data, 3).unwrap_or_default();
        match attribute(data, 1).map(text).as_deref() {
            // The source port range, the destination port range and the invert flags.
            Some("udp") => {
                if let &[_, _, _, _, a, b, c, d, ..] = info {
                    self.ports = Some(u16::from_ne_bytes([a, b])..=u16::from_ne_bytes([c, d]));
                }
            }
            Some("multiport") => self.ports = Some(0..=u16::MAX),
            Some("tcp") => self.other_protocol = true,
            _ => {}
        }
    }

    /// Returns the ports, or `None` if the rule matches another protocol or no port.
    pub(super) fn into_udp_ports(self) -> Option<RangeInclusive<u16>> {
        self.ports.filter(|_| !self.other_protocol)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::super::netlink::Attributes, *};

    fn ports(parts: &[(&str, Attributes)]) -> Option<RangeInclusive<u16>> {
        let mut ports = Ports::default();
        for (name, data) in parts {
            ports.visit(name, data.as_slice());
        }
        ports.into_udp_ports()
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
        let [_, tcp] = protocol(6);
        let is_port = ("cmp", equal(&number));
        assert_eq!(
            ports(&[meta.clone(), udp.clone(), port(), is_port.clone()]),
            Some(51820..=51820)
        );
        assert_eq!(ports(&[meta.clone(), tcp, port(), is_port.clone()]), None);
        assert_eq!(ports(&[meta.clone(), udp]), None);
        assert_eq!(ports(&[is_port]), None, "it compares something else");
        assert_eq!(ports(&[port(), ("lookup", Attributes::new())]), Some(0..=u16::MAX));
        let info: Vec<u8> =
            [0, u16::MAX, 51000, 52000].iter().flat_map(|it: &u16| it.to_ne_bytes()).collect();
        let extension = Attributes::new().text(1, "udp").bytes(3, &info);
        assert_eq!(ports(&[("match", extension)]), Some(51000..=52000));
    }
}
