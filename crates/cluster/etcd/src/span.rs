//! etcd's byte key ranges, and their conversion to the keyspace's UTF-8 key ranges.

use smr_state::KeyRange;

/// Keys from `start` (included) to `end` (excluded; `None` is the end of all keys).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) start: Vec<u8>,
    pub(crate) end: Option<Vec<u8>>,
    /// Whether the request named one key.
    pub(crate) single: bool,
}

impl Span {
    /// Interprets `key` and `range_end` as etcd does.
    pub(crate) fn new(key: &[u8], range_end: &[u8]) -> Self {
        let (end, single) = match range_end {
            [] => {
                let mut end = key.to_vec();
                end.push(0);
                (Some(end), true)
            }
            [0] => (None, false),
            end => (Some(end.to_vec()), false),
        };
        Self { start: key.to_vec(), end, single }
    }

    /// Returns whether the span cannot contain any key.
    pub(crate) fn is_empty(&self) -> bool {
        self.end.as_ref().is_some_and(|end| *end <= self.start)
    }

    /// Returns the intersection with `[start, end)` as a UTF-8 range.
    pub(crate) fn clip(&self, start: &str, end: &str) -> Option<KeyRange> {
        if self.single {
            let key = std::str::from_utf8(&self.start).ok()?;
            return (key >= start && key < end).then(|| KeyRange::key(key));
        }
        let from = self.start.as_slice().max(start.as_bytes());
        let to = self.end.as_deref().map_or(end.as_bytes(), |own| own.min(end.as_bytes()));
        text_range(from, to)
    }

    /// Returns whether the span is entirely within `[start, end)`.
    pub(crate) fn within(&self, start: &str, end: &str) -> bool {
        self.start.as_slice() >= start.as_bytes()
            && self.end.as_deref().is_some_and(|own| own <= end.as_bytes())
    }
}

/// Returns the range of UTF-8 keys between two byte bounds, or `None` if it is empty.
pub(crate) fn text_range(from: &[u8], to: &[u8]) -> Option<KeyRange> {
    if from >= to {
        return None;
    }
    let start = ceil(from)?;
    let Some(end) = ceil(to) else { return Some(KeyRange::From(start)) };
    if start >= end {
        return None;
    }
    // Watches of prefixes are cheaper than watches of ranges.
    Some(match next_prefix(&start) {
        Some(next) if next == end.as_bytes() => KeyRange::Prefix(start),
        _ => KeyRange::Range { start, end },
    })
}

/// Returns the exclusive end of `prefix`, if its last byte can be incremented.
fn next_prefix(prefix: &str) -> Option<Vec<u8>> {
    let mut next = prefix.as_bytes().to_vec();
    let last = next.last_mut()?;
    *last = last.checked_add(1)?;
    Some(next)
}

/// Returns the smallest UTF-8 string that is not less than `bytes` in byte order, or `None` if
/// there is none.
pub(crate) fn ceil(bytes: &[u8]) -> Option<String> {
    let valid = match std::str::from_utf8(bytes) {
        Ok(text) => return Some(text.to_owned()),
        Err(error) => error.valid_up_to(),
    };
    let (head, rest) = bytes.split_at(valid);
    let mut text = String::from_utf8_lossy(head).into_owned();
    if let Some(next) = first_char_from(rest) {
        text.push(next);
        return Some(text);
    }
    // No character sorts that high, so increment the previous one.
    loop {
        let last = text.pop()?;
        let next = match last {
            '\u{d7ff}' => Some('\u{e000}'),
            last => char::from_u32(u32::from(last) + 1),
        };
        if let Some(next) = next {
            text.push(next);
            return Some(text);
        }
    }
}

/// Returns the first character whose encoding is not less than `bytes`, which do not start with a
/// valid character.
fn first_char_from(bytes: &[u8]) -> Option<char> {
    // UTF-8 preserves the order of characters, so binary search works.
    let at = |index: u32| char::from_u32(if index < 0xd800 { index } else { index + 0x800 });
    let count = 0x11_0000 - 0x800;
    let (mut low, mut high) = (0, count);
    while low < high {
        let middle = u32::midpoint(low, high);
        let reached = at(middle).is_some_and(|found| {
            let mut buffer = [0; 4];
            found.encode_utf8(&mut buffer).as_bytes() >= bytes
        });
        if reached { high = middle } else { low = middle + 1 }
    }
    if low < count { at(low) } else { None }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ceil_keeps_the_order(
            bytes in prop_oneof![
                proptest::collection::vec(any::<u8>(), 0..6),
                proptest::collection::vec(prop::sample::select(vec![0x61, 0x7f, 0x80, 0xbf, 0xc3, 0xed, 0xef, 0xf4, 0xff]), 0..6),
            ],
            texts in proptest::collection::vec("[a\u{7f}\u{80}\u{ff}\u{d7ff}\u{e000}\u{ffff}\u{10ffff}]{0,4}", 0..8),
        ) {
            let bound = ceil(&bytes);
            for text in texts {
                let inside = text.as_bytes() >= bytes.as_slice();
                prop_assert_eq!(inside, bound.as_ref().is_some_and(|bound| text >= *bound));
            }
        }
    }

    #[test]
    fn spans_are_read_as_etcd_reads_them() {
        assert!(Span::new(b"b", b"a").is_empty() && Span::new(b"b", b"b").is_empty());
        assert_eq!(Span::new(b"a", b"\0").end, None);
        let one = Span::new(b"/n/a", b"");
        assert_eq!(one.clip("/n/", "/n0"), Some(KeyRange::key("/n/a")));
        assert_eq!(one.clip("/x/", "/x0"), None);
        let all = Span::new(b"\0", b"\0");
        assert_eq!(all.clip("/n/", "/n0"), Some(KeyRange::prefix("/n/")));
        assert!(!all.within("/n/", "/n0"));
        assert!(Span::new(b"/n/a", b"/n/b").within("/n/", "/n0"));
    }
}
