//! Text edits that preserve line numbers.

use std::ops::Range;

use zeroize::Zeroizing;

/// A replacement for a span of the text.
pub(crate) struct Change {
    span: Range<usize>,
    text: Zeroizing<String>,
    /// Whether the `-` before the span is also replaced.
    with_dash: bool,
}

impl Change {
    /// Replaces a value.
    pub(crate) fn replace(span: Range<usize>, text: Zeroizing<String>) -> Self {
        Self { span, text, with_dash: false }
    }

    /// Removes an entry. In flow style, the following comma is removed too, up to the `next` entry.
    /// In block style the entry becomes a comment, because blank lines would become part of a
    /// preceding block scalar.
    pub(crate) fn remove(span: Range<usize>, next: Option<usize>, flow: bool) -> Self {
        let end = next.filter(|_| flow).unwrap_or(span.end);
        let text = if flow { "" } else { "#" };
        Self::replace(span.start..end, text.to_owned().into())
    }

    /// Removes a list item.
    pub(crate) fn remove_item(span: Range<usize>, next: Option<usize>, flow: bool) -> Self {
        Self { with_dash: !flow, ..Self::remove(span, next, flow) }
    }
}

/// Applies the changes, which must be in text order.
pub(crate) fn apply(text: &str, changes: &[Change]) -> Zeroizing<String> {
    // Allocate the maximum size up front: reallocating would leave plaintext copies in memory.
    let added: usize = changes.iter().map(|change| change.text.len()).sum();
    let mut changed = Zeroizing::new(String::with_capacity(text.len() + added));
    let mut done = 0;
    for change in changes {
        let before = &text[done..change.span.start];
        let dash = before.rfind('-').filter(|_| change.with_dash);
        changed.push_str(&before[..dash.unwrap_or(before.len())]);
        changed.push_str(&change.text);
        if let Some((lines, rest)) = text[change.span.clone()].rsplit_once('\n') {
            changed.extend(lines.chars().filter(|c| matches!(c, '\n' | '\r')));
            changed.push('\n');
            // Keep the indentation of the following content.
            if rest.trim_matches(' ').is_empty() {
                changed.push_str(rest);
            }
        }
        done = change.span.end;
    }
    changed.push_str(&text[done..]);
    changed
}
