//! Quotes the values of variables in a rendered definition, so that YAML reads them back unchanged.
//!
//! This parses only enough YAML to tell whether a value is in a plain or quoted scalar, a block
//! scalar or a comment. Unmarked text is copied verbatim.

use super::{MARK_ALT, MARK_DATA, MARK_END, MARK_PLAIN, MARK_TEXT, is_marker};

/// A map from offsets in the rendered text to template lines.
#[derive(Default)]
pub(crate) struct Lines(Vec<(usize, u32)>);

impl Lines {
    /// Records that the rendered text from `offset` onwards comes from template line `line`.
    pub(crate) fn record(&mut self, offset: usize, line: u32) {
        match self.0.last_mut() {
            Some(last) if last.0 == offset => last.1 = line,
            _ => self.0.push((offset, line)),
        }
    }

    fn line(&self, offset: usize) -> u32 {
        let next = self.0.partition_point(|(start, _)| *start <= offset);
        next.checked_sub(1).map_or(1, |index| self.0[index].1)
    }
}

/// Returns the definition without markers, and the template line of each of its lines.
pub(crate) fn quote_marked_values(raw: &str, lines: &Lines) -> (String, Vec<u32>) {
    let mut placer = Quoter {
        raw,
        lines,
        offset: 0,
        out: String::with_capacity(raw.len()),
        origins: vec![lines.line(0)],
        flow_depth: 0,
        node_column: 0,
        parent_column: -1,
    };
    placer.run();
    // Strip markers left where no value can be, such as directly after `|`.
    let out = if super::has_markers(&placer.out) {
        super::without_markers(&placer.out)
    } else {
        placer.out
    };
    (out, placer.origins)
}

struct Quoter<'a> {
    raw: &'a str,
    lines: &'a Lines,
    offset: usize,
    out: String,
    origins: Vec<u32>,
    /// Nesting depth of flow brackets.
    flow_depth: usize,
    /// Column of the last scalar, which may turn out to be a key.
    node_column: isize,
    /// Column of the key or `-` that encloses the next scalar. Deeper lines belong to it.
    parent_column: isize,
}

/// A part of a scalar: literal template text, or a variable's value with its marker.
type ScalarPart<'a> = (Option<char>, &'a str);

impl<'a> Quoter<'a> {
    fn run(&mut self) {
        while let Some(character) = self.raw[self.offset..].chars().next() {
            let is_line_start = self.offset == 0 || self.raw[..self.offset].ends_with('\n');
            let rest = &self.raw[self.offset..];
            match character {
                '-' | '.'
                    if is_line_start && (rest.starts_with("---") || rest.starts_with("...")) =>
                {
                    self.parent_column = -1;
                    self.copy(3);
                }
                '#' if is_line_start || self.raw[..self.offset].ends_with([' ', '\t']) => {
                    self.comment()
                }
                '"' | '\'' => self.quoted(character),
                '[' | '{' => {
                    self.flow_depth += 1;
                    self.copy(1);
                }
                ']' | '}' if self.flow_depth > 0 => {
                    self.flow_depth -= 1;
                    self.copy(1);
                }
                ',' if self.flow_depth > 0 => self.copy(1),
                ':' if self.flow_depth > 0 || is_separated(&rest[1..]) => {
                    if self.flow_depth == 0 {
                        self.parent_column = self.node_column;
                    }
                    self.copy(1);
                }
                '-' | '?' if is_separated(&rest[1..]) => {
                    if self.flow_depth == 0 {
                        self.parent_column = self.column(self.offset);
                    }
                    self.copy(1);
                }
                '|' | '>' if self.flow_depth == 0 => self.block(),
                '&' | '*' | '!' => {
                    let is_terminator = |c: char| {
                        c.is_whitespace() || (self.flow_depth > 0 && is_flow_indicator(c))
                    };
                    self.copy(rest.find(is_terminator).unwrap_or(rest.len()));
                }
                _ if character.is_whitespace() => self.copy(character.len_utf8()),
                _ => self.plain(),
            }
        }
    }

    /// Returns the zero-based character column of an offset.
    fn column(&self, at: usize) -> isize {
        let start = self.raw[..at].rfind('\n').map_or(0, |end| end + 1);
        self.raw[start..at].chars().count().cast_signed()
    }

    /// Records the column where a scalar begins. Skipped in flow context, where columns do not
    /// matter and lines may be long.
    fn begin_scalar(&mut self) {
        if self.flow_depth == 0 {
            self.node_column = self.column(self.offset);
        }
    }

    /// Copies template text verbatim.
    fn copy(&mut self, length: usize) {
        let end = self.offset + length;
        self.push(&self.raw[self.offset..end], Some(self.offset));
        self.offset = end;
    }

    /// Writes text that came from offset `from`, or else from the variable at the current position.
    fn push(&mut self, text: &str, from: Option<usize>) {
        self.out.push_str(text);
        for (index, _) in text.match_indices('\n') {
            self.origins.push(self.lines.line(from.map_or(self.offset, |from| from + index + 1)));
        }
    }

    /// Returns the marker, text and end offset of the marked value at an offset.
    fn marked(&self, at: usize) -> Option<(char, &'a str, usize)> {
        let rest = &self.raw[at..];
        let marker = rest.chars().next().filter(|character| is_marker(*character))?;
        let inner = &rest[marker.len_utf8()..];
        let length = inner.find(MARK_END).unwrap_or(inner.len());
        let end = at + marker.len_utf8() + length + MARK_END.len_utf8();
        Some((marker, &inner[..length], end.min(self.raw.len())))
    }

    /// Splits the range between two offsets into parts.
    fn parts(&self, mut from: usize, to: usize) -> Vec<ScalarPart<'a>> {
        let mut parts = Vec::new();
        while from < to {
            if let Some((marker, text, end)) = self.marked(from) {
                parts.push((Some(marker), string_form(text)));
                from = end;
            } else {
                let length = self.raw[from..to].find(is_marker).unwrap_or(to - from);
                parts.push((None, &self.raw[from..from + length]));
                from += length;
            }
        }
        parts
    }

    /// Handles a plain scalar, quoting it if YAML would misread it.
    fn plain(&mut self) {
        self.begin_scalar();
        let (mut at, mut end) = (self.offset, self.offset);
        while let Some(character) = self.raw[at..].chars().next() {
            if let Some((_, _, next)) = self.marked(at) {
                (at, end) = (next, next);
                continue;
            }
            let after = &self.raw[at + character.len_utf8()..];
            match character {
                '\n' => match self.continuation(at) {
                    Some(next) => at = next,
                    None => break,
                },
                ':' if is_separated(after)
                    || (self.flow_depth > 0 && after.starts_with(is_flow_indicator)) =>
                {
                    break;
                }
                '#' if self.raw[..at].ends_with([' ', '\t', '\n']) => break,
                _ if self.flow_depth > 0 && is_flow_indicator(character) => break,
                ' ' | '\t' => at += 1,
                _ => {
                    at += character.len_utf8();
                    end = at;
                }
            }
        }
        let parts = self.parts(self.offset, end);
        match parts.as_slice() {
            // This character cannot begin a scalar. Leave it for the YAML parser to reject.
            [] => {
                return self.copy(self.raw[self.offset..].chars().next().map_or(0, char::len_utf8));
            }
            [(None, _)] => return self.copy(end - self.offset),
            [(Some(MARK_DATA), _)] => {
                let data =
                    self.marked(self.offset).and_then(|(_, text, _)| text.split_once(MARK_ALT));
                self.push(data.map_or("", |(json, _)| json), None);
            }
            _ => {
                let text: String = parts.iter().map(|(_, text)| *text).collect();
                let is_text = matches!(parts.as_slice(), [(Some(MARK_TEXT), _)]);
                let breaks =
                    |(marker, text): &ScalarPart<'_>| marker.is_some() && text.contains('\n');
                if !parts.iter().any(breaks) && is_plain(&text, self.flow_depth > 0, is_text) {
                    self.push(&text, None);
                } else {
                    self.write_quoted(&parts, |own| escaped(own, true));
                }
            }
        }
        self.offset = end;
    }

    /// Returns the offset at which a plain scalar continues after a newline, if it does.
    fn continuation(&self, at: usize) -> Option<usize> {
        let rest = &self.raw[at..];
        let next = at + rest.find(|c: char| !c.is_whitespace())?;
        let deeper = self.flow_depth > 0 || self.column(next) > self.parent_column;
        (deeper && !self.raw[next..].starts_with('#')).then_some(next)
    }

    /// Handles a quoted scalar.
    fn quoted(&mut self, quote: char) {
        self.begin_scalar();
        let start = self.offset + 1;
        let mut at = start;
        let end = loop {
            let Some(character) = self.raw[at..].chars().next() else { break at };
            if let Some((_, _, next)) = self.marked(at) {
                at = next;
                continue;
            }
            let pair = match quote {
                '"' => character == '\\',
                _ => self.raw[at..].starts_with("''"),
            };
            if character == quote && !pair {
                break at;
            }
            at += character.len_utf8();
            if pair {
                at += self.raw[at..].chars().next().map_or(0, char::len_utf8);
            }
        };
        let parts = self.parts(start, end);
        let closed = (end + 1).min(self.raw.len());
        if parts.iter().all(|(marker, _)| marker.is_none()) {
            return self.copy(closed - self.offset);
        }
        let is_printable =
            |(marker, text): &ScalarPart<'_>| marker.is_none() || !text.contains(char::is_control);
        if quote == '"' {
            self.write_quoted(&parts, str::to_owned);
        } else if parts.iter().all(is_printable) {
            let text = parts.iter().map(|(marker, text)| match marker {
                Some(_) => text.replace('\'', "''"),
                None => (*text).to_owned(),
            });
            let text: String = text.collect();
            self.push(&format!("'{text}'"), None);
        } else {
            self.write_quoted(&parts, |own| escaped(&own.replace("''", "'"), true));
        }
        self.offset = closed;
    }

    /// Writes the parts in double quotes, which can represent any string.
    fn write_quoted(&mut self, parts: &[ScalarPart<'_>], own: impl Fn(&str) -> String) {
        let text = parts.iter().map(|(marker, text)| match marker {
            Some(_) => escaped(text, false),
            None => own(text),
        });
        let text: String = text.collect();
        self.push(&format!("\"{text}\""), None);
    }

    fn comment(&mut self) {
        let length = self.raw[self.offset..].find('\n').unwrap_or(self.raw.len() - self.offset);
        let mut end = self.offset + length;
        // A newline in a variable's value must not end the template's comment.
        while let Some((_, _, next)) = self.marked_value_crossing(end) {
            let rest = &self.raw[next..];
            end = next + rest.find('\n').unwrap_or(rest.len());
        }
        for (marker, text) in self.parts(self.offset, end) {
            match marker {
                Some(_) => self.push(&text.replace('\n', " "), None),
                None => self.push(text, None),
            }
        }
        self.offset = end;
    }

    /// Returns the marked value that starts between the current position and `end` and extends past
    /// `end`.
    fn marked_value_crossing(&self, end: usize) -> Option<(char, &'a str, usize)> {
        let start =
            self.raw[self.offset..end].rfind([MARK_TEXT, MARK_PLAIN, MARK_DATA])? + self.offset;
        self.marked(start).filter(|(_, _, next)| *next > end)
    }

    /// Handles a block scalar (`|` or `>`), indenting every line of a value to the block's depth.
    fn block(&mut self) {
        let header =
            self.raw[self.offset..].find('\n').map_or(self.raw.len() - self.offset, |end| end + 1);
        let digit =
            self.raw[self.offset..self.offset + header].chars().find_map(|c| c.to_digit(10));
        self.copy(header);
        let first = self.raw[self.offset..].lines().find(|line| !line.trim().is_empty());
        let first = first.map_or(0, |line| line.len() - line.trim_start_matches(' ').len());
        let depth = digit.map_or(first, |digit| {
            usize::try_from(self.parent_column.max(0)).unwrap_or_default() + digit as usize
        });
        if depth.cast_signed() <= self.parent_column {
            return;
        }
        while self.offset < self.raw.len() {
            let rest = &self.raw[self.offset..];
            let spaces = rest.len() - rest.trim_start_matches(' ').len();
            if spaces < depth && !rest[spaces..].starts_with('\n') && spaces < rest.len() {
                return;
            }
            self.block_line(depth);
        }
    }

    fn block_line(&mut self, depth: usize) {
        while let Some(character) = self.raw[self.offset..].chars().next() {
            if let Some((_, text, next)) = self.marked(self.offset) {
                let deeper = string_form(text).replace('\n', &format!("\n{}", " ".repeat(depth)));
                self.push(&deeper, None);
                self.offset = next;
            } else if character == '\n' {
                return self.copy(1);
            } else {
                let rest = &self.raw[self.offset..];
                self.copy(rest.find(|c| c == '\n' || is_marker(c)).unwrap_or(rest.len()));
            }
        }
    }
}

/// Returns the form of a marked value that is used inside a string.
fn string_form(marked: &str) -> &str {
    marked.split_once(MARK_ALT).map_or(marked, |(_, printed)| printed)
}

/// Returns whether an indicator followed by `after` stands alone.
fn is_separated(after: &str) -> bool {
    after.is_empty() || after.starts_with([' ', '\t', '\n'])
}

fn is_flow_indicator(character: char) -> bool {
    matches!(character, ',' | '[' | ']' | '{' | '}')
}

/// Returns whether YAML reads the text unchanged without quotes. Text that looks like a number may
/// stay unquoted: string fields keep its digits, and other fields need the number.
fn is_plain(text: &str, in_flow: bool, is_text: bool) -> bool {
    const FIRST: [char; 16] =
        ['#', '&', '*', '!', '|', '>', '\'', '"', '%', '@', '`', '[', ']', '{', '}', ','];
    let is_reserved = is_text && matches!(text, "~" | "null" | "Null" | "NULL" | "<<");
    let structure = [": ", ":\t", " #", "\t#"].iter().any(|inner| text.contains(inner))
        || text.ends_with(':')
        || text.starts_with(FIRST)
        || (text.starts_with(['-', '?', ':']) && is_separated(&text[1..]))
        || text.starts_with("---")
        || text.starts_with("...")
        || (in_flow && text.contains(is_flow_indicator));
    let invisible = text.trim() != text
        || text.contains(|c: char| (c.is_control() && c != '\n') || c == '\u{feff}')
        || text.contains(['\u{2028}', '\u{2029}']);
    !is_reserved && !structure && !invisible
}

/// Escapes text for double quotes. With `folds`, newlines stay literal so that they fold as in a
/// plain scalar.
fn escaped(text: &str, folds: bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '"' => escaped.push_str("\\\""),
            '\\' => escaped.push_str("\\\\"),
            '\n' if folds => escaped.push('\n'),
            '\n' => escaped.push_str("\\n"),
            '\t' => escaped.push_str("\\t"),
            '\u{feff}' | '\u{2028}' | '\u{2029}' => {
                escaped.push_str(&format!("\\u{:04X}", u32::from(character)));
            }
            _ if character.is_control() => {
                escaped.push_str(&format!("\\x{:02X}", u32::from(character)));
            }
            _ => escaped.push(character),
        }
    }
    escaped
}
