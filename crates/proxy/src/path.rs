//! Matches request paths against the prefixes of routes.
//!
//! Servers disagree about what a path means: many decode `%2F`, merge slashes, resolve `..`, drop
//! `;parameters` or ignore case. If the proxy sent `//admin` to the route for `/`, such a server
//! would serve `/admin` without that route's password. Normalizing the path would break
//! applications that need it unchanged. So a route is chosen by the literal path, and a request is
//! refused if a lenient reading of its path could belong to another route.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};

/// The characters that clients encode in paths, besides those outside ASCII.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'#').add(b'?');

/// The path prefix of a route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Prefix {
    /// As clients send it: empty, or with a leading and without a trailing slash.
    literal: String,
    lenient: Vec<u8>,
}

impl Prefix {
    pub(crate) fn new(path: &str) -> Self {
        let segments = path.split('/').filter(|segment| !segment.is_empty());
        let mut literal = String::new();
        for segment in segments {
            literal.push('/');
            literal.extend(utf8_percent_encode(segment, ENCODED));
        }
        Self { lenient: read_leniently(literal.as_bytes()), literal }
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.literal
    }

    fn matches(&self, path: &str) -> bool {
        self.literal.is_empty()
            || path.strip_prefix(&self.literal).is_some_and(|rest| is_boundary(rest.as_bytes()))
    }

    fn matches_leniently(&self, reading: &[u8]) -> bool {
        reading.split_at_checked(self.lenient.len()).is_some_and(|(start, rest)| {
            start.eq_ignore_ascii_case(&self.lenient) && is_boundary(rest)
        })
    }

    /// Removes the prefix from a path and query that it matches.
    pub(crate) fn strip<'a>(&self, path_and_query: &'a str) -> Cow<'a, str> {
        let rest = path_and_query.strip_prefix(&self.literal).unwrap_or(path_and_query);
        if rest.starts_with('/') { rest.into() } else { format!("/{rest}").into() }
    }
}

/// The error for a path that servers could attribute to different routes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AmbiguousPath;

/// Returns the index of the longest prefix that matches `path`.
pub(crate) fn select<'a>(
    prefixes: impl Iterator<Item = &'a Prefix> + Clone,
    path: &str,
) -> Result<Option<usize>, AmbiguousPath> {
    let matching = prefixes.clone().enumerate().filter(|(_, prefix)| prefix.matches(path));
    let selected = matching.max_by_key(|(_, prefix)| prefix.literal.len());
    if prefixes.clone().all(|prefix| prefix.literal.is_empty()) {
        return Ok(selected.map(|(index, _)| index));
    }
    let selected_length = selected.map_or(0, |(_, prefix)| prefix.lenient.len());
    let is_ambiguous = |reading: &[u8]| {
        reading.split(|byte| *byte == b'/').any(|segment| matches!(segment, b"." | b".."))
            || prefixes.clone().any(|prefix| {
                prefix.lenient.len() > selected_length && prefix.matches_leniently(reading)
            })
    };
    let is_ambiguous = if path.contains(['%', ';', '\\']) || path.contains("//") {
        // Servers drop parameters either before or after decoding.
        let segments: Vec<_> = path.as_bytes().split(|byte| *byte == b'/').map(name).collect();
        is_ambiguous(&read_leniently(path.as_bytes()))
            || is_ambiguous(&read_leniently(&segments.join(&b'/')))
    } else {
        is_ambiguous(path.as_bytes())
    };
    if is_ambiguous { Err(AmbiguousPath) } else { Ok(selected.map(|(index, _)| index)) }
}

/// Decodes a path, treats backslashes as slashes, and drops parameters and empty segments.
fn read_leniently(path: &[u8]) -> Vec<u8> {
    let decoded: Cow<'_, [u8]> = percent_decode(path).into();
    let segments = decoded.split(|byte| matches!(byte, b'/' | b'\\')).map(name);
    let mut reading = Vec::with_capacity(decoded.len());
    for segment in segments.filter(|segment| !segment.is_empty()) {
        reading.push(b'/');
        reading.extend_from_slice(segment);
    }
    reading
}

/// Returns a segment without its parameters, and without what follows a NUL.
fn name(segment: &[u8]) -> &[u8] {
    segment.split(|byte| matches!(byte, b';' | 0)).next().unwrap_or(segment)
}

fn is_boundary(rest: &[u8]) -> bool {
    matches!(rest.first(), None | Some(b'/'))
}
