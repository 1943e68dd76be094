//! Ports, in short syntax (`8080:80`, `127.0.0.1:9000-9001:9000-9001/udp`) and long syntax.

use serde::{Serialize, Serializer};
use smr_model::tree::{Content, Node};

use crate::{
    collection::Item,
    location::{Located, SourceLocation},
    reader::{Read, Reader, fields, plain_fields},
    scalar::Int,
};

fields! {
    /// A port of a service.
    Port {
        name: String,
        mode: PublishMode,
        host_ip: String,
        target: Int,
        published: String,
        protocol: String,
        app_protocol: String,
    }
}
plain_fields!(Port);

/// The `mode` of a port; `None` if the file has none. The normal form shows that as `ingress`, but
/// only a written mode changes an existing object.
#[derive(Debug, Clone, Default)]
pub struct PublishMode(Option<String>);

impl Read for PublishMode {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        String::read(node, reader).map(|mode| Self(Some(mode)))
    }

    fn is_default(&self) -> bool {
        self.0.as_ref().is_some_and(String::is_empty)
    }

    fn weight(&self) -> usize {
        self.0.as_ref().map_or(0, String::len)
    }
}

impl Serialize for PublishMode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0.as_deref().unwrap_or("ingress"))
    }
}

const SYNTAX_HINT: &str =
    "write for example `\"8080:80\"`, `\"127.0.0.1:8080:80\"` or `\"53:53/udp\"`";

impl Port {
    /// Parses the short syntax. Check the number of ports before collecting them.
    pub(crate) fn parse(
        text: &str,
        location: &SourceLocation,
    ) -> Result<impl ExactSizeIterator<Item = Self>, String> {
        let at = |text: String| Located { location: location.clone(), value: text };
        let non_empty = move |text: String| (!text.is_empty()).then(|| at(text));
        let port = move |short: ShortPort| Self {
            target: Some(Located { location: location.clone(), value: Int(short.target.into()) }),
            published: non_empty(short.published),
            host_ip: non_empty(short.address),
            protocol: Some(at(short.protocol)),
            ..Self::default()
        };
        Ok(parse_short(text)?.map(port))
    }

    /// Returns the port with this mode written.
    pub(crate) fn with_mode(self, mode: &Located<&str>) -> Self {
        Self { mode: Some(mode.with(PublishMode(Some(mode.value.to_owned())))), ..self }
    }

    /// Returns the mode as written, or the empty string.
    pub(crate) fn written_mode(&self) -> &str {
        self.mode.as_ref().and_then(|mode| mode.0.as_deref()).unwrap_or_default()
    }

    /// Returns the value of a field, or the empty string.
    fn text(field: Option<&Located<String>>) -> &str {
        field.map_or("", |field| field.as_str())
    }

    /// Returns the container port.
    pub fn container(&self) -> i64 {
        self.target.as_ref().map_or(0, |target| target.0)
    }

    /// Returns `tcp`, `udp` or `sctp`.
    pub fn transport(&self) -> &str {
        match Self::text(self.protocol.as_ref()) {
            "" => "tcp",
            protocol => protocol,
        }
    }

    /// Returns the host port, or a range to pick one from. Empty if the engine chooses.
    pub fn host(&self) -> &str {
        match Self::text(self.published.as_ref()) {
            "0" => "",
            ports => ports,
        }
    }

    /// Returns the host address. Empty means all addresses.
    pub fn address(&self) -> &str {
        Self::text(self.host_ip.as_ref())
    }
}

impl Item for Port {
    fn read_item(node: &Node, reader: &mut Reader<'_>) -> Vec<Self> {
        if let Content::Map(_) = node.content {
            let port = Self::read(node, reader);
            if port.as_ref().is_some_and(|port| port.target.is_none()) {
                reader.error(node, "`target` is missing", "specify the container port");
                return Vec::new();
            }
            return port.into_iter().collect();
        }
        let Some(text) = reader.text(node) else { return Vec::new() };
        let location = reader.location(node.position);
        match Self::parse(text, &location) {
            Ok(ports) if reader.charge_ports(node, ports.len()) => ports.collect(),
            Ok(_) => Vec::new(),
            Err(why) => {
                reader.error(node, &why, SYNTAX_HINT);
                Vec::new()
            }
        }
    }

    fn key(&self) -> String {
        let address = if self.address().is_empty() { "0.0.0.0" } else { self.address() };
        format!("{address}:{}:{}/{}", self.host(), self.container(), self.transport())
    }

    fn size(&self) -> usize {
        self.weight_of_fields()
    }

    fn duplicate_warning(&self) -> Option<String> {
        let host = if self.host().is_empty() { String::new() } else { format!("{}:", self.host()) };
        Some(format!("duplicate port `{host}{}`", self.container()))
    }
}

struct ShortPort {
    address: String,
    published: String,
    target: u16,
    protocol: String,
}

/// Parses `[[ADDRESS:]HOST:]CONTAINER[/PROTOCOL]`, where both ports may be ranges.
fn parse_short(text: &str) -> Result<impl ExactSizeIterator<Item = ShortPort>, String> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = if protocol.is_empty() { "tcp" } else { protocol }.to_ascii_lowercase();
    if !matches!(protocol.as_str(), "tcp" | "udp" | "sctp") {
        return Err(format!("unknown protocol `{protocol}`"));
    }
    let (rest, container) = ports.rsplit_once(':').unwrap_or(("", ports));
    let (address, host) = match rest.rsplit_once(':') {
        Some((address, host)) => (address, host),
        // No address. In `127.0.0.1::80`, by contrast, it is the host port that is empty.
        None => ("", rest),
    };
    let address = address.trim_start_matches('[').trim_end_matches(']');
    if !address.is_empty() && address.parse::<std::net::IpAddr>().is_err() {
        return Err(format!("invalid IP address `{address}`"));
    }
    let (first, last) = parse_range(container)?;
    let count = last - first + 1;
    let hosts = if matches!(host, "" | "0") { None } else { Some(parse_range(host)?) };
    if let Some((low, high)) = hosts
        && high - low + 1 != count
        && count != 1
    {
        let published = high - low + 1;
        return Err(format!("cannot map {count} container ports to {published} host ports"));
    }
    let published = move |offset: u16| match hosts {
        None => host.to_owned(),
        Some((low, high)) if count == 1 && low != high => host.to_owned(),
        Some((low, _)) => (low + offset).to_string(),
    };
    let at_offset = move |offset: u16| ShortPort {
        address: address.to_owned(),
        published: published(offset),
        target: first + offset,
        protocol: protocol.clone(),
    };
    Ok((0..count).map(at_offset))
}

/// Parses `80` or `8000-8010`.
pub(crate) fn parse_range(text: &str) -> Result<(u16, u16), String> {
    let port = |text: &str| {
        let port = text.trim().parse::<u16>().ok().filter(|port| *port > 0);
        port.ok_or_else(|| format!("invalid port `{text}`"))
    };
    let (first, last) = match text.split_once('-') {
        Some((first, last)) => (port(first)?, port(last)?),
        None => (port(text)?, port(text)?),
    };
    if first > last {
        return Err(format!("invalid range `{text}`: the start is greater than the end"));
    }
    Ok((first, last))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str) -> String {
        match parse_short(text) {
            Err(why) => why,
            Ok(ports) => {
                let one = |it: ShortPort| {
                    format!("{}|{}|{}/{}", it.address, it.published, it.target, it.protocol)
                };
                ports.map(one).collect::<Vec<_>>().join(" ")
            }
        }
    }

    #[test]
    fn short_forms() {
        for (text, expected) in [
            ("80", "||80/tcp"),
            ("8080:80", "|8080|80/tcp"),
            ("127.0.0.1:53:53/UDP", "127.0.0.1|53|53/udp"),
            ("127.0.0.1::80", "127.0.0.1||80/tcp"),
            ("[::1]:80:80", "::1|80|80/tcp"),
            ("90-91:80-81", "|90|80/tcp |91|81/tcp"),
            ("8000-8009:80", "|8000-8009|80/tcp"),
            ("90-92:80-81", "cannot map 2 container ports to 3 host ports"),
            ("81-80", "invalid range `81-80`: the start is greater than the end"),
            ("web:80", "invalid port `web`"),
            ("80/htp", "unknown protocol `htp`"),
            ("80:80:80", "invalid IP address `80`"),
            ("70000", "invalid port `70000`"),
        ] {
            assert_eq!(shown(text), expected, "{text}");
        }
    }
}
