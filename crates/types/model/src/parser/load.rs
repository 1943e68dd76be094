//! Loads multi-document YAML into nodes, resolving anchors, aliases and merge keys.

use std::collections::{BTreeMap, BTreeSet};

use serde_saphyr::granit_parser::{Event, Marker, Parser, ScalarStyle, Span, StructureStyle, Tag};

use super::{
    anomaly::Anomaly,
    node::{Content, Entry, Node, Position},
    report::Reporter,
    syntax::{self, LastToken, SyntaxError},
};
use crate::visible::invisible_char_name;

/// Maximum nesting depth, including aliases. Far above what any kind needs, and low enough for
/// recursion.
const MAX_DEPTH: usize = 64;
/// Memory budget for expanding anchors and aliases, in bytes, on top of four times the input size.
const ALIAS_BUDGET: usize = 4 << 20;
/// The maximum number of entries in one list or mapping. An entry takes far more memory than text.
const MAX_ENTRIES: usize = 100_000;
/// The maximum number of keys and values in all documents together.
const MAX_NODES: usize = 1_000_000;

/// A non-empty document.
pub(super) struct Loaded {
    /// Number within the text, counted from 1, empty documents included.
    pub(super) number: usize,
    /// Content.
    pub(super) node: Node,
}

/// Loads all documents. A YAML syntax error is reported and stops loading, since nothing after it
/// can be trusted.
pub(super) fn load(text: &str, report: &mut Reporter) -> Vec<Loaded> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut loader = Loader {
        report,
        text,
        stack: Vec::new(),
        anchors: BTreeMap::new(),
        budget: ALIAS_BUDGET + 4 * text.len(),
        nodes: 0,
        root: None,
    };
    let mut documents = Vec::new();
    let mut number = 0;
    let mut before = LastToken::default();
    for step in Parser::new_from_str(text) {
        let step = match step {
            Ok((event, span)) => {
                if let Event::DocumentStart { .. } = event {
                    number += 1;
                    loader.report.document = number;
                }
                let end = matches!(event, Event::DocumentEnd { .. });
                if let Some(last) = span.byte_range() {
                    before = LastToken { last, is_text: matches!(event, Event::Scalar { .. }) };
                }
                let result = loader.event(event, &span);
                if end && let Some(node) = loader.root.take().filter(|n| !n.is_null()) {
                    documents.push(Loaded { number, node });
                }
                result
            }
            Err(error) => Err(syntax::explain(&error, text, &before)),
        };
        if let Err(SyntaxError { position, message, hint }) = step {
            loader.report.document = number.max(1);
            loader.report.error(position, "", message, hint);
            break;
        }
    }
    documents
}

/// A list or mapping that is being read.
struct Frame {
    start: Position,
    anchor: usize,
    anomaly: Option<Anomaly>,
    inner: Inner,
}

enum Inner {
    List(Vec<Node>),
    Map(Mapping),
}

#[derive(Default)]
struct Mapping {
    /// Whether the mapping uses flow style (braces).
    flow: bool,
    entries: Vec<Entry>,
    seen: BTreeMap<String, Position>,
    key: Option<Key>,
    merged: Vec<Node>,
}

struct Key {
    text: String,
    position: Position,
    plain: bool,
    /// The number of anchors that the document had before the value of this key.
    earlier_anchors: usize,
}

struct Loader<'a> {
    report: &'a mut Reporter,
    text: &'a str,
    stack: Vec<Frame>,
    anchors: BTreeMap<usize, Node>,
    budget: usize,
    /// The number of keys and values so far.
    nodes: usize,
    root: Option<Node>,
}

impl Loader<'_> {
    fn event(&mut self, event: Event<'_>, span: &Span) -> Result<(), SyntaxError> {
        let start = position(span.start);
        match event {
            Event::DocumentStart { .. } => {
                self.anchors.clear();
                self.stack.clear();
                self.root = None;
            }
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let node = self.scalar(text.into_owned(), style, tag.as_deref(), anchor, span);
                return self.complete(node, anchor);
            }
            Event::SequenceStart { anchor_id: anchor, tag, .. } => {
                self.open(start, anchor, tag.as_deref(), Inner::List(Vec::new()))?;
            }
            Event::MappingStart { style, anchor_id: anchor, tag, .. } => {
                let flow = style == StructureStyle::Flow;
                let map = Mapping { flow, ..Mapping::default() };
                self.open(start, anchor, tag.as_deref(), Inner::Map(map))?;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                if let Some(Frame { start, anchor, anomaly, inner }) = self.stack.pop() {
                    let content = match inner {
                        Inner::List(items) => Content::List(items),
                        Inner::Map(map) => Content::Map(self.merge(map)),
                    };
                    return self.complete(Node { position: start, content, anomaly }, anchor);
                }
            }
            Event::Alias { anchor_id: id, .. } => {
                let node = self.alias(id, start)?;
                return self.complete(node, 0);
            }
            _ => {}
        }
        Ok(())
    }

    fn scalar(
        &self,
        text: String,
        style: ScalarStyle,
        tag: Option<&Tag>,
        anchor: usize,
        span: &Span,
    ) -> Node {
        let raw = span.slice(self.text).unwrap_or_default();
        let is_plain = matches!(style, ScalarStyle::Plain { .. });
        let plain = is_plain && !tag.is_some_and(|tag| tag.is_yaml_core_schema_tag("str"));
        let anomaly = match tag.and_then(|tag| Anomaly::from_tag(tag, is_plain)) {
            None if anchor != 0 && is_plain && raw.is_empty() => Some(Anomaly::Anchor),
            None => Anomaly::from_scalar(&text, style, raw),
            tag => tag,
        };
        let position = match anomaly {
            Some(Anomaly::Tag { .. }) => position(span.tag_start.unwrap_or(span.start)),
            _ => position(span.start),
        };
        Node { position, content: Content::Scalar { text, plain }, anomaly }
    }

    fn open(
        &mut self,
        start: Position,
        anchor: usize,
        tag: Option<&Tag>,
        inner: Inner,
    ) -> Result<(), SyntaxError> {
        if self.stack.len() >= MAX_DEPTH {
            return Err(too_deep(start));
        }
        // A mapping or list where a key is expected.
        if let Some(Frame { inner: Inner::Map(map), start: outer, .. }) = self.stack.last()
            && map.key.is_none()
        {
            let is_template = map.flow
                && matches!(inner, Inner::Map(Mapping { flow: true, .. }))
                && (outer.line, outer.column + 1) == (start.line, start.column);
            let hint = if is_template { syntax::TEMPLATE_HINT } else { "" };
            let position = if is_template { *outer } else { start };
            return Err(SyntaxError {
                hint: hint.to_owned(),
                ..syntax_error(position, KEY_NOT_STRING)
            });
        }
        let anomaly = tag.and_then(|tag| Anomaly::from_tag(tag, false));
        self.stack.push(Frame { start, anchor, anomaly, inner });
        Ok(())
    }

    fn alias(&mut self, id: usize, start: Position) -> Result<Node, SyntaxError> {
        let itself = || syntax_error(start, "an alias refers to itself");
        let node = self.anchors.get(&id).ok_or_else(itself)?;
        if self.stack.len() + node.height() > MAX_DEPTH {
            return Err(too_deep(start));
        }
        let node = Node { position: start, ..node.clone() };
        self.charge_budget(&node)?;
        Ok(node)
    }

    fn charge_budget(&mut self, node: &Node) -> Result<(), SyntaxError> {
        let too_much =
            || syntax_error(node.position, "anchors and aliases expand beyond the size limit");
        self.budget = self.budget.checked_sub(node.weight()).ok_or_else(too_much)?;
        Ok(())
    }

    /// Counts a node that is about to be attached to its parent.
    fn count(&mut self, node: &Node) -> Result<(), SyntaxError> {
        self.nodes += 1;
        let siblings = self.stack.last().map_or(0, |frame| match &frame.inner {
            Inner::List(items) => items.len(),
            Inner::Map(map) => map.entries.len(),
        });

        let message = if siblings >= MAX_ENTRIES {
            format!("a list or mapping has more than {MAX_ENTRIES} entries")
        } else if self.nodes > MAX_NODES {
            format!("the documents have more than {MAX_NODES} keys and values")
        } else {
            return Ok(());
        };
        let hint = "apply less at a time".to_owned();
        Err(SyntaxError { position: node.position, message, hint })
    }

    /// Attaches a completed node to its parent.
    fn complete(&mut self, node: Node, anchor: usize) -> Result<(), SyntaxError> {
        self.count(&node)?;
        if anchor != 0 {
            self.charge_budget(&node)?;
            self.anchors.insert(anchor, node.clone());
        }
        match self.stack.last_mut().map(|frame| &mut frame.inner) {
            None => self.root = Some(node),
            Some(Inner::List(items)) => items.push(node),
            Some(Inner::Map(map)) => match map.key.take() {
                None => map.key = Some(Key::new(node, self.anchors.len())?),
                Some(key) if key.is_merge() => match node.content {
                    Content::List(items) => map.merged.extend(items),
                    _ => map.merged.push(node),
                },
                Some(key) => {
                    if let Some((message, hint)) = key.problem(map.flow, &node) {
                        self.report.error(key.position, "", message, hint.to_owned());
                        return Ok(());
                    }
                    match map.seen.get(&key.text) {
                        Some(first) => {
                            let message = format!(
                                "duplicate key `{}`, first defined on line {}",
                                key.text, first.line
                            );
                            self.report.error(key.position, "", message, String::new());
                        }
                        None => {
                            map.seen.insert(key.text.clone(), key.position);
                            let has_anchor = self.anchors.len() > key.earlier_anchors;
                            let Key { text, position, .. } = key;
                            map.entries.push(Entry {
                                key: text,
                                position,
                                value: node,
                                has_anchor,
                            });
                        }
                    }
                }
            },
        }
        Ok(())
    }

    /// Adds the entries of merge keys that the mapping does not have itself.
    fn merge(&mut self, map: Mapping) -> Vec<Entry> {
        let mut entries = map.entries;
        let mut seen: BTreeSet<String> = map.seen.into_keys().collect();
        for node in map.merged {
            let Content::Map(more) = node.content else {
                let message = "a merge key needs a mapping or a list of mappings".to_owned();
                self.report.error(node.position, "<<", message, String::new());
                continue;
            };
            entries.extend(more.into_iter().filter(|e| seen.insert(e.key.clone())));
        }
        entries
    }
}

impl Key {
    fn new(node: Node, earlier_anchors: usize) -> Result<Self, SyntaxError> {
        match node.content {
            Content::Scalar { .. } if matches!(node.anomaly, Some(Anomaly::Tag { .. })) => {
                let hint = "quote strings that begin with `!`".to_owned();
                Err(SyntaxError {
                    hint,
                    ..syntax_error(node.position, "a mapping key cannot have a tag")
                })
            }
            Content::Scalar { text, plain } => {
                Ok(Self { text, position: node.position, plain, earlier_anchors })
            }
            _ => Err(syntax_error(node.position, KEY_NOT_STRING)),
        }
    }

    fn is_merge(&self) -> bool {
        self.plain && self.text == "<<"
    }

    /// Returns a message and hint if the key is malformed. The key itself is not shown because it
    /// may contain the value.
    fn problem(&self, flow: bool, value: &Node) -> Option<(String, &'static str)> {
        if !self.plain {
            return None;
        }
        let first = self.text.chars().next().and_then(invisible_char_name);
        if let Some(char_name) = first {
            let message = format!("a {char_name} precedes this key");
            return Some((message, "indent with ordinary spaces"));
        }
        if let Some(char_name) = self.text.chars().next_back().and_then(invisible_char_name) {
            return Some((format!("a {char_name} is between this key and its `:`"), "remove it"));
        }
        // `{a:1}` has one key and no value.
        let is_omitted = value.is_null() && value.anomaly.is_none();
        if flow && is_omitted && syntax::missing_colon(&self.text).is_some() {
            return Some(("a space is missing after `:`".to_owned(), "write `{KEY: VALUE}`"));
        }
        None
    }
}

const KEY_NOT_STRING: &str = "a mapping key must be a string";

fn syntax_error(position: Position, message: &str) -> SyntaxError {
    SyntaxError { position, message: message.to_owned(), hint: String::new() }
}

fn too_deep(position: Position) -> SyntaxError {
    syntax_error(position, &format!("nested deeper than {MAX_DEPTH} levels"))
}

fn position(marker: Marker) -> Position {
    Position { line: marker.line(), column: marker.col() + 1 }
}
