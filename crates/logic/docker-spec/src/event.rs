//! The events of `docker events`, and their filters.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{Filters, InvalidRequest};

/// The accepted filter keys.
pub const FILTERS: &[&str] = &[
    "config",
    "container",
    "daemon",
    "event",
    "image",
    "label",
    "network",
    "node",
    "plugin",
    "scope",
    "secret",
    "service",
    "type",
    "volume",
];

/// The event attribute that holds the node's name.
pub const NODE_NAME: &str = "node.name";

/// Something that happened to a container, a network, a volume or one of Swarm's objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// `container`, `network`, `volume`, `service`, `secret`, `config` or `node`.
    pub kind: String,
    /// What happened. Some actions are followed by `: ` and a detail.
    pub action: String,
    /// The id of the subject, or the name of the volume.
    pub id: String,
    /// The name and labels of the subject, and details of the action.
    pub attributes: BTreeMap<String, String>,
    /// When the event occurred.
    pub time: Timestamp,
}

impl Event {
    /// Parses a line from an engine.
    pub fn parse(line: &[u8]) -> Option<Self> {
        let mut event: Value = serde_json::from_slice(line).ok()?;
        let attributes = event.pointer_mut("/Actor/Attributes").map(Value::take);
        Some(Self {
            kind: event["Type"].as_str()?.to_owned(),
            action: event["Action"].as_str()?.to_owned(),
            id: event["Actor"]["ID"].as_str()?.to_owned(),
            attributes: attributes
                .and_then(|it| serde_json::from_value(it).ok())
                .unwrap_or_default(),
            time: Timestamp::from_nanosecond(event["timeNano"].as_i64()?.into()).ok()?,
        })
    }

    /// Returns an attribute, or an empty string.
    pub fn attribute(&self, key: &str) -> &str {
        self.attributes.get(key).map_or("", String::as_str)
    }

    /// Returns the action without its detail.
    pub fn verb(&self) -> &str {
        self.action.split(':').next().unwrap_or_default()
    }

    fn scope(&self) -> &'static str {
        if matches!(self.kind.as_str(), "container" | "volume") { "local" } else { "swarm" }
    }

    /// Returns whether the event matches the filters.
    pub fn matches(&self, filters: &Filters) -> bool {
        let is_named =
            |value: &str| self.id.starts_with(value) || self.attribute("name").starts_with(value);
        let image = self.attribute("image");
        let repository = image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
        let named =
            ["config", "container", "daemon", "network", "plugin", "secret", "service", "volume"];
        named.into_iter().all(|key| filters.matches(key, is_named))
            && filters.matches("type", |kind| kind == self.kind)
            && filters.matches("scope", |scope| scope == self.scope())
            && filters.matches("event", |action| action == self.action || action == self.verb())
            && filters.matches("node", |node| {
                node == self.attribute(NODE_NAME) || (self.kind == "node" && is_named(node))
            })
            && filters.matches("image", |it| {
                it == image || repository.is_some_and(|(name, _)| it == name)
            })
            && filters.matches_labels(&self.attributes)
    }

    /// Returns the event as a line of JSON.
    pub fn to_line(&self) -> String {
        let mut event = json!({
            "Type": self.kind,
            "Action": self.action,
            "Actor": { "ID": self.id, "Attributes": self.attributes },
            "scope": self.scope(),
            "time": self.time.as_second(),
            "timeNano": i64::try_from(self.time.as_nanosecond()).unwrap_or_default(),
        });
        // Compose and older tools still read these deprecated fields.
        if self.kind == "container" {
            event["status"] = self.action.as_str().into();
            event["id"] = self.id.as_str().into();
            event["from"] = self.attribute("image").into();
        }
        format!("{event}\n")
    }
}

/// Parses `since` or `until`: Unix time in seconds with an optional fraction. Empty means no limit.
pub fn parse_time(text: &str) -> Result<Option<Timestamp>, InvalidRequest> {
    let parse = || {
        let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
        let nanos = format!("{fraction:0<9.9}").parse::<u32>().ok()?;
        // Engines store times as 64-bit nanoseconds. Limiting the seconds to `u32` avoids overflow.
        Timestamp::new(seconds.parse::<u32>().ok()?.into(), nanos.try_into().ok()?).ok()
    };
    let invalid = || InvalidRequest(format!("invalid time `{text}`: expected seconds since 1970"));
    (!text.is_empty()).then(|| parse().ok_or_else(invalid)).transpose()
}

/// Formats a time for `since` or `until`.
pub fn format_time(time: Timestamp) -> String {
    format!("{}.{:09}", time.as_second(), time.subsec_nanosecond())
}

/// Returns whether an engine's `exec_create: <command>` event is a run of this probe. A template
/// can render to any value, so the command is compared only up to the probe's first template.
pub fn is_probe(action: &str, probe: &[String]) -> bool {
    let command = action.split_once(": ").map_or("", |(_, command)| command);
    let probe = probe.join(" ");
    match probe.split_once("((") {
        Some((start, _)) => command.starts_with(start),
        None => !probe.is_empty() && command.trim_end() == probe.trim_end(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = r#"{"Type":"container","Action":"health_status: healthy","timeNano":5000000001,
        "Actor":{"ID":"abc123","Attributes":{"name":"web","image":"r:5000/app:1","a":"1","node.name":"n1"}}}"#;

    #[test]
    fn filters_select_as_in_docker() {
        let event = Event::parse(LINE.as_bytes()).unwrap();
        assert_eq!(Event::parse(event.to_line().as_bytes()).unwrap(), event);
        for (key, passes, fails) in [
            ("container", "abc", "bc"),
            ("container", "web", "db"),
            ("event", "health_status", "health"),
            ("event", "health_status: healthy", "health_status: unhealthy"),
            ("image", "r:5000/app", "r"),
            ("label", "a=1", "a=2"),
            ("node", "n1", "n"),
            ("scope", "local", "swarm"),
            ("type", "container", "volume"),
        ] {
            let filters =
                |value| Filters::parse(&json!({ key: [value] }).to_string(), FILTERS).unwrap();
            assert!(event.matches(&filters(passes)) && !event.matches(&filters(fails)), "{key}");
        }
    }

    #[test]
    fn times_have_an_optional_fraction() {
        let parsed = |text| parse_time(text).map(|time| time.map(format_time));
        assert_eq!(parsed(""), Ok(None));
        assert_eq!(parsed("12"), Ok(Some("12.000000000".to_owned())));
        assert_eq!(parsed("12.05"), Ok(Some("12.050000000".to_owned())));
        for bad in ["10m", "-1", "1.x", "1.-1", "99999999999999999999"] {
            assert!(parsed(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_probe_is_recognized_whatever_its_templates_render_to() {
        let probe = |words: &[&str]| words.iter().map(ToString::to_string).collect::<Vec<_>>();
        assert!(is_probe("exec_create: true ", &probe(&["true"])));
        assert!(is_probe("exec_create: ping -p hunter2", &probe(&["ping", "-p", "(( .x ))"])));
        assert!(!is_probe("exec_create: ping host", &probe(&["ping"])));
        assert!(!is_probe("exec_create: ls", &[]));
    }
}
