//! Validates a single value against the kind of its field.

use std::{
    collections::BTreeMap,
    fmt::Display,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use toml::de::{DeTable, DeValue};

use crate::{
    field::Kind,
    receivers::receivers,
    units::{format_duration, format_size, parse_duration, parse_size},
    value::{Value, bare_key, quote},
};

/// An error in a value: the path within it (`[0]`, `.zone`), the byte range in the document unless
/// it is the whole value, and the message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) subpath: String,
    pub(crate) span: Option<std::ops::Range<usize>>,
    pub(crate) message: String,
}

type Faults = Vec<Fault>;

/// The value of [`Kind::Age`] that means never.
const OFF: &str = "off";

/// Validates a value. `raw` is its source text, used in error messages.
pub(crate) fn value(
    kind: Kind,
    found: &DeValue<'_>,
    raw: &str,
    example: &str,
) -> Result<Value, Faults> {
    let written = RawValue { parsed: found, raw, example };
    match kind {
        Kind::Bool => {
            found.as_bool().map(Value::Bool).ok_or_else(|| written.type_error("true or false"))
        }
        Kind::Integer { min, max } => integer(written, min, max),
        Kind::Number { min, max } => number(written, min, max),
        Kind::Choice(words) => choice(written, words),
        Kind::Duration { min, max } => duration(written, min, max),
        Kind::Age { .. } if found.as_str() == Some(OFF) => Ok(Value::Text(OFF.to_owned())),
        Kind::Age { min, max } => age(written, min, max),
        Kind::Size { min, max } => size(written, min, max),
        Kind::Label => label(written),
        Kind::Path | Kind::SecretFile => {
            let text = written.text("an absolute path")?;
            path(text, text, example).map(|()| Value::Text(text.to_owned()))
        }
        Kind::Paths => list(written, "a list of absolute paths", |text| {
            let checked = path(text, text, "\"/etc/smr/team.pub\"").map(|()| text.to_owned());
            checked.map_err(|faults| faults.into_iter().map(|fault| fault.message).collect())
        })
        .map(Value::Texts),
        Kind::Socket => socket(written),
        Kind::Addresses { empty, .. } => addresses(written, empty),
        Kind::Peer => {
            let text = written.text("a name or address with a port")?;
            peer(text, example).map(Value::Text).map_err(value_fault)
        }
        Kind::Urls => list(written, "a list of addresses", url).map(Value::Texts),
        Kind::Domains => list(written, "a list of DNS names", domain).map(Value::Texts),
        Kind::Ips => list(written, "a list of IP addresses", ip).map(Value::Texts),
        Kind::Networks => list(written, "a list of networks", network).map(Value::Texts),
        Kind::Ip => {
            let text = written.text("an IP address")?;
            ip(text).map(Value::Text).map_err(value_fault)
        }
        Kind::PrivateNet => {
            let text = written.text("a network with its prefix length")?;
            private_net(text, example).map(Value::Text).map_err(value_fault)
        }
        Kind::Interface => {
            let text = written.text("a name")?;
            interface(text, example).map(Value::Text).map_err(value_fault)
        }
        Kind::Text => {
            let text = written.text("a text")?;
            if text.trim().is_empty() || text.contains(char::is_control) {
                let message = format!(
                    "{} must be a single non-empty line; write e.g. {example}",
                    quote(text)
                );
                return Err(value_fault(message));
            }
            Ok(Value::Text(text.trim().to_owned()))
        }
        Kind::Receivers => {
            let table =
                found.as_table().ok_or_else(|| written.type_error("a table of receivers"))?;
            receivers(table).map(Value::Tables)
        }
        Kind::Labels => {
            let what = "a table of strings";
            let table = found.as_table().ok_or_else(|| written.type_error(what))?;
            labels(table, example).map(Value::Map)
        }
    }
}

/// Formats a type error such as "x is a string; write ...".
pub(crate) fn wrong_type(found: &DeValue<'_>, raw: &str, what: &str, example: &str) -> String {
    let kind = match found {
        DeValue::String(_) => "a string",
        DeValue::Integer(_) => "an integer",
        DeValue::Float(_) => "a float",
        DeValue::Boolean(_) => "true or false",
        DeValue::Datetime(_) => "a date or time",
        DeValue::Array(_) => "a list",
        DeValue::Table(_) => "a table",
    };
    let subject = match found {
        DeValue::Table(_) => "this".to_owned(),
        _ => shorten(raw),
    };
    let example = if example.is_empty() { String::new() } else { format!(", e.g. {example}") };
    format!("{subject} is {kind}; write {what}{example}")
}

/// Collapses source text to one line and truncates it.
pub(crate) fn shorten(raw: &str) -> String {
    const MAX_CHARS: usize = 60;
    let line: String = raw.split_whitespace().collect::<Vec<_>>().join(" ");
    if line.chars().count() <= MAX_CHARS {
        return line;
    }
    line.chars().take(MAX_CHARS).chain(" ...".chars()).collect()
}

fn out_of_range(value: &str, min: impl Display, max: impl Display) -> Faults {
    value_fault(format!("{value} is out of range; expected {min} to {max}"))
}

fn value_fault(message: String) -> Faults {
    vec![Fault { subpath: String::new(), span: None, message }]
}

/// A value as written in the document.
#[derive(Clone, Copy)]
struct RawValue<'a> {
    parsed: &'a DeValue<'a>,
    raw: &'a str,
    example: &'a str,
}

impl<'a> RawValue<'a> {
    fn type_error(self, what: &str) -> Faults {
        value_fault(wrong_type(self.parsed, self.raw, what, self.example))
    }

    fn text(self, what: &str) -> Result<&'a str, Faults> {
        self.parsed.as_str().ok_or_else(|| self.type_error(what))
    }
}

fn integer(written: RawValue<'_>, min: i64, max: i64) -> Result<Value, Faults> {
    let found = written.parsed.as_integer().ok_or_else(|| written.type_error("an integer"))?;
    match i64::from_str_radix(found.as_str(), found.radix()) {
        Ok(number) if (min..=max).contains(&number) => Ok(Value::Integer(number)),
        _ if max == i64::MAX => {
            Err(value_fault(format!("{} is out of range; expected {min} or more", written.raw)))
        }
        _ => Err(out_of_range(written.raw, min, max)),
    }
}

fn number(written: RawValue<'_>, min: f64, max: f64) -> Result<Value, Faults> {
    let number = match written.parsed {
        DeValue::Integer(n) => i64::from_str_radix(n.as_str(), n.radix()).ok().map(|n| n as f64),
        DeValue::Float(n) => n.as_str().parse().ok(),
        _ => return Err(written.type_error("a number")),
    };
    match number {
        Some(number) if (min..=max).contains(&number) => Ok(Value::Number(number)),
        _ => Err(out_of_range(written.raw, min, max)),
    }
}

fn choice(written: RawValue<'_>, words: &[&str]) -> Result<Value, Faults> {
    let allowed = words.iter().map(|w| quote(w)).collect::<Vec<_>>().join(", ");
    let what = format!("one of {allowed}");
    let Some(text) = written.parsed.as_str() else {
        return Err(value_fault(wrong_type(written.parsed, written.raw, &what, "")));
    };
    if words.contains(&text) {
        return Ok(Value::Text(text.to_owned()));
    }
    Err(value_fault(format!("{} is not a valid value; expected {what}", quote(text))))
}

fn duration(written: RawValue<'_>, min: Duration, max: Duration) -> Result<Value, Faults> {
    let text = written.text("a duration with its unit")?;
    match parse_duration(text) {
        Some(duration) if (min..=max).contains(&duration) => Ok(Value::Duration(duration)),
        Some(_) => Err(out_of_range(&quote(text), format_duration(min), format_duration(max))),
        None => Err(value_fault(format!(
            "{} is not a duration; write a whole number and ms, s, m, h or d, e.g. {}",
            quote(text),
            written.example
        ))),
    }
}

/// Validates a duration or [`OFF`]. Errors mention the latter, because users try `never`, `0` or
/// `false`.
fn age(written: RawValue<'_>, min: Duration, max: Duration) -> Result<Value, Faults> {
    duration(written, min, max).map_err(|mut faults| {
        for fault in &mut faults {
            fault.message.push_str(&format!("; use {} to disable it", quote(OFF)));
        }
        faults
    })
}

fn size(written: RawValue<'_>, min: u64, max: u64) -> Result<Value, Faults> {
    let text = written.text("a size with its unit")?;
    match parse_size(text) {
        Some(size) if (min..=max).contains(&size) => Ok(Value::Size(size)),
        Some(_) => Err(out_of_range(&quote(text), format_size(min), format_size(max))),
        None => Err(value_fault(format!(
            "{} is not a size; write a whole number and B, KiB, MiB, GiB or TiB, e.g. {}",
            quote(text),
            written.example
        ))),
    }
}

fn label(written: RawValue<'_>) -> Result<Value, Faults> {
    let text = written.text("a name")?;
    if is_label(text) {
        return Ok(Value::Text(text.to_owned()));
    }
    Err(value_fault(format!(
        "{} is not a node name; write 1 to 63 lower-case letters, digits and -, e.g. {}",
        quote(text),
        written.example
    )))
}

fn socket(written: RawValue<'_>) -> Result<Value, Faults> {
    let text = written.text("the address of a socket")?;
    let Some(socket) = text.strip_prefix("unix://") else {
        return Err(value_fault(format!(
            "{} is not a local socket; write unix:// and its path, e.g. {}",
            quote(text),
            written.example
        )));
    };
    path(socket, text, written.example).map(|()| Value::Text(text.to_owned()))
}

fn addresses(written: RawValue<'_>, empty: bool) -> Result<Value, Faults> {
    let what = "a list of addresses";
    let addresses = list(written, what, |text| {
        text.parse::<SocketAddr>().map_err(|_| {
            format!("{} is not an address with a port; write e.g. \"127.0.0.1:1443\"", quote(text))
        })
    })?;
    if addresses.is_empty() && !empty {
        return Err(value_fault(format!("is empty; write {what}, e.g. {}", written.example)));
    }
    Ok(Value::Addresses(addresses))
}

/// Validates and normalises the `host:port` of a single machine.
fn peer(text: &str, example: &str) -> Result<String, String> {
    match host_and_port(text) {
        Some((host, Some(port))) => Ok(join_host_port(&host, port)),
        Some((_, None)) => Err(format!("{} has no port; write e.g. {example}", quote(text))),
        None => Err(format!("{} is not a valid host address; write e.g. {example}", quote(text))),
    }
}

/// Validates and normalises a URL to `https://host:port`, without a path.
fn url(text: &str) -> Result<String, String> {
    const PORT: u16 = 1443;
    let example = "\"https://node-1.example.com:1443\"";
    let Some(rest) = text.strip_prefix("https://") else {
        let more = if text.starts_with("http://") { " (the API requires TLS)" } else { "" };
        return Err(format!("{} is not an https address{more}; write e.g. {example}", quote(text)));
    };
    match host_and_port(rest.strip_suffix('/').unwrap_or(rest)) {
        Some((host, port)) => {
            Ok(format!("https://{}", join_host_port(&host, port.unwrap_or(PORT))))
        }
        None => Err(format!("{} has no valid host; write e.g. {example}", quote(text))),
    }
}

/// Splits an address into its host, in lower case and without brackets, and its port.
pub(crate) fn host_and_port(text: &str) -> Option<(String, Option<u16>)> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        return is_unicast(ip).then(|| (ip.to_string(), None));
    }
    if let Some(ip) = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        let ip = IpAddr::V6(ip.parse().ok()?);
        return is_unicast(ip).then(|| (ip.to_string(), None));
    }
    if let Ok(address) = text.parse::<SocketAddr>() {
        let is_valid = is_unicast(address.ip()) && address.port() != 0;
        return is_valid.then(|| (address.ip().to_string(), Some(address.port())));
    }
    let (name, port) = match text.split_once(':') {
        Some((name, port)) => (name, Some(port.parse().ok().filter(|port| *port != 0)?)),
        None => (text, None),
    };
    // A name that ends in a number is a malformed IP address.
    let is_number = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
    if name.contains('*') || name.rsplit('.').next().is_none_or(is_number) {
        return None;
    }
    Some((domain(name).ok()?, port))
}

/// Joins a host and a port, putting IPv6 addresses in brackets.
pub(crate) fn join_host_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn is_unicast(ip: IpAddr) -> bool {
    !ip.is_unspecified() && !ip.is_multicast()
}

fn domain(text: &str) -> Result<String, String> {
    let bare = text.strip_prefix("*.").unwrap_or(text).to_ascii_lowercase();
    let is_ip = text.parse::<IpAddr>().is_ok();
    if !is_ip && text.len() <= 253 && bare.split('.').all(is_label) {
        return Ok(text.to_ascii_lowercase());
    }
    let more = if is_ip { " (addresses belong in node.ips)" } else { "" };
    Err(format!("{} is not a DNS name{more}; write e.g. \"node-1.example.com\"", quote(text)))
}

fn network(text: &str) -> Result<String, String> {
    match crate::http::parse_network(text) {
        Some(_) => Ok(text.to_owned()),
        None => Err(format!(
            "{} is not an IP address or a network; write e.g. \"192.0.2.0/24\"",
            quote(text)
        )),
    }
}

fn ip(text: &str) -> Result<String, String> {
    match text.parse::<IpAddr>() {
        Ok(ip) if !is_unicast(ip) => {
            Err(format!("{} is not a valid host address; write e.g. \"192.0.2.10\"", quote(text)))
        }
        Ok(ip) => Ok(ip.to_string()),
        Err(_) => Err(format!(
            "{} is not an IP address; write e.g. \"192.0.2.10\" or \"2001:db8::10\"",
            quote(text)
        )),
    }
}

/// Private and shared address ranges (RFC 1918, RFC 6598).
const PRIVATE_RANGES: [&str; 4] =
    ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10"];

/// Parses an overlay range with the same rules as `overlay.cidr`.
///
/// # Errors
/// A message that describes the problem.
pub fn overlay_range(text: &str) -> Result<ipnet::Ipv4Net, String> {
    let net = private_net(text, "\"10.10.0.0/16\"")?;
    net.parse().map_err(|_| format!("{} is not a network", quote(text)))
}

fn private_net(text: &str, example: &str) -> Result<String, String> {
    let quoted = quote(text);
    if text.contains(':') {
        return Err(format!(
            "{quoted} is IPv6, which the overlay does not support; write e.g. {example}"
        ));
    }
    let Ok(net) = text.parse::<ipnet::Ipv4Net>() else {
        return Err(format!(
            "{quoted} is not a network with its prefix length; write e.g. {example}"
        ));
    };
    if net.trunc() != net {
        return Err(format!("{quoted} has host bits set; write \"{}\"", net.trunc()));
    }
    let is_private = PRIVATE_RANGES
        .iter()
        .filter_map(|range| range.parse::<ipnet::Ipv4Net>().ok())
        .any(|range| range.contains(&net));
    if !is_private {
        return Err(format!(
            "{quoted} is not a private range; use a range within {}, e.g. {example}",
            PRIVATE_RANGES.join(", ")
        ));
    }
    Ok(net.to_string())
}

fn interface(text: &str, example: &str) -> Result<String, String> {
    // The kernel allows 15 characters, and the `br-` prefix takes three.
    const MAX_NAME_LEN: usize = 12;
    let is_valid = (1..=MAX_NAME_LEN).contains(&text.len())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
        && text.starts_with(|c: char| c.is_ascii_alphabetic());
    if is_valid {
        return Ok(text.to_owned());
    }
    Err(format!(
        "{} is not a valid interface name; write a letter and up to 11 letters, digits, - or _, e.g. {example}",
        quote(text)
    ))
}

fn list<T>(
    written: RawValue<'_>,
    what: &str,
    check: impl Fn(&str) -> Result<T, String>,
) -> Result<Vec<T>, Faults> {
    let array = written.parsed.as_array().ok_or_else(|| written.type_error(what))?;
    let mut values = Vec::new();
    let mut faults = Faults::new();
    for (index, item) in array.iter().enumerate() {
        let message = match item.get_ref().as_str() {
            Some(text) => match check(text) {
                Ok(value) => {
                    values.push(value);
                    continue;
                }
                Err(message) => message,
            },
            None => format!("this list accepts only strings, e.g. {}", written.example),
        };
        faults.push(Fault { subpath: format!("[{index}]"), span: Some(item.span()), message });
    }
    if faults.is_empty() { Ok(values) } else { Err(faults) }
}

fn labels(table: &DeTable<'_>, example: &str) -> Result<BTreeMap<String, String>, Faults> {
    let mut values = BTreeMap::new();
    let mut faults = Faults::new();
    for (key, item) in table {
        let name: &str = key.get_ref();
        let fault = |message: String| Fault {
            subpath: format!(".{}", bare_key(name)),
            span: Some(item.span()),
            message,
        };
        let is_valid_name = (1..=63).contains(&name.len())
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-/".contains(c));
        match item.get_ref().as_str() {
            _ if !is_valid_name => faults.push(fault(
                "is not a label name; write 1 to 63 letters, digits, ., _, - or /, starting with \
                 a letter or digit"
                    .to_owned(),
            )),
            Some(text) if text.len() <= 253 => {
                values.insert(name.to_owned(), text.to_owned());
            }
            Some(_) => faults.push(fault("is longer than 253 characters".to_owned())),
            None => faults.push(fault(format!("must be a string, e.g. {example}"))),
        }
    }
    if faults.is_empty() { Ok(values) } else { Err(faults) }
}

fn path(path: &str, original: &str, example: &str) -> Result<(), Faults> {
    if path.contains('\0') {
        return Err(value_fault(format!("{} contains a NUL character", quote(original))));
    }
    if path.starts_with('/') {
        return Ok(());
    }
    Err(value_fault(format!("{} is not an absolute path; write e.g. {example}", quote(original))))
}

pub(crate) fn is_label(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && !text.starts_with('-')
        && !text.ends_with('-')
        && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
}
