//! Builds the text of a notification.

use std::fmt::Write as _;

use serde_json::{Value, json};
use smr_wire::Alert;

use crate::{book::Notifications, condition::minute};

/// The maximum number of alerts described in the text; the rest are only counted.
const SHOWN: usize = 10;
/// The maximum number of alerts in the JSON payload.
const LISTED: usize = 100;
/// The maximum length of a reason, in bytes.
const REASON: usize = 300;

/// A notification in plain form, from which all receiver formats are derived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Message {
    /// A one-line summary.
    pub(crate) title: String,
    /// The details and suggested commands.
    pub(crate) text: String,
    /// Whether any alert fired, as opposed to only resolved.
    pub(crate) is_bad: bool,
    /// The same content as JSON.
    pub(crate) data: Value,
}

impl Message {
    /// Builds the message for these notifications. `node` is the sender.
    pub(crate) fn new(batch: &Notifications, node: &str) -> Self {
        let Notifications { begun, ended } = batch;
        let title = match (begun.as_slice(), ended.as_slice()) {
            ([single], []) => format!("{}: {}", single.object, single.state),
            ([], [single]) => format!("{}: {}", single.object, ending(single)),
            (begun, []) => format!("{} alerts", begun.len()),
            ([], ended) => format!("{} alerts resolved", ended.len()),
            (begun, ended) => format!("{} new alerts, {} resolved", begun.len(), ended.len()),
        };
        let mut text = String::new();
        for alert in begun.iter().take(SHOWN) {
            let since = minute(alert.since);
            let _ = writeln!(text, "{}: {} since {since}", place(alert), alert.state);
            if !alert.reason.is_empty() {
                let _ = writeln!(text, "  {}", short(&alert.reason));
            }
            let _ = writeln!(text, "  {}", alert.help);
        }
        more(&mut text, begun.len());
        for alert in ended.iter().take(SHOWN) {
            let (since, end) = (minute(alert.since), alert.ended.map(minute).unwrap_or_default());
            let _ = writeln!(text, "{}: {}", place(alert), ending(alert));
            let _ = writeln!(text, "  state was {} from {since} to {end}", alert.state);
        }
        more(&mut text, ended.len());
        let data = json!({
            "title": title,
            "node": node,
            "begun": begun.iter().take(LISTED).map(data).collect::<Vec<_>>(),
            "ended": ended.iter().take(LISTED).map(data).collect::<Vec<_>>(),
            "count": { "begun": begun.len(), "ended": ended.len() },
        });
        Self { title, text, is_bad: !begun.is_empty(), data }.signed(node)
    }

    /// Builds a test message.
    pub(crate) fn test(receiver: &str, node: &str) -> Self {
        let title = "smr: test message".to_owned();
        let text =
            format!("This is a test of the alert receiver `{receiver}`. No action is needed.\n");
        let data = json!({ "title": title, "node": node, "test": true, "begun": [], "ended": [] });
        Self { title, text, is_bad: false, data }.signed(node)
    }

    fn signed(mut self, node: &str) -> Self {
        let _ = write!(self.text, "-- smr, sent by {node}");
        self.data["text"] = json!(self.text);
        self
    }
}

fn ending(alert: &Alert) -> &'static str {
    if alert.removed { "removed" } else { "resolved" }
}

fn place(alert: &Alert) -> String {
    let is_named = alert.node.is_empty() || alert.object.ends_with(&format!("/{}", alert.node));
    if is_named { alert.object.clone() } else { format!("{} on {}", alert.object, alert.node) }
}

fn more(text: &mut String, total: usize) {
    if total > SHOWN {
        let _ =
            writeln!(text, "and {} more; run `smrctl alerts` to list active alerts", total - SHOWN);
    }
}

/// Collapses a reason to one line and truncates it.
fn short(reason: &str) -> String {
    let line = reason.split_whitespace().collect::<Vec<_>>().join(" ");
    cut(&line, REASON)
}

/// Truncates text to at most `max_len` bytes, on a character boundary.
pub(crate) fn cut(text: &str, max_len: usize) -> String {
    const REST: &str = " ...";
    if text.len() <= max_len {
        return text.to_owned();
    }
    let mut end = max_len.saturating_sub(REST.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}{REST}", &text[..end])
}

fn data(alert: &Alert) -> Value {
    let Alert { object, node, state, reason, help, since, ended, .. } = alert;
    let mut data = json!({
        "object": object,
        "node": node,
        "state": state,
        "reason": reason,
        "help": help,
        "since": since,
    });
    if let Some(ended) = ended {
        data["ended"] = json!(ended);
    }
    if alert.removed {
        data["removed"] = json!(true);
    }
    data
}

#[cfg(test)]
mod tests;
