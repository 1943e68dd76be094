//! Explains YAML syntax errors. The real error is often several lines before the point where
//! parsing stopped, so this module locates it and suggests a fix. Messages never quote the input,
//! which may contain secrets.

use std::ops::Range;

use serde_saphyr::granit_parser::{ErrorKind, ScanError};

use super::node::Position;
use crate::visible::invisible_char_name;

/// The last token parsed before the error.
#[derive(Debug, Clone, Default)]
pub(super) struct LastToken {
    /// Its byte range.
    pub(super) last: Range<usize>,
    /// Whether it was a scalar.
    pub(super) is_text: bool,
}

/// A YAML syntax error.
pub(super) struct SyntaxError {
    pub(super) position: Position,
    pub(super) message: String,
    pub(super) hint: String,
}

/// Hint for `{{ }}`, which is sometimes valid YAML but never what the user meant.
pub(super) const TEMPLATE_HINT: &str = "`{{ }}` templates work only in packs; apply the directory that contains \
    `Pack.yaml`, or quote the value if it is literal text";

/// Locates and describes a syntax error.
pub(super) fn explain(error: &ScanError, text: &str, before: &LastToken) -> SyntaxError {
    let marker = error.marker();
    let position = Position { line: marker.line(), column: marker.col() + 1 };
    let at = marker.byte_offset().unwrap_or(text.len()).min(text.len());
    let found = ErrorContext { text, at, before };
    let (moved, message, hint) = found.diagnose(error.kind());
    SyntaxError {
        position: moved.map_or(position, |offset| position_of(text, offset)),
        message: format!("not valid YAML: {}", message.unwrap_or_else(|| error.info())),
        hint: if found.line(at).contains("{{") { TEMPLATE_HINT.to_owned() } else { hint },
    }
}

struct ErrorContext<'a> {
    text: &'a str,
    /// Byte offset where parsing stopped.
    at: usize,
    before: &'a LastToken,
}

/// A diagnosis: the corrected offset if it differs from where parsing stopped, a replacement for
/// the parser's message if needed, and a hint.
type Diagnosis = (Option<usize>, Option<String>, String);

impl ErrorContext<'_> {
    fn diagnose(&self, kind: &ErrorKind) -> Diagnosis {
        let hint = |text: &str| (None, None, text.to_owned());
        let in_quotes = |c: char| hint(&format!("quote strings that begin with `{c}`"));
        match kind {
            ErrorKind::MappingValueNotAllowed => self.second_colon(),
            ErrorKind::SimpleKeyExpected => self.not_a_key(),
            ErrorKind::UnclosedQuotedScalar
            | ErrorKind::InvalidQuotedScalarIndent
            | ErrorKind::DocumentIndicatorInQuotedScalar => {
                let behind = self.text.get(self.before.last.end..).unwrap_or_default();
                let quote = behind.find(['"', '\'']).map(|offset| self.before.last.end + offset);
                (quote, Some("this quote is not closed".to_owned()), String::new())
            }
            ErrorKind::InvalidTrailingSingleQuotedScalar => {
                hint("the string ended at the previous quote; write `''` for a literal quote")
            }
            ErrorKind::InvalidTrailingDoubleQuotedScalar => {
                hint("the string ended at the previous quote; write `\\\"` for a literal quote")
            }
            ErrorKind::UnknownQuotedScalarEscape
            | ErrorKind::InvalidQuotedScalarHexEscape
            | ErrorKind::InvalidLowSurrogateHexEscape
            | ErrorKind::InvalidLowSurrogate
            | ErrorKind::MissingLowSurrogate
            | ErrorKind::UnpairedLowSurrogate
            | ErrorKind::InvalidUnicodeEscape => {
                hint("`\\` starts an escape sequence in double quotes; use single quotes")
            }
            ErrorKind::UnknownAnchor | ErrorKind::MissingAnchorOrAliasName => self.unknown_anchor(),
            ErrorKind::InvalidTagTerminator
            | ErrorKind::UndeclaredTagHandle
            | ErrorKind::MissingTagUri
            | ErrorKind::InvalidTagEscape
            | ErrorKind::InvalidGlobalTagCharacter
            | ErrorKind::UnclosedVerbatimTag => hint("`!` starts a YAML tag; quote the value"),
            ErrorKind::InvalidBlockScalarHeader => {
                let indicator = if self.text[self.at..].starts_with('|') { '|' } else { '>' };
                in_quotes(indicator)
            }
            ErrorKind::UnexpectedCharacter { .. }
                if self.line(self.at).trim_start().starts_with("```") =>
            {
                hint("remove the line with backticks; it is a Markdown code fence")
            }
            ErrorKind::UnexpectedCharacter { character: '@' | '`' | '%' } => {
                in_quotes(self.text[self.at..].chars().next().unwrap_or('@'))
            }
            ErrorKind::TabNotAllowed
            | ErrorKind::TabInBlockIndentation
            | ErrorKind::TabInIndentation => hint("indent with spaces"),
            // The parser reports the start of the value before the line with the tab.
            ErrorKind::TabInPlainScalar => {
                let message = "a tab indents this line".to_owned();
                (self.next_tab_indent(), Some(message), "indent with spaces".to_owned())
            }
            ErrorKind::ExpectedBlockMappingKey => {
                let last_token = self.text.get(self.before.last.clone()).unwrap_or_default();
                match last_token {
                    "]" => in_quotes('['),
                    "}" => in_quotes('{'),
                    _ => hint("align it with the other lines of its block"),
                }
            }
            _ => hint(""),
        }
    }

    /// Diagnoses a line that is neither a key nor a list item.
    fn not_a_key(&self) -> Diagnosis {
        let line = self.line(self.at).trim();
        let (offset, message) = if line.len() > 1 && line.bytes().all(|it| it == b'-') {
            (None, "documents are separated by exactly three dashes, `---`".to_owned())
        } else if line.starts_with('-') {
            (None, "a space is missing after `-`".to_owned())
        } else if let Some((offset, message)) = self.missing_colon(self.at) {
            (Some(offset), message)
        } else {
            return (None, None, "write `KEY: VALUE`".to_owned());
        };
        (offset, Some(message), String::new())
    }

    /// Diagnoses an alias without an anchor. The text after `*` may be a password, so it is named
    /// only if it also occurs as an anchor.
    fn unknown_anchor(&self) -> Diagnosis {
        let (before, rest) = self.text.split_at(self.at);
        let Some(alias) = rest.strip_prefix('*') else {
            return (None, None, "`&` starts a YAML anchor; quote the value".to_owned());
        };
        let ends_name = |c: char| c.is_whitespace() || ",[]{}".contains(c);
        let name = alias.split(ends_name).next().unwrap_or_default();
        let is_anchor = |word: &str| !name.is_empty() && word.strip_prefix('&') == Some(name);
        let earlier = before.rfind("\n---").map_or("", |end| &before[..end]);
        if !earlier.split(ends_name).any(is_anchor) {
            return (None, None, "`*` starts a YAML alias; quote the value".to_owned());
        }
        let message = format!("the anchor `&{name}` is in another document");
        (None, Some(message), "an anchor ends at `---`; repeat it in this document".to_owned())
    }

    /// Finds the first tab that indents text in a later line.
    fn next_tab_indent(&self) -> Option<usize> {
        let breaks = self.text[self.at..].match_indices(['\n', '\r']);
        breaks.map(|(offset, _)| self.at + offset + 1).find_map(|start| {
            let line = self.line(start);
            let body = line.trim_start_matches(' ');
            (body.starts_with('\t') && !body.trim().is_empty())
                .then(|| start + line.len() - body.len())
        })
    }

    /// Diagnoses a misplaced `: `. Either the preceding string needs quotes, or it continues from
    /// an earlier line that lacks its own `: `.
    fn second_colon(&self) -> Diagnosis {
        let token_start = self.before.last.start;
        let continued = self.before.is_text
            && self.before.last.end == self.at
            && self.text[token_start..self.at].contains(['\n', '\r']);
        if !continued {
            let hint = "quote strings that contain `: `";
            return (None, None, hint.to_owned());
        }
        let mut offset = token_start;
        while offset < self.at {
            let line = self.line_range(offset);
            if line.end >= self.at {
                break;
            }
            if let Some((colon, message)) = self.missing_colon(offset) {
                return (Some(colon), Some(message), String::new());
            }
            offset = line.end + 1;
        }
        let line = position_of(self.text, self.at).line;
        let message = format!("this string continues on line {line}, which contains a key");
        let hint = "a `:` is missing here, or that line is indented too far";
        (Some(token_start), Some(message), hint.to_owned())
    }

    /// Finds a malformed `: ` separator in the line at `offset`.
    fn missing_colon(&self, offset: usize) -> Option<(usize, String)> {
        let range = self.line_range(offset);
        let line = &self.text[range.clone()];
        let (colon, message) = missing_colon(line)?;
        Some((range.start + colon, message))
    }

    fn line(&self, offset: usize) -> &str {
        &self.text[self.line_range(offset)]
    }

    fn line_range(&self, offset: usize) -> Range<usize> {
        let start = self.text[..offset].rfind(['\n', '\r']).map_or(0, |end| end + 1);
        let end =
            self.text[offset..].find(['\n', '\r']).map_or(self.text.len(), |end| offset + end);
        start..end
    }
}

/// Returns the offset and a message if the first word of `line` is followed by a colon look-alike,
/// or by a colon without a regular space.
pub(super) fn missing_colon(line: &str) -> Option<(usize, String)> {
    let body = line.trim_start_matches([' ', '-']);
    let is_key = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.' | '"' | '\'');
    let end = body.find(|c| !is_key(c)).filter(|end| *end > 0)?;
    let offset = line.len() - body.len() + end;
    let mut rest = body[end..].chars();
    let message = match (rest.next()?, rest.next()) {
        (c @ ('：' | '﹕' | '︰' | '∶' | 'ː' | '꞉'), _) => {
            format!("`{c}` is not `:`; write `:` and a space")
        }
        (':', Some(c)) if invisible_char_name(c).is_some() => {
            format!(
                "a {} follows `:`; write an ordinary space",
                invisible_char_name(c).unwrap_or_default()
            )
        }
        // `:/` is part of a URL.
        (':', Some(c)) if !c.is_whitespace() && c != '/' => {
            "a space is missing after `:`".to_owned()
        }
        _ => return None,
    };
    Some((offset, message))
}

/// Converts a byte offset to a 1-based line and column.
fn position_of(text: &str, offset: usize) -> Position {
    let before = &text[..offset];
    let normalized = before.replace("\r\n", "\n");
    let start = before.rfind(['\n', '\r']).map_or(0, |end| end + 1);
    Position {
        line: normalized.matches(['\n', '\r']).count() + 1,
        column: before[start..].chars().count() + 1,
    }
}
