//! Formats a message for each type of webhook.

use reqwest::Method;
use serde_json::json;
use smr_config::ReceiverType;

use crate::message::{Message, truncate};

/// Discord's content limit in characters, minus room for the surrounding markup.
const DISCORD_MAX_LEN: usize = 1_800;
/// The longest block that Slack shows without truncation.
const SLACK_MAX_LEN: usize = 3_000;
/// The longest body that ntfy shows inline; a longer one becomes an attachment.
const NTFY_MAX_LEN: usize = 4_000;

/// An HTTP request to a webhook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Post {
    pub(crate) method: Method,
    /// A suffix for the URL's path.
    pub(crate) path: &'static str,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: String,
}

impl Post {
    /// Formats the message for a receiver whose URL has `path`.
    pub(crate) fn new(
        kind: ReceiverType,
        path: &str,
        token: Option<&str>,
        message: &Message,
    ) -> Self {
        let Message { title, text, is_firing: is_bad, data } = message;
        let json = ("content-type", "application/json".to_owned());
        let bearer = token.map(|token| ("authorization", format!("Bearer {token}")));

        match kind {
            ReceiverType::Slack => {
                // Mattermost and Rocket.Chat have their webhooks under `/hooks/`, Slack under
                // `/services/`.
                let escape = if path.contains("/hooks/") { without_tags } else { escaped };
                let text =
                    format!("*{}*\n{}", escape(title), escape(&code_block(text, SLACK_MAX_LEN)));
                Self {
                    method: Method::POST,
                    path: "",
                    headers: vec![json],
                    body: json!({ "text": text }).to_string(),
                }
            }
            ReceiverType::Discord => {
                let content = format!(
                    "**{}**\n{}",
                    without_backticks(title),
                    code_block(text, DISCORD_MAX_LEN)
                );
                // Disable mentions, whatever the text contains.
                let body = json!({ "content": content, "allowed_mentions": { "parse": [] } });
                Self { method: Method::POST, path: "", headers: vec![json], body: body.to_string() }
            }
            ReceiverType::Ntfy => {
                let (priority, tag) = if *is_bad {
                    ("high", "rotating_light")
                } else {
                    ("default", "white_check_mark")
                };
                let mut headers = vec![
                    ("title", title.clone()),
                    ("priority", priority.to_owned()),
                    ("tags", tag.to_owned()),
                ];
                headers.extend(bearer);
                Self { method: Method::POST, path: "", headers, body: truncate(text, NTFY_MAX_LEN) }
            }
            ReceiverType::Gotify => {
                let priority = if *is_bad { 8 } else { 4 };
                let body = json!({ "title": title, "message": text, "priority": priority });
                let key = ("x-gotify-key", token.unwrap_or_default().to_owned());
                Self {
                    method: Method::POST,
                    path: "message",
                    headers: vec![json, key],
                    body: body.to_string(),
                }
            }
            // Uptime Kuma accepts only `GET` in older versions.
            ReceiverType::Heartbeat => {
                Self { method: Method::GET, path: "", headers: Vec::new(), body: String::new() }
            }
            // Mail is sent by `mail.rs` and never reaches this code.
            ReceiverType::Webhook | ReceiverType::Mail => {
                let headers = [json].into_iter().chain(bearer).collect();
                Self { method: Method::POST, path: "", headers, body: data.to_string() }
            }
        }
    }
}

/// Wraps text in a code block, truncated to `max_len` bytes.
fn code_block(text: &str, max_len: usize) -> String {
    format!("```\n{}\n```", without_backticks(&truncate(text, max_len)))
}

/// Replaces backticks, so that the text cannot close a code block.
fn without_backticks(text: &str) -> String {
    text.replace('`', "'")
}

/// Escapes the three characters that are special in all Slack text.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Replaces `<` with a lookalike. Mattermost shows entities in a code block literally, but still
/// interprets tags such as `<!channel>`.
fn without_tags(text: &str) -> String {
    text.replace('<', "\u{2039}")
}

#[cfg(test)]
mod tests;
