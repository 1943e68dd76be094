//! Flat formats: dotenv (`KEY=VALUE`) and INI. They are parsed into the same tree as YAML, so one
//! walk decrypts and verifies all formats.
//!
//! SOPS writes its metadata at the end of such a file, with the path of each value encoded in its
//! name: `sops_age__list_0__map_enc=...`. In INI, these lines are in the `[sops]` section and have
//! no `sops_` prefix.

use std::{borrow::Cow, collections::BTreeMap, ops::Range};

use zeroize::Zeroizing;

use crate::{
    error::Error,
    tree::{Content, Entry, Node},
    value::Value,
    walk::HEADER_KEY,
};

/// The prefix of header variables in dotenv files.
const HEADER_PREFIX: &str = "sops_";
/// The INI section for entries before the first section header.
const DEFAULT_SECTION: &str = "DEFAULT";

/// A parsed dotenv or INI file.
pub(crate) struct Flat<'a> {
    pub(crate) body: Node<'a>,
    pub(crate) header: Node<'a>,
    /// Byte offset of the header, which extends to the end of the file.
    pub(crate) header_start: usize,
    /// Formats a value for this file type. Returns `None` if it is not text.
    pub(crate) format_value: fn(&Value) -> Option<Zeroizing<String>>,
}

/// Returns whether the text is a SOPS dotenv or INI file.
pub(crate) fn is_flat(text: &str) -> bool {
    is_dotenv(text) || is_ini(text)
}

fn is_dotenv(text: &str) -> bool {
    text.lines().any(|line| line.starts_with("sops_mac=") || line.starts_with("sops_version="))
}

fn is_ini(text: &str) -> bool {
    text.lines().any(|line| line.trim() == "[sops]")
}

/// Parses a dotenv or INI file.
pub(crate) fn read(text: &str) -> Result<Flat<'_>, Error> {
    if is_dotenv(text) { parse_dotenv(text) } else { parse_ini(text) }
}

/// Iterates over lines with their one-based numbers and spans, excluding line endings.
fn lines(text: &str) -> impl Iterator<Item = (usize, Range<usize>, &str)> {
    let mut at = 0;
    text.split('\n').enumerate().map(move |(index, line)| {
        let start = at;
        at += line.len() + 1;
        let line = line.strip_suffix('\r').unwrap_or(line);
        (index + 1, start..start + line.len(), line)
    })
}

fn parse_dotenv(text: &str) -> Result<Flat<'_>, Error> {
    let (mut body, mut header, mut end) = (Vec::new(), Vec::new(), (0, text.len()));
    for (line, span, content) in lines(text) {
        if content.trim().is_empty() || content.starts_with('#') {
            continue;
        }
        let (key, value) = content.split_once('=').ok_or(Error::Line { line })?;
        if let Some(name) = key.strip_prefix(HEADER_PREFIX) {
            if header.is_empty() {
                end = (line, span.start);
            }
            header.push((name, value.replace("\\n", "\n")));
        } else if header.is_empty() {
            let at = span.start + key.len() + 1..span.end;
            let value = Cow::Owned(value.replace("\\n", "\n"));
            body.push(entry(key.into(), span.start, line, at, Content::Text(value)));
        } else {
            return Err(Error::Altered);
        }
    }
    let write = |value: &Value| Some(Zeroizing::new(value.text()?.replace('\n', "\\n")));
    Ok(Flat {
        body: map(body, 1),
        header: unflatten(header, end.0),
        header_start: end.1,
        format_value: write,
    })
}

fn parse_ini(text: &str) -> Result<Flat<'_>, Error> {
    let mut sections: Vec<(&str, usize, usize, Vec<Entry<'_>>)> =
        vec![(DEFAULT_SECTION, 0, 1, Vec::new())];
    let (mut header, mut end) = (Vec::new(), None);
    for (line, span, content) in lines(text) {
        let content = content.trim_end();
        let inner = content.trim_start();
        if inner.is_empty() || inner.starts_with(['#', ';']) {
            continue;
        }
        if let Some(name) = inner.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            let name = name.trim();
            if end.is_some() {
                return Err(Error::Altered);
            } else if name == HEADER_KEY {
                end = Some((line, span.start));
            } else if name != DEFAULT_SECTION {
                sections.push((name, span.start, line, Vec::new()));
            }
            continue;
        }
        let at = inner.find(['=', ':']).ok_or(Error::Line { line })?;
        let (key, value) = (inner[..at].trim(), inner[at + 1..].trim());
        if end.is_some() {
            header.push((key, unquote(value).replace("\\n", "\n")));
            continue;
        }
        let stop = span.start + content.len();
        let value = entry(
            unquote(key).into(),
            span.start,
            line,
            stop - value.len()..stop,
            Content::Text(unquote(value).into()),
        );
        sections
            .last_mut()
            .expect("the list starts with one section and never shrinks")
            .3
            .push(value);
    }
    let (line, end) = end.ok_or(Error::NotEncrypted)?;
    let body = sections.into_iter().map(|(name, start, line, entries)| {
        entry(name.into(), start, line, start..start, Content::Map(entries, false))
    });
    let write = |value: &Value| value.text().map(quote);
    Ok(Flat {
        body: map(body.collect(), 1),
        header: unflatten(header, line),
        header_start: end,
        format_value: write,
    })
}

/// Strips the quotes from an INI value.
fn unquote(text: &str) -> &str {
    let inner = |quote: &str| {
        text.strip_prefix(quote)?.strip_suffix(quote).filter(|inner| !inner.contains(quote))
    };
    ["\"\"\"", "`", "\"", "'"].into_iter().find_map(inner).unwrap_or(text)
}

/// Quotes an INI value if it contains special characters.
fn quote(text: &str) -> Zeroizing<String> {
    let quote = if text.contains('\n') {
        "\"\"\""
    } else if text.contains(['#', ';']) {
        "`"
    } else if text.trim().len() != text.len() {
        "\""
    } else {
        ""
    };
    Zeroizing::new([quote, text, quote].concat())
}

fn map(entries: Vec<Entry<'_>>, line: usize) -> Node<'_> {
    Node { span: 0..0, line, content: Content::Map(entries, false) }
}

fn entry<'a>(
    key: Cow<'a, str>,
    start: usize,
    line: usize,
    span: Range<usize>,
    content: Content<'a>,
) -> Entry<'a> {
    Entry { key, start, value: Node { span, line, content } }
}

/// Rebuilds the nested header: `age__list_0__map_enc` is `enc` in the first item of `age`. Only
/// unsupported features nest deeper, and their names are all that is needed.
fn unflatten(pairs: Vec<(&str, String)>, line: usize) -> Node<'_> {
    let (mut entries, mut lists) = (Vec::new(), BTreeMap::<&str, BTreeMap<&str, Vec<_>>>::new());
    for (name, value) in pairs {
        let text = |key| entry(Cow::Borrowed(key), 0, line, 0..0, Content::Text(value.into()));
        match name.split_once("__list_") {
            None => entries.push(text(name)),
            Some((list, rest)) => {
                let (item, field) = rest.split_once("__map_").unwrap_or((rest, ""));
                lists.entry(list).or_default().entry(item).or_default().push(text(field));
            }
        }
    }
    for (name, items) in lists {
        let items = items.into_values().map(|fields| map(fields, line)).collect();
        entries.push(entry(name.into(), 0, line, 0..0, Content::List(items, false)));
    }
    map(entries, line)
}
