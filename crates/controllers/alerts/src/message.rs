//! Builds the text of a notification.

use std::fmt::Write as _;

use serde_json::{Value, json};
use smr_model::{ProblemScope, vocabulary};
use smr_wire::Alert;

use crate::{condition::format_minute, state::Notifications};

/// The maximum number of alerts described in the text; the rest are only counted.
const MAX_TEXT_ALERTS: usize = 10;
/// The maximum number of alerts in the JSON payload.
const MAX_JSON_ALERTS: usize = 100;
/// The maximum length of a reason, in bytes.
const MAX_REASON_BYTES: usize = 300;

/// A notification in plain form, from which all receiver formats are derived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Message {
    /// A one-line summary.
    pub(crate) title: String,
    /// The details and suggested commands.
    pub(crate) text: String,
    /// Whether any alert fired, as opposed to only resolved.
    pub(crate) is_firing: bool,
    /// The same content as JSON.
    pub(crate) data: Value,
}

impl Message {
    /// Builds the message for these notifications. `node` is the sender.
    pub(crate) fn new(batch: &Notifications, node: &str) -> Self {
        let Notifications { fired: begun, resolved: ended } = batch;
        let title = match (begun.as_slice(), ended.as_slice()) {
            ([single], []) => format!("{}: {}", subject(single), vocabulary::state(&single.state)),
            ([], [single]) => format!("{}: {}", subject(single), resolution(single)),
            (begun, []) => format!("{} alerts", begun.len()),
            ([], ended) => format!("{} alerts resolved", ended.len()),
            (begun, ended) => format!("{} new alerts, {} resolved", begun.len(), ended.len()),
        };
        let mut text = String::new();
        for alert in begun.iter().take(MAX_TEXT_ALERTS) {
            let since = format_minute(alert.since);
            let state = vocabulary::state(&alert.state);
            let _ = writeln!(text, "{}: {state} since {since}", object_label(alert));
            if !alert.reason.is_empty() {
                let _ = writeln!(text, "  {}", short_reason(&alert.reason));
            }
            let _ = writeln!(text, "  {}", alert.help);
        }
        write_overflow(&mut text, begun.len());
        for alert in ended.iter().take(MAX_TEXT_ALERTS) {
            let (since, end) =
                (format_minute(alert.since), alert.ended.map(format_minute).unwrap_or_default());
            let _ = writeln!(text, "{}: {}", object_label(alert), resolution(alert));
            let state = vocabulary::state(&alert.state);
            let _ = writeln!(text, "  state was {state} from {since} to {end}");
        }
        write_overflow(&mut text, ended.len());
        let data = json!({
            "title": title,
            "node": node,
            "begun": begun.iter().take(MAX_JSON_ALERTS).map(data).collect::<Vec<_>>(),
            "ended": ended.iter().take(MAX_JSON_ALERTS).map(data).collect::<Vec<_>>(),
            "count": { "begun": begun.len(), "ended": ended.len() },
        });
        Self { title, text, is_firing: !begun.is_empty(), data }.with_footer(node)
    }

    /// Builds a test message.
    pub(crate) fn test(receiver: &str, node: &str) -> Self {
        let title = "smr: test message".to_owned();
        let text =
            format!("This is a test of the alert receiver `{receiver}`. No action is needed.\n");
        let data = json!({ "title": title, "node": node, "test": true, "begun": [], "ended": [] });
        Self { title, text, is_firing: false, data }.with_footer(node)
    }

    fn with_footer(mut self, node: &str) -> Self {
        let _ = write!(self.text, "-- smr, sent by {node}");
        self.data["text"] = json!(self.text);
        self
    }
}

fn resolution(alert: &Alert) -> &'static str {
    if alert.removed { "removed" } else { "resolved" }
}

fn object_label(alert: &Alert) -> String {
    let is_named = alert.node.is_empty()
        || matches!(alert.object.scope(), ProblemScope::Node(_) | ProblemScope::Everything);
    if is_named { subject(alert) } else { format!("{} on {}", subject(alert), alert.node) }
}

fn subject(alert: &Alert) -> String {
    match alert.object.scope() {
        ProblemScope::Object { group, .. } => {
            vocabulary::shorten_keys(&alert.object.to_string(), group)
        }
        _ => alert.object.to_string(),
    }
}

fn write_overflow(text: &mut String, total: usize) {
    if total > MAX_TEXT_ALERTS {
        let _ = writeln!(
            text,
            "and {} more; run `smrctl alerts` to list active alerts",
            total - MAX_TEXT_ALERTS
        );
    }
}

/// Collapses a reason to one line and truncates it.
fn short_reason(reason: &str) -> String {
    let line = reason.split_whitespace().collect::<Vec<_>>().join(" ");
    truncate(&line, MAX_REASON_BYTES)
}

/// Truncates text to at most `max_len` bytes, on a character boundary.
pub(crate) fn truncate(text: &str, max_len: usize) -> String {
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
