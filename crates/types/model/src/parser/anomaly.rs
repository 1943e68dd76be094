//! Detects likely accidents in YAML values: text that is parsed as a tag or anchor, invisible
//! characters, and typographic quotes.

use serde_saphyr::granit_parser::{ScalarStyle, Tag};

use crate::{issue::Severity, visible::invisible_char_name};

/// A likely unintended feature of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Anomaly {
    /// An unknown tag: `!name`.
    Tag {
        /// As written.
        name: String,
        /// Whether the tag and the rest of its line may have been meant as a string.
        is_text: bool,
    },
    /// An anchor without a value: `&name`.
    Anchor,
    /// A null keyword: `~`, `null`.
    Null,
    /// An invisible character at the start or end.
    InvisibleEdge {
        /// Its name.
        unseen: &'static str,
        /// Whether it is at the end rather than the start.
        is_last: bool,
    },
    /// An invisible character before `#`, where a space would have started a comment.
    Comment {
        /// Its name.
        unseen: &'static str,
    },
    /// Typographic quotes around a text, or around the value in `KEY=VALUE`.
    Quotes(char),
}

/// Standard YAML tags. Tool-specific tags, as in Ansible or CloudFormation, are not supported.
const STANDARD_TAGS: [&str; 12] = [
    "bool",
    "float",
    "int",
    "map",
    "merge",
    "null",
    "omap",
    "pairs",
    "seq",
    "set",
    "str",
    "timestamp",
];

impl Anomaly {
    /// Returns an oddity if the tag is not a standard one.
    pub(super) fn from_tag(tag: &Tag, is_text: bool) -> Option<Self> {
        let known = tag
            .suffix_in_namespace("tag:yaml.org,2002:")
            .is_some_and(|name| STANDARD_TAGS.contains(&name.as_ref()));
        // A bare `!` only forces a string, which is redundant on a quoted scalar.
        let is_redundant = !is_text && tag.original() == "!";
        (!known && !is_redundant).then(|| Self::Tag { name: tag.original(), is_text })
    }

    /// Returns the oddity of a scalar, if any. `raw` is its source text, including quotes.
    pub(super) fn from_scalar(text: &str, style: ScalarStyle, raw: &str) -> Option<Self> {
        let line = text.trim_end_matches(['\n', ' ']);
        // Multi-line values are file contents and stay as they are; an escape sequence shows that
        // the character is intended.
        if line.contains('\n')
            || (matches!(style, ScalarStyle::DoubleQuoted { .. }) && raw.contains('\\'))
        {
            return None;
        }
        let (first, last) = (line.chars().next()?, line.chars().next_back()?);
        if let Some(unseen) = invisible_char_name(first) {
            return Some(Self::InvisibleEdge { unseen, is_last: false });
        }
        if let Some(unseen) = invisible_char_name(last) {
            return Some(Self::InvisibleEdge { unseen, is_last: true });
        }
        if !matches!(style, ScalarStyle::Plain { .. }) {
            return None;
        }
        if matches!(line, "~" | "null" | "Null" | "NULL") && !raw.is_empty() {
            return Some(Self::Null);
        }
        if let Some(at) = line.find("# ")
            && let Some(unseen) = line[..at].chars().next_back().and_then(invisible_char_name)
        {
            return Some(Self::Comment { unseen });
        }
        quotes(line)
    }

    /// Returns the severity, message and hint. Values are never shown because they may be secrets;
    /// with `confidential`, neither is a tag that may have been meant as a value.
    pub(super) fn describe(&self, confidential: bool) -> (Severity, String, String) {
        let (severity, message, hint) = match self {
            Self::Tag { is_text: true, .. } if confidential => (
                Severity::Error,
                "begins with `!`, so it is parsed as an unsupported YAML tag".to_owned(),
                "put the value in quotes",
            ),
            Self::Tag { name, .. } => (
                Severity::Error,
                format!("unsupported YAML tag `{name}`"),
                "quote strings that begin with `!`, or preprocess the file with a tool that supports the tag",
            ),
            Self::Anchor => (
                Severity::Error,
                "is empty because `&` starts a YAML anchor".to_owned(),
                "quote strings that begin with `&`",
            ),
            Self::Null => (
                Severity::Error,
                "is empty because YAML reads this value as null".to_owned(),
                "quote it to use it as a string, or write `''`",
            ),
            Self::InvisibleEdge { unseen, is_last } => (
                Severity::Warning,
                format!("{} with a {unseen}", if *is_last { "ends" } else { "begins" }),
                "the character is invisible but part of the value; remove it",
            ),
            Self::Comment { unseen } => (
                Severity::Warning,
                format!("has a {unseen} before `#`, so `#` does not start a comment"),
                "use an ordinary space, or quote the value",
            ),
            Self::Quotes(quote) => (
                Severity::Warning,
                format!("`{quote}` is not a YAML quote and becomes part of the value"),
                "use `\"` instead, or enclose the value in `'` if this is intended",
            ),
        };
        (severity, message, hint.to_owned())
    }
}

/// Detects a value enclosed in typographic quotes. Such quotes inside a value are fine, as is a
/// value that merely starts with a quotation.
fn quotes(line: &str) -> Option<Anomaly> {
    let double = |c: char| matches!(c, '“' | '”' | '„' | '‟' | '«' | '»' | '″');
    let single = |c: char| matches!(c, '‘' | '’' | '‚' | '‛' | '‹' | '›');
    let is_name = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let value = match line.split_once('=') {
        Some((name, value)) if is_name(name) => value,
        _ => line,
    };
    let mut inner = value.chars();
    let first = inner.next()?;
    let last = inner.next_back();
    let enclosed_by = |kind: &dyn Fn(char) -> bool| {
        kind(first) && last.is_some_and(kind) && !inner.clone().any(kind)
    };
    // In a flow list, `“a, b”` is split into two items.
    let unclosed = double(first) && !value.chars().skip(1).any(double);
    (enclosed_by(&double) || enclosed_by(&single) || unclosed).then_some(Anomaly::Quotes(first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_typographic_quotes_around_a_whole_value_are_flagged() {
        for text in ["“a”", "„a b“", "«a»", "‘a’", "A=“b”", "“a", "A_1=“b c”"]
        {
            assert!(quotes(text).is_some(), "{text}");
        }
        for text in ["a “b” c", "“a” b", "“a” and “b”", "’tis", "19”", "", "=", "a b=“c” d", "it’s"]
        {
            assert!(quotes(text).is_none(), "{text}");
        }
    }
}
