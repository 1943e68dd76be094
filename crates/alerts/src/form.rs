//! The forms that webhooks take, as functions of a message.

use serde_json::json;
use smr_config::ReceiverType;

use crate::message::{Message, cut};

/// Longest content of a message that Discord takes, in characters, less what is around the text.
const DISCORD: usize = 1_800;
/// Longest text in one block that Slack shows whole.
const SLACK: usize = 3_000;
/// Longest body that ntfy shows; a longer one becomes a file.
const NTFY: usize = 4_000;

/// What is posted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Post {
    /// What is added to the path of the address.
    pub(crate) path: &'static str,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: String,
}

impl Post {
    /// The message in the form of a receiver, whose address has `path`.
    pub(crate) fn new(
        kind: ReceiverType,
        path: &str,
        token: Option<&str>,
        message: &Message,
    ) -> Self {
        let Message { title, text, is_bad, data } = message;
        let json = ("content-type", "application/json".to_owned());
        let bearer = token.map(|token| ("authorization", format!("Bearer {token}")));
        match kind {
            ReceiverType::Slack => {
                // Mattermost and Rocket.Chat have their webhooks below `/hooks/`, Slack below `/services/`.
                let escape = if path.contains("/hooks/") { without_tags } else { escaped };
                let text = format!("*{}*\n{}", escape(title), escape(&block(text, SLACK)));
                Self { path: "", headers: vec![json], body: json!({ "text": text }).to_string() }
            }
            ReceiverType::Discord => {
                let content = format!("**{}**\n{}", plain(title), block(text, DISCORD));
                // Whatever a reason says, nobody is called by it.
                let body = json!({ "content": content, "allowed_mentions": { "parse": [] } });
                Self { path: "", headers: vec![json], body: body.to_string() }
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
                Self { path: "", headers, body: cut(text, NTFY) }
            }
            ReceiverType::Gotify => {
                let priority = if *is_bad { 8 } else { 4 };
                let body = json!({ "title": title, "message": text, "priority": priority });
                let key = ("x-gotify-key", token.unwrap_or_default().to_owned());
                Self { path: "message", headers: vec![json, key], body: body.to_string() }
            }
            // Mail has a way of its own.
            ReceiverType::Webhook | ReceiverType::Mail => {
                let headers = [json].into_iter().chain(bearer).collect();
                Self { path: "", headers, body: data.to_string() }
            }
        }
    }
}

/// Text that is shown as it is.
fn block(text: &str, most: usize) -> String {
    format!("```\n{}\n```", plain(&cut(text, most)))
}

/// Text that ends no block.
fn plain(text: &str) -> String {
    text.replace('`', "'")
}

/// The three characters that mean something to Slack everywhere.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Mattermost shows entities in a code block literally, yet understands tags such as `<!channel>`: the character that
/// begins one is replaced by a similar one.
fn without_tags(text: &str) -> String {
    text.replace('<', "\u{2039}")
}

#[cfg(test)]
mod tests;
