//! Quotes the values of variables in a rendered definition, so that YAML reads them back unchanged.
//!
//! This parses only enough YAML to tell whether a value is in a plain or quoted scalar, a block
//! scalar or a comment. Unmarked text is copied verbatim.

use super::{DATA, ELSE, END, PLAIN, TEXT, is_mark};

/// A map from offsets in the rendered text to template lines.
#[derive(Default)]
pub(crate) struct Lines(Vec<(usize, u32)>);

impl Lines {
    /// Records that the rendered text from `offset` onwards comes from template line `line`.
    pub(crate) fn note(&mut self, offset: usize, line: u32) {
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
    let mut placer = Placer {
        raw,
        lines,
        at: 0,
        out: String::with_capacity(raw.len()),
        origins: vec![lines.line(0)],
        flow: 0,
        node: 0,
        parent: -1,
    };
    placer.run();
    // Strip markers left where no value can be, such as directly after `|`.
    let out =
        if super::has_marks(&placer.out) { super::without_marks(&placer.out) } else { placer.out };
    (out, placer.origins)
}

struct Placer<'a> {
    raw: &'a str,
    lines: &'a Lines,
    at: usize,
    out: String,
    origins: Vec<u32>,
    /// Nesting depth of flow brackets.
    flow: usize,
    /// Column of the last scalar, which may turn out to be a key.
    node: isize,
    /// Column of the key or `-` that encloses the next scalar. Deeper lines belong to it.
    parent: isize,
}

/// A part of a scalar: literal template text, or a variable's value with its marker.
type ScalarPart<'a> = (Option<char>, &'a str);

impl<'a> Placer<'a> {
    fn run(&mut self) {
        while let Some(character) = self.raw[self.at..].chars().next() {
            let is_line_start = self.at == 0 || self.raw[..self.at].ends_with('\n');
            let rest = &self.raw[self.at..];
            match character {
                '-' | '.' if is_line_start && (rest.starts_with("---") || rest.starts_with("...")) => {
                    self.parent = -1;
                    self.copy(3);
                }
                '#' if is_line_start || self.raw[..self.at].ends_with([' ', '\t']) => self.comment(),
                '"' | '\'' => self.quoted(character),
                '[' | '{' => {
                    self.flow += 1;
                    self.copy(1);
                }
                ']' | '}' if self.flow > 0 => {
                    self.flow -= 1;
                    self.copy(1);
                }
                ',' if self.flow > 0 => self.copy(1),
                ':' if self.flow > 0 || is_apart(&rest[1..]) => {
                    if self.flow == 0 {
                        self.parent = self.node;
                    }
                    self.copy(1);
                }
                '-' | '?' if is_apart(&rest[1..]) => {
                    if self.flow == 0 {
                        self.parent = self.column(self.at);
                    }
                    self.copy(1);
                }
                '|' | '>' if self.flow == 0 => self.block(),
                '&' | '*' | '!' => {
                    let is_terminator = |c: char| c.is_whitespace() || (self.flow > 0 && is_flow(c));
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
    fn begin(&mut self) {
        if self.flow == 0 {
            self.node = self.column(self.at);
        }
    }

    /// Copies template text verbatim.
    fn copy(&mut self, length: usize) {
        let end = self.at + length;
        self.push(&self.raw[self.at..end], Some(self.at));
        self.at = end;
    }

    /// Writes text that came from offset `from`, or else from the variable at the current position.
    fn push(&mut self, text: &str, from: Option<usize>) {
        self.out.push_str(text);
        for (index, _) in text.match_indices('\n') {
            self.origins.push(self.lines.line(from.map_or(self.at, |from| from + index + 1)));
        }
    }

    /// Returns the marker, text and end offset of the marked value at an offset.
    fn marked(&self, at: usize) -> Option<(char, &'a str, usize)> {
        let rest = &self.raw[at..];
        let marker = rest.chars().next().filter(|character| is_mark(*character))?;
        let inner = &rest[marker.len_utf8()..];
        let length = inner.find(END).unwrap_or(inner.len());
        let end = at + marker.len_utf8() + length + END.len_utf8();
        Some((marker, &inner[..length], end.min(self.raw.len())))
    }

    /// Splits the range between two offsets into parts.
    fn parts(&self, mut from: usize, to: usize) -> Vec<ScalarPart<'a>> {
        let mut parts = Vec::new();
        while from < to {
            if let Some((marker, text, end)) = self.marked(from) {
                parts.push((Some(marker), inside(text)));
                from = end;
            } else {
                let length = self.raw[from..to].find(is_mark).unwrap_or(to - from);
                parts.push((None, &self.raw[from..from + length]));
                from += length;
            }
        }
        parts
    }

    /// Handles a plain scalar, quoting it if YAML would misread it.
    fn plain(&mut self) {
        self.begin();
        let (mut at, mut end) = (self.at, self.at);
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
                ':' if is_apart(after) || (self.flow > 0 && after.starts_with(is_flow)) => break,
                '#' if self.raw[..at].ends_with([' ', '\t', '\n']) => break,
                _ if self.flow > 0 && is_flow(character) => break,
                ' ' | '\t' => at += 1,
                _ => {
                    at += character.len_utf8();
                    end = at;
                }
            }
        }
        let parts = self.parts(self.at, end);
        match parts.as_slice() {
            // This character cannot begin a scalar. Leave it for the YAML parser to reject.
            [] => return self.copy(self.raw[self.at..].chars().next().map_or(0, char::len_utf8)),
            [(None, _)] => return self.copy(end - self.at),
            [(Some(DATA), _)] => {
                let data = self.marked(self.at).and_then(|(_, text, _)| text.split_once(ELSE));
                self.push(data.map_or("", |(json, _)| json), None);
            }
            _ => {
                let text: String = parts.iter().map(|(_, text)| *text).collect();
                let is_text = matches!(parts.as_slice(), [(Some(TEXT), _)]);
                let breaks = |(marker, text): &ScalarPart<'_>| marker.is_some() && text.contains('\n');
                if !parts.iter().any(breaks) && is_plain(&text, self.flow > 0, is_text) {
                    self.push(&text, None);
                } else {
                    self.write_quoted(&parts, |own| escaped(own, true));
                }
            }
        }
        self.at = end;
    }

    /// Returns the offset at which a plain scalar continues after a newline, if it does.
    fn continuation(&self, at: usize) -> Option<usize> {
        let rest = &self.raw[at..];
        let next = at + rest.find(|c: char| !c.is_whitespace())?;
        let deeper = self.flow > 0 || self.column(next) > self.parent;
        (deeper && !self.raw[next..].starts_with('#')).then_some(next)
    }

    /// Handles a quoted scalar.
    fn quoted(&mut self, quote: char) {
        self.begin();
        let start = self.at + 1;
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
            return self.copy(closed - self.at);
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
        self.at = closed;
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
        let length = self.raw[self.at..].find('\n').unwrap_or(self.raw.len() - self.at);
        let mut end = self.at + length;
        // A newline in a variable's value must not end the template's comment.
        while let Some((_, _, next)) = self.last_marked_over(end) {
            let rest = &self.raw[next..];
            end = next + rest.find('\n').unwrap_or(rest.len());
        }
        for (marker, text) in self.parts(self.at, end) {
            match marker {
                Some(_) => self.push(&text.replace('\n', " "), None),
                None => self.push(text, None),
            }
        }
        self.at = end;
    }

    /// Returns the marked value that starts between the current position and `end` and extends past
    /// `end`.
    fn last_marked_over(&self, end: usize) -> Option<(char, &'a str, usize)> {
        let start = self.raw[self.at..end].rfind([TEXT, PLAIN, DATA])? + self.at;
        self.marked(start).filter(|(_, _, next)| *next > end)
    }

    /// Handles a block scalar (`|` or `>`), indenting every line of a value to the block's depth.
    fn block(&mut self) {
        let header = self.raw[self.at..].find('\n').map_or(self.raw.len() - self.at, |end| end + 1);
        let digit = self.raw[self.at..self.at + header].chars().find_map(|c| c.to_digit(10));
        self.copy(header);
        let first = self.raw[self.at..].lines().find(|line| !line.trim().is_empty());
        let first = first.map_or(0, |line| line.len() - line.trim_start_matches(' ').len());
        let depth = digit.map_or(first, |digit| {
            usize::try_from(self.parent.max(0)).unwrap_or_default() + digit as usize
        });
        if depth.cast_signed() <= self.parent {
            return;
        }
        while self.at < self.raw.len() {
            let rest = &self.raw[self.at..];
            let spaces = rest.len() - rest.trim_start_matches(' ').len();
            if spaces < depth && !rest[spaces..].starts_with('\n') && spaces < rest.len() {
                return;
            }
            self.block_line(depth);
        }
    }

    fn block_line(&mut self, depth: usize) {
        while let Some(character) = self.raw[self.at..].chars().next() {
            if let Some((_, text, next)) = self.marked(self.at) {
                let deeper = inside(text).replace('\n', &format!("\n{}", " ".repeat(depth)));
                self.push(&deeper, None);
                self.at = next;
            } else if character == '\n' {
                return self.copy(1);
            } else {
                let rest = &self.raw[self.at..];
                self.copy(rest.find(|c| c == '\n' || is_mark(c)).unwrap_or(rest.len()));
            }
        }
    }
}

/// Returns the form of a marked value that is used inside a string.
fn inside(marked: &str) -> &str {
    marked.split_once(ELSE).map_or(marked, |(_, printed)| printed)
}

/// Returns whether an indicator followed by `after` stands alone.
fn is_apart(after: &str) -> bool {
    after.is_empty() || after.starts_with([' ', '\t', '\n'])
}

fn is_flow(character: char) -> bool {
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
        || (text.starts_with(['-', '?', ':']) && is_apart(&text[1..]))
        || text.starts_with("---")
        || text.starts_with("...")
        || (in_flow && text.contains(is_flow));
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
