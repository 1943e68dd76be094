//! The outcome of sending a message, with our words apart from the receiver's.
//!
//! A receiver may repeat its token in any form, so no filter can make its text safe. Only
//! [`Outcome::message`] is stored and logged.

use std::fmt;

use reqwest::StatusCode;

use crate::state::Delivery;

/// The maximum number of characters of a response that are shown.
const MAX_TEXT_CHARS: usize = 120;
/// What precedes the status code in a message.
const RESPONDED: &str = "responded with ";

/// What became of a message.
pub(crate) struct Outcome {
    pub(crate) delivery: Delivery,
    /// The status or the error. It contains no URL, token or password, and nothing that the receiver wrote.
    pub(crate) message: String,
    /// What the receiver wrote, for the administrator who tests it.
    pub(crate) text: String,
}

impl Outcome {
    pub(crate) fn new(delivery: Delivery, message: impl Into<String>) -> Self {
        Self { delivery, message: message.into(), text: String::new() }
    }

    pub(crate) fn refused(message: impl Into<String>) -> Self {
        Self::new(Delivery::Refused, message)
    }

    /// Describes a response by its status code.
    pub(crate) fn responded(delivery: Delivery, status: impl fmt::Display) -> Self {
        Self::new(delivery, format!("{RESPONDED}{status}"))
    }

    /// Describes a connection that failed after the receiver has seen the credentials.
    pub(crate) fn broken(delivery: Delivery, cause: &str) -> Self {
        Self::new(delivery, "the connection broke, or the response was invalid").with_text(cause)
    }

    /// Adds the start of the receiver's text.
    pub(crate) fn with_text(self, text: &str) -> Self {
        let line = text.trim().lines().next().unwrap_or_default();
        Self { text: line.chars().take(MAX_TEXT_CHARS).collect(), ..self }
    }
}

/// Removes the receiver's text from a stored message, where version 0.6 put it after the status.
/// Returns whether there was any.
pub(crate) fn remove_stored_text(message: &mut String) -> bool {
    let Some((_, rest)) = message.split_once(RESPONDED) else { return false };
    let Some(code) = rest.get(..3) else { return false };

    // The codes of SMTP have no names.
    let named = code.parse::<StatusCode>().map(|status| status.to_string());
    let kept = named.ok().filter(|it| rest.starts_with(it)).map_or(code.len(), |it| it.len());

    let removed = rest.len() - kept;
    message.truncate(message.len() - removed);
    removed > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_message_keeps_only_its_status() {
        for (stored, kept) in [
            ("responded with 401 Unauthorized: token x", "responded with 401 Unauthorized"),
            ("a: responded with 535 no login x", "a: responded with 535"),
            ("responded with 404 Not Found", "responded with 404 Not Found"),
            ("no response within 10 s", "no response within 10 s"),
        ] {
            let mut message = stored.to_owned();
            assert_eq!(remove_stored_text(&mut message), stored != kept);
            assert_eq!(message, kept);
        }
    }
}
