//! Parses text into a tree whose nodes carry their source spans.

use std::{borrow::Cow, ops::Range};

use serde_saphyr::granit_parser::{
    Event, Parser, ScalarStyle, ScanError, Span, StructureStyle, options,
};

use crate::error::Error;

/// A value and its source position.
pub(crate) struct Node<'a> {
    /// The byte range in the text.
    pub(crate) span: Range<usize>,
    /// The one-based line on which it begins.
    pub(crate) line: usize,
    /// The value itself.
    pub(crate) content: Content<'a>,
}

/// The content of a node.
pub(crate) enum Content<'a> {
    /// A quoted or block scalar, or one tagged as a string.
    Text(Cow<'a, str>),
    /// A plain scalar: a string, number, boolean or null.
    Plain(Cow<'a, str>),
    /// Bytes in base64.
    Binary(Cow<'a, str>),
    /// A list, and whether it is in flow style.
    List(Vec<Node<'a>>, bool),
    /// A mapping in source order, and whether it is in flow style.
    Map(Vec<Entry<'a>>, bool),
}

/// An entry of a mapping.
pub(crate) struct Entry<'a> {
    /// The key.
    pub(crate) key: Cow<'a, str>,
    /// The byte offset of the key.
    pub(crate) start: usize,
    /// The value.
    pub(crate) value: Node<'a>,
}

impl<'a> Node<'a> {
    /// Returns the value of a key, if this is a mapping that contains it.
    pub(crate) fn get(&self, key: &str) -> Option<&Node<'a>> {
        let Content::Map(entries, _) = &self.content else { return None };
        entries.iter().find(|entry| entry.key == key).map(|entry| &entry.value)
    }

    /// Returns the text of a string or plain scalar.
    pub(crate) fn text(&self) -> Option<&str> {
        match &self.content {
            Content::Text(text) | Content::Plain(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the items of a list, or an empty slice for any other node.
    pub(crate) fn items(&self) -> &[Node<'a>] {
        match &self.content {
            Content::List(items, _) => items,
            _ => &[],
        }
    }
}

/// Parses all documents. An empty document is an empty plain scalar.
pub(crate) fn read(text: &str) -> Result<Vec<Node<'_>>, Error> {
    // Comments are not needed, and the parser limits how many may occur in a row.
    let options = options! { emit_comments: false };
    let mut reader = Reader { text, last_end: 0, open: Vec::new(), documents: Vec::new() };
    for step in Parser::new_from_str_with_options(text, options) {
        let (event, span) = step.map_err(syntax_error)?;
        reader.event(event, &span)?;
    }
    Ok(reader.documents)
}

fn syntax_error(error: ScanError) -> Error {
    Error::Syntax { line: error.marker().line(), source: Box::new(error) }
}

/// A list or mapping being parsed, and the key whose value is pending.
struct OpenCollection<'a> {
    node: Node<'a>,
    key: Option<(Cow<'a, str>, usize)>,
}

struct Reader<'a> {
    text: &'a str,
    /// The end offset of the last event.
    last_end: usize,
    open: Vec<OpenCollection<'a>>,
    documents: Vec<Node<'a>>,
}

impl<'a> Reader<'a> {
    fn event(&mut self, event: Event<'a>, span: &Span) -> Result<(), Error> {
        let line = span.start.line();
        let mut span = span.byte_range().unwrap_or_default();
        let done = std::mem::replace(&mut self.last_end, span.end);
        match event {
            Event::Scalar { value: text, style, tag, .. } => {
                if matches!(style, ScalarStyle::Literal { .. } | ScalarStyle::Folded { .. }) {
                    // The parser's span starts at the first content line, not at the `|` or `>`.
                    let before = self.text.get(done..span.start).unwrap_or_default();
                    span.start =
                        block_scalar_start(before).map_or(span.start, |offset| done + offset);
                }
                let has_tag =
                    |name: &str| tag.as_ref().is_some_and(|it| it.is_yaml_core_schema_tag(name));
                let content = if has_tag("binary") {
                    Content::Binary(text)
                } else if matches!(style, ScalarStyle::Plain { .. }) && !has_tag("str") {
                    Content::Plain(text)
                } else {
                    Content::Text(text)
                };
                self.complete(Node { span, line, content })
            }
            Event::SequenceStart { style, .. } => {
                let content = Content::List(Vec::new(), style == StructureStyle::Flow);
                self.open.push(OpenCollection { node: Node { span, line, content }, key: None });
                Ok(())
            }
            Event::MappingStart { style, .. } => {
                let content = Content::Map(Vec::new(), style == StructureStyle::Flow);
                self.open.push(OpenCollection { node: Node { span, line, content }, key: None });
                Ok(())
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some(OpenCollection { mut node, .. }) = self.open.pop() else { return Ok(()) };
                // In block style, the end event is only emitted where the next node begins.
                node.span.end = match &node.content {
                    Content::List(items, false) => items.last().map(|item| item.span.end),
                    Content::Map(entries, false) => entries.last().map(|it| it.value.span.end),
                    _ => Some(span.end),
                }
                .unwrap_or(node.span.end);
                self.complete(node)
            }
            Event::Alias { .. } => Err(Error::Alias { line }),
            _ => Ok(()),
        }
    }

    /// Adds a completed node to its parent.
    fn complete(&mut self, node: Node<'a>) -> Result<(), Error> {
        let Some(OpenCollection { node: outer, key }) = self.open.last_mut() else {
            self.documents.push(node);
            return Ok(());
        };
        match &mut outer.content {
            Content::Map(entries, _) => match key.take() {
                Some((key, start)) => entries.push(Entry { key, start, value: node }),
                None => match node.content {
                    Content::Text(text) | Content::Plain(text) => {
                        *key = Some((text, node.span.start));
                    }
                    _ => return Err(Error::Key { line: node.line }),
                },
            },
            Content::List(items, _) => items.push(node),
            _ => {}
        }
        Ok(())
    }
}

/// Finds the start of a block scalar: a `|` or `>` outside a comment.
fn block_scalar_start(before: &str) -> Option<usize> {
    let mut line_start = 0;
    for line in before.split_inclusive('\n') {
        let code = line.split('#').next().unwrap_or_default();
        if let Some(offset) = code.find(['|', '>']) {
            return Some(line_start + offset);
        }
        line_start += line.len();
    }
    None
}
