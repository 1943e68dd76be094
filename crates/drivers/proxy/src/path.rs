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

/// Returns the longest prefix that matches the literal `path`, and its index.
pub(crate) fn longest_match<'a>(
    prefixes: impl Iterator<Item = &'a Prefix>,
    path: &str,
) -> Option<(usize, &'a Prefix)> {
    let matching = prefixes.enumerate().filter(|(_, prefix)| prefix.matches(path));
    matching.max_by_key(|(_, prefix)| prefix.literal.len())
}

/// Returns the index of the longest prefix that matches `path`, however a server reads it.
pub(crate) fn select<'a>(
    prefixes: impl Iterator<Item = &'a Prefix> + Clone,
    path: &str,
) -> Result<Option<usize>, AmbiguousPath> {
    let selected = longest_match(prefixes.clone(), path);
    if prefixes.clone().all(|prefix| prefix.literal.is_empty()) {
        return Ok(selected.map(|(index, _)| index));
    }
    let selected_length = selected.map_or(0, |(_, prefix)| prefix.lenient.len());
    let is_ambiguous = |reading: &[u8]| {
        has_dots(reading)
            || prefixes.clone().any(|prefix| {
                prefix.lenient.len() > selected_length && prefix.matches_leniently(reading)
            })
    };
    let is_ambiguous = if path.contains(['%', ';', '\\']) || path.contains("//") {
        lenient_readings(path).iter().any(|reading| is_ambiguous(reading))
    } else {
        is_ambiguous(path.as_bytes())
    };
    if is_ambiguous { Err(AmbiguousPath) } else { Ok(selected.map(|(index, _)| index)) }
}

/// Returns whether any server could find `.` or `..` in a path.
pub(crate) fn may_traverse(path: &str) -> bool {
    lenient_readings(path).iter().any(|it| has_dots(it))
}

fn has_dots(reading: &[u8]) -> bool {
    reading.split(|byte| *byte == b'/').any(|segment| matches!(segment, b"." | b".."))
}

/// Returns the lenient readings of a path. There are several if it has parameters: where those end
/// depends on whether a server drops them before or after it decodes and replaces backslashes.
fn lenient_readings(path: &str) -> Vec<Vec<u8>> {
    let mut readings = vec![read_leniently(path.as_bytes())];
    if percent_decode(path.as_bytes()).any(|byte| matches!(byte, b';' | 0)) {
        let cut = |path: &[u8]| {
            path.split(|byte| *byte == b'/').map(name).collect::<Vec<_>>().join(&b'/')
        };
        let decode = |path: &[u8]| percent_decode(path).collect::<Vec<_>>();
        for path in [path.as_bytes(), path.replace('\\', "/").as_bytes()] {
            let variants = [cut(path), cut(&decode(path)), cut(&decode(&cut(path)))];
            readings.extend(variants.map(|variant| read_leniently(&variant)));
        }
    }
    readings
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

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select as one_of};

    use super::*;

    fn owner(prefixes: &[&'static str], path: &str) -> Result<Option<&'static str>, AmbiguousPath> {
        let parsed: Vec<_> = prefixes.iter().map(|prefix| Prefix::new(prefix)).collect();
        Ok(select(parsed.iter(), path)?.map(|index| prefixes[index]))
    }

    #[test]
    fn the_longest_prefix_of_whole_segments_wins() {
        let prefixes = ["/api", "", "/api/v2/", "/café"];
        for (path, expected) in [
            ("/", ""),
            ("*", ""),
            ("/apiary", ""),
            ("/api", "/api"),
            ("/api/v22", "/api"),
            ("/api/v2", "/api/v2/"),
            ("/api/a%2Fb//c;d/...", "/api"),
            ("/caf%C3%A9/menu", "/café"),
        ] {
            assert_eq!(owner(&prefixes, path), Ok(Some(expected)), "{path}");
        }
        assert_eq!(owner(&["/api"], "/other"), Ok(None));
    }

    #[test]
    fn other_spellings_of_a_prefix_are_refused() {
        for path in [
            "//admin",
            "/ADMIN",
            "/%61dmin",
            "/admin%2Fusers",
            "/admin;x/users",
            "/admin\\users",
            "/admin%00",
            "/./admin",
            "/x/../admin",
            "/x/%2e%2E/admin",
            "/x/..;/admin",
            "/;x%2Fy/admin",
            "/;x%2Fy\\admin",
            "/%3Bx\\y/admin",
            "/admin/../x",
        ] {
            assert_eq!(owner(&["", "/admin"], path), Err(AmbiguousPath), "{path}");
            assert_eq!(owner(&[""], path), Ok(Some("")), "{path}");
        }
    }

    #[test]
    fn stripping_leaves_an_absolute_path() {
        let stripped =
            ["/api", "/api?a", "/api/", "/api/x?a"].map(|it| Prefix::new("/api").strip(it));
        assert_eq!(stripped, ["/", "/?a", "/", "/x?a"]);
    }

    /// Returns the path as a server with the given habits understands it.
    fn as_server(path: &str, habits: [bool; 7]) -> String {
        let [cuts_early, decodes, backslashes, cuts_late, merges, resolves, folds] = habits;
        let cut = |path: &str| {
            path.split('/').map(|it| it.split(';').next().unwrap()).collect::<Vec<_>>().join("/")
        };
        let mut path = if cuts_early { cut(path) } else { path.to_owned() };
        if decodes {
            path = percent_decode(path.as_bytes()).decode_utf8_lossy().into_owned();
        }
        if backslashes {
            path = path.replace('\\', "/");
        }
        if cuts_late {
            path = cut(&path);
        }
        let mut segments = Vec::new();
        for segment in path.split('/').skip(1) {
            match segment {
                "" if merges => {}
                "." if resolves => {}
                ".." if resolves => drop(segments.pop()),
                _ => segments.push(segment),
            }
        }
        let path = format!("/{}", segments.join("/"));
        if folds { path.to_lowercase() } else { path }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn the_proxy_and_any_server_agree_on_the_owner_of_an_accepted_path(
            segments in vec(
                (
                    one_of(&["/", "/", "/", "%2F", "%5c", "\\"][..]),
                    one_of(&["a", "a", "b", "A", "%61", "c", "", "", ".", "..", "%2e%2E"][..]),
                    one_of(&["", "", "", ";x", "%3Bx"][..]),
                ),
                1..5,
            ),
            habits: [bool; 7],
        ) {
            let prefixes = ["", "/a", "/a/b", "/c/a"];
            let path: String = segments.into_iter().flat_map(<[&str; 3]>::from).collect();
            let path = if path.starts_with('/') { path } else { format!("/{path}") };
            if let Ok(chosen) = owner(&prefixes, &path) {
                let seen = format!("{}/", as_server(&path, habits));
                let expected = prefixes.into_iter().rfind(|it| seen.starts_with(&format!("{it}/")));
                prop_assert_eq!(chosen, expected, "the server sees {}", seen);
            }
        }
    }
}
