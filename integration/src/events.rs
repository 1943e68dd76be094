//! Docker's event stream, for detecting container starts and exits without polling.

use std::{
    io::{BufRead, BufReader, ErrorKind},
    os::unix::net::UnixStream,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use crate::{Docker, docker::encode};

/// An open stream of container events.
pub struct Events {
    stream: BufReader<UnixStream>,
}

/// One event of a container.
#[derive(Debug, Clone)]
pub struct Event {
    /// `start`, `die`, `create`, ...
    pub action: String,
    /// Name of the container.
    pub container: String,
    /// Its full id.
    pub id: String,
    /// The engine's timestamp, in nanoseconds since the Unix epoch.
    pub nanos: i64,
}

impl Events {
    /// Subscribes to these actions. All events after this call are delivered.
    pub fn subscribe(docker: &Docker, actions: &[&str]) -> Result<Self> {
        let filters = json!({"type": ["container"], "event": actions}).to_string();
        let stream = docker.connect().follow(&format!("/events?filters={}", encode(&filters)))?;
        Ok(Self { stream })
    }

    /// Returns the next event that matches `wanted`, or fails at `deadline`.
    pub fn next(&mut self, deadline: Instant, wanted: impl Fn(&Event) -> bool) -> Result<Event> {
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                bail!("no such event of the engine in time");
            }
            self.stream.get_ref().set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
            let mut line = String::new();
            let length = match self.stream.read_line(&mut line) {
                // The socket timed out. Any partially read line is lost.
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) =>
                {
                    bail!("no such event of the engine in time")
                }
                length => length.context("events of the engine")?,
            };
            if length == 0 {
                bail!("the engine closed its stream of events");
            }
            // Lines that are not JSON objects are chunk sizes.
            if let Some(event) = parse(&line).filter(|event| wanted(event)) {
                return Ok(event);
            }
        }
    }
}

fn parse(line: &str) -> Option<Event> {
    let value: Value = serde_json::from_str(line.trim()).ok().filter(Value::is_object)?;
    Some(Event {
        action: value["Action"].as_str()?.to_owned(),
        container: value["Actor"]["Attributes"]["name"].as_str().unwrap_or_default().to_owned(),
        id: value["Actor"]["ID"].as_str().unwrap_or_default().to_owned(),
        nanos: value["timeNano"].as_i64().unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_sizes_are_not_events() {
        assert!(parse("1f4\r\n").is_none());
        let line = r#"{"Action":"start","Actor":{"Attributes":{"name":"a"}},"timeNano":7}"#;
        let event = parse(line).unwrap();
        assert_eq!(
            (event.action.as_str(), event.container.as_str(), event.nanos),
            ("start", "a", 7)
        );
    }
}
