//! Rendering of definitions as readable YAML, with a source location for each line.

use std::collections::BTreeSet;

use crate::location::SourceLocation;

/// Maximum width of a mapping or list written on one line.
const MAX_FLOW_WIDTH: usize = 96;

/// A YAML value.
#[derive(Clone)]
pub(crate) enum Yaml {
    /// A string, quoted if necessary.
    Text(String),
    /// A number or boolean.
    Literal(String),
    List(Vec<(Yaml, Option<SourceLocation>)>),
    Map(Map),
}

/// A mapping in insertion order.
#[derive(Clone, Default)]
pub(crate) struct Map(Vec<(String, Yaml, Option<SourceLocation>)>);

impl Map {
    /// Adds an entry with its source location.
    pub(crate) fn put(&mut self, key: &str, value: impl Into<Yaml>, location: &SourceLocation) {
        self.0.push((key.to_owned(), value.into(), Some(location.clone())));
    }

    /// Adds an entry that inherits the source location of its parent.
    pub(crate) fn with(mut self, key: &str, value: impl Into<Yaml>) -> Self {
        self.0.push((key.to_owned(), value.into(), None));
        self
    }

    /// Makes the entry with this key, if there is one, the last.
    pub(crate) fn move_to_end(&mut self, key: &str) {
        if let Some(index) = self.0.iter().position(|entry| entry.0 == key) {
            let entry = self.0.remove(index);
            self.0.push(entry);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Calls `visit` with each string value and its location. `at` is that of the mapping.
    pub(crate) fn visit_texts(
        &self,
        at: &SourceLocation,
        visit: &mut dyn FnMut(&str, &SourceLocation),
    ) {
        for (_, value, location) in &self.0 {
            value.visit_texts(location.as_ref().unwrap_or(at), visit);
        }
    }
}

impl Yaml {
    fn visit_texts(&self, at: &SourceLocation, visit: &mut dyn FnMut(&str, &SourceLocation)) {
        match self {
            Self::Text(text) => visit(text, at),
            Self::Literal(_) => {}
            Self::List(items) => {
                for (item, location) in items {
                    item.visit_texts(location.as_ref().unwrap_or(at), visit);
                }
            }
            Self::Map(map) => map.visit_texts(at, visit),
        }
    }
}

impl From<&str> for Yaml {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Yaml {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<bool> for Yaml {
    fn from(value: bool) -> Self {
        Self::Literal(value.to_string())
    }
}

impl From<i64> for Yaml {
    fn from(value: i64) -> Self {
        Self::Literal(value.to_string())
    }
}

impl From<u32> for Yaml {
    fn from(value: u32) -> Self {
        Self::Literal(value.to_string())
    }
}

impl From<Map> for Yaml {
    fn from(map: Map) -> Self {
        Self::Map(map)
    }
}

impl From<Vec<(Yaml, Option<SourceLocation>)>> for Yaml {
    fn from(items: Vec<(Yaml, Option<SourceLocation>)>) -> Self {
        Self::List(items)
    }
}

impl From<&[String]> for Yaml {
    fn from(texts: &[String]) -> Self {
        Self::List(texts.iter().map(|text| (text.as_str().into(), None)).collect())
    }
}

/// An output line and its source location.
#[derive(Debug, Clone)]
pub struct Line {
    /// The text, without the line ending.
    pub text: String,
    /// The corresponding location in a Compose file.
    pub place: Option<SourceLocation>,
}

/// A YAML writer that optionally copies the comments of the Compose files, each at most once.
pub(crate) struct Writer {
    pub(crate) with_comments: bool,
    seen: BTreeSet<(String, usize)>,
    lines: Vec<Line>,
}

impl Writer {
    pub(crate) fn new(with_comments: bool) -> Self {
        Self { with_comments, seen: BTreeSet::new(), lines: Vec::new() }
    }

    /// Renders a document. The first document starts with the header comment of the Compose file.
    pub(crate) fn document(&mut self, map: &Map, location: &SourceLocation) -> Vec<Line> {
        if self.with_comments && self.seen.is_empty() {
            let file = &location.source;
            let head = file.text.lines().take_while(|line| line.starts_with('#'));
            for (number, line) in (1..).zip(head) {
                self.seen.insert((file.name.clone(), number));
                let location = SourceLocation { source: file.clone(), line: number, column: 1 };
                self.lines.push(Line { text: line.trim_end().to_owned(), place: Some(location) });
            }
        }
        self.map(map, 0, Some(location), None);
        std::mem::take(&mut self.lines)
    }

    fn map(
        &mut self,
        map: &Map,
        indent: usize,
        parent: Option<&SourceLocation>,
        first: Option<String>,
    ) {
        let mut first = first;
        for (key, value, location) in &map.0 {
            let location = location.as_ref().or(parent);
            let start = first.take();
            let start = start.unwrap_or_else(|| self.begin_line(indent, location));
            self.value(format!("{start}{}:", scalar(key, false)), value, indent, location);
        }
    }

    /// Writes the comments that belong above a line and returns the line's indentation.
    fn begin_line(&mut self, indent: usize, location: Option<&SourceLocation>) -> String {
        let spaces = " ".repeat(indent);
        if let Some(location) = location.filter(|_| self.with_comments) {
            for (line, comment) in comments_above(location) {
                if self.seen.insert((location.source.name.clone(), line)) {
                    let text = format!("{spaces}{comment}");
                    self.lines.push(Line { text, place: Some(location.clone()) });
                }
            }
        }
        spaces
    }

    /// Writes a value after its key, or on the following lines.
    fn value(
        &mut self,
        start: String,
        value: &Yaml,
        indent: usize,
        location: Option<&SourceLocation>,
    ) {
        let at = |it: &Yaml| {
            flow_style(it, location).filter(|it| start.len() + it.len() < MAX_FLOW_WIDTH)
        };
        match value {
            Yaml::Text(text) if is_block(text) => {
                self.push(format!("{start} |{}", block_header(text)), location);
                let spaces = " ".repeat(indent + 2);
                let body = text.strip_suffix('\n').unwrap_or(text);
                for line in body.split('\n') {
                    let text =
                        if line.is_empty() { String::new() } else { format!("{spaces}{line}") };
                    self.lines.push(Line { text, place: location.cloned() });
                }
            }
            Yaml::Text(text) => self.push(format!("{start} {}", scalar(text, false)), location),
            Yaml::Literal(word) => self.push(format!("{start} {word}"), location),
            Yaml::List(items) => match at(value) {
                Some(text) => self.push(format!("{start} {text}"), location),
                None => {
                    self.push(start, location);
                    for (item, own) in items {
                        let own = own.as_ref().or(location);
                        let dash = format!("{}-", self.begin_line(indent + 2, own));
                        let fits = |it: &String| dash.len() + it.len() < MAX_FLOW_WIDTH;
                        match item {
                            Yaml::Map(map)
                                if !flow_style(item, own).is_some_and(|it| fits(&it)) =>
                            {
                                self.map(map, indent + 4, own, Some(format!("{dash} ")));
                            }
                            item => self.value(dash, item, indent + 2, own),
                        }
                    }
                }
            },
            Yaml::Map(map) => match at(value).filter(|_| !is_always_block(&start)) {
                Some(text) => self.push(format!("{start} {text}"), location),
                None => {
                    self.push(start, location);
                    self.map(map, indent + 2, location, None);
                }
            },
        }
    }

    fn push(&mut self, mut text: String, location: Option<&SourceLocation>) {
        if let Some(location) = location.filter(|_| self.with_comments)
            && let Some(comment) = trailing_comment(location)
            && self.seen.insert((location.source.name.clone(), location.line))
        {
            text = format!("{text}  {comment}");
        }
        self.lines.push(Line { text, place: location.cloned() });
    }
}

/// Returns whether the mapping under this key is always written in block style.
fn is_always_block(start: &str) -> bool {
    matches!(start.trim_start(), "spec:" | "data:" | "binaryData:")
}

/// Renders a list or mapping in flow style if it comes from one source line, is short, and has no
/// mapping inside a list.
fn flow_style(value: &Yaml, parent: Option<&SourceLocation>) -> Option<String> {
    let is_same_line = |location: &Option<SourceLocation>| match (location, parent) {
        (Some(location), Some(parent)) => location.line == parent.line,
        _ => true,
    };
    let text = match value {
        Yaml::Text(text) if text.contains('\n') => return None,
        Yaml::Text(text) => scalar(text, true),
        Yaml::Literal(word) => word.clone(),
        Yaml::List(items) => {
            let items = items.iter().map(|(item, location)| {
                flow_style(item, parent)
                    .filter(|_| is_same_line(location) && !matches!(item, Yaml::Map(_)))
            });
            format!("[{}]", items.collect::<Option<Vec<_>>>()?.join(", "))
        }
        Yaml::Map(map) => {
            let entries = map.0.iter().map(|(key, value, location)| {
                let value = flow_style(value, parent).filter(|_| is_same_line(location))?;
                Some(format!("{}: {value}", scalar(key, true)))
            });
            format!("{{{}}}", entries.collect::<Option<Vec<_>>>()?.join(", "))
        }
    };
    (text.len() < MAX_FLOW_WIDTH || !matches!(value, Yaml::List(_) | Yaml::Map(_))).then_some(text)
}

/// Returns whether a string should be written as a block scalar.
fn is_block(text: &str) -> bool {
    let is_odd = |c: char| (c.is_control() && !matches!(c, '\n' | '\t')) || c == '\u{feff}';
    let first = text.split('\n').find(|line| !line.is_empty());
    text.contains('\n')
        && !text.contains(is_odd)
        && first.is_some_and(|line| !line.trim().is_empty())
}

/// Returns the indentation and chomping indicators of a block scalar.
fn block_header(text: &str) -> String {
    let first = text.split('\n').find(|line| !line.is_empty()).unwrap_or_default();
    let indent = if first.starts_with(' ') { "2" } else { "" };
    let end = match text.strip_suffix('\n') {
        None => "-",
        Some(rest) if rest.ends_with('\n') => "+",
        Some(_) => "",
    };
    format!("{indent}{end}")
}

/// Renders a single-line string, quoted unless the plain form has the same meaning.
pub(crate) fn scalar(text: &str, in_braces: bool) -> String {
    if is_plain(text, in_braces) {
        return text.to_owned();
    }
    let quoted = serde_json::to_string(text).expect("a string always serializes to JSON");
    // JSON leaves some characters unescaped that YAML does not accept.
    quoted
        .chars()
        .map(|c| match c {
            '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' => {
                format!("\\u{:04x}", u32::from(c))
            }
            c => c.to_string(),
        })
        .collect()
}

fn is_plain(text: &str, in_braces: bool) -> bool {
    let is_word = |c: char| {
        c.is_alphanumeric()
            || (c.is_ascii_graphic() && !(in_braces && "[]{},".contains(c)))
            || c == ' '
    };
    let is_safe_first = |c: char| c.is_alphanumeric() || "/._(+$;<=^~".contains(c);
    let has_safe_start = text.starts_with(is_safe_first)
        || (text.starts_with('-')
            && text[1..].starts_with(|c: char| c.is_alphanumeric() || c == '-'));
    let is_number = text.contains(|c: char| c.is_ascii_digit())
        && text.chars().all(|c| c.is_ascii_digit() || ".:_-+eExXo".contains(c));
    let means_something = matches!(
        text.to_ascii_lowercase().as_str(),
        "true"
            | "false"
            | "yes"
            | "no"
            | "on"
            | "off"
            | "y"
            | "n"
            | "null"
            | "~"
            | "<<"
            | "="
            | ".inf"
            | ".nan"
    );
    has_safe_start
        && text.chars().all(is_word)
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !text.contains(" #")
        && !text.starts_with("---")
        && !text.starts_with("...")
        && !is_number
        && !text.starts_with("0x")
        && !means_something
}

/// Returns the full-line comments directly above a location, with their line numbers.
fn comments_above(location: &SourceLocation) -> Vec<(usize, &str)> {
    let mut comments = Vec::new();
    for number in (1..location.line).rev() {
        let line = location.source.line(number).unwrap_or_default();
        let comment = line.trim_start();
        // A line that is indented further may be the end of a block scalar.
        if !comment.starts_with('#') || line.len() - comment.len() >= location.column {
            break;
        }
        comments.push((number, comment.trim_end()));
    }
    comments.reverse();
    comments
}

/// Returns the trailing comment of a line.
fn trailing_comment(location: &SourceLocation) -> Option<&str> {
    let line = location.source.line(location.line)?;
    let mut quote = None;
    let mut before = ' ';
    for (at, c) in line.char_indices() {
        match quote {
            Some(open) if c == open => quote = None,
            Some(_) => {}
            None if matches!(c, '"' | '\'') && !before.is_alphanumeric() => quote = Some(c),
            None if c == '#' && before.is_whitespace() && at > 0 => {
                return Some(line[at..].trim_end());
            }
            None => {}
        }
        before = c;
    }
    None
}

#[cfg(test)]
mod tests {
    use std::{path::PathBuf, sync::Arc};

    use smr_model::{SourceName, tree};

    use super::*;
    use crate::location::SourceFile;

    fn place(text: &str, line: usize, column: usize) -> SourceLocation {
        let source = SourceFile::new("a".into(), PathBuf::new(), text.into());
        SourceLocation { source: Arc::new(source), line, column }
    }

    #[test]
    fn every_string_round_trips() {
        let texts = [
            "a",
            "",
            " ",
            "a b",
            "1.10",
            "0755",
            "true",
            "No",
            "~",
            "-f",
            "--port=80",
            "-",
            "a: b",
            "a #b",
            "a#b",
            "[x",
            "a, b",
            "{{x}}",
            "(( \"((\" ))",
            "'x'",
            "\"",
            "#x",
            "&a",
            "*a",
            "!a",
            "@a",
            "`a`",
            "%a",
            "a:",
            ":a",
            "http://a:80/b?c=d",
            "größer",
            "a\nb\n",
            "a\nb",
            "a\n\n\n",
            " a\nb\n",
            "\ta\n",
            "\n\na\n",
            "a\r\nb\r\n",
            "  \na\n",
            "\u{7f}\u{85}\u{feff}",
            "\u{a0}x\u{a0}",
            "a\\b",
            "|",
            ">",
            "? a",
            "12:30",
            "0x1f",
            "1e5",
            "---",
            "- a",
            "=",
            "<<",
            "a\u{2028}b",
            "x\t",
            "a \nb ",
            "$((1))",
        ];
        for text in texts {
            let list = vec![(text.into(), None), ("x".into(), None)];
            let inner = Map::default().with("k", text).with("l", Yaml::List(list.clone()));
            let map =
                Map::default().with("a", text).with("b", inner.clone()).with("c", Yaml::List(list));
            let map = map.with("d", Yaml::List(vec![(inner.into(), None)])).with("e", "end");
            let lines = Writer::new(false).document(&map, &place("", 1, 1));
            let written: Vec<&str> = lines.iter().map(|line| line.text.as_str()).collect();
            let written = written.join("\n") + "\n";
            let (documents, issues) = tree::read(&written, &SourceName::new("a"));
            assert!(issues.is_empty(), "{written}\n{issues:?}");
            let inner = serde_json::json!({"k": text, "l": [text, "x"]});
            let expected = serde_json::json!({"a": text, "b": inner, "c": [text, "x"], "d": [inner], "e": "end"});
            assert_eq!(documents[0].to_json(), expected, "{written}");
        }
    }

    #[test]
    fn comments_attach_to_the_next_line_or_their_own() {
        let text = "a:\n  # one\n  # two\n  b: 'x # y' # three\n  c: |\n    # text\n  d: e#f\n";
        assert_eq!(comments_above(&place(text, 4, 6)), [(2, "# one"), (3, "# two")]);
        assert_eq!(trailing_comment(&place(text, 4, 6)), Some("# three"));
        assert_eq!(comments_above(&place(text, 7, 3)), []);
        assert_eq!(trailing_comment(&place(text, 7, 6)), None);
    }
}
