//! Counts the places that spell out a fact which has one declaration. A count may fall but not
//! rise; lower its ceiling when it falls.

use std::path::{Path, PathBuf};

use super::{circles::circles, layers, product, shown};

/// A pattern that few files may contain.
struct Pattern {
    what: &'static str,
    /// Any of these, in code without whitespace, comments and literals.
    words: &'static [&'static str],
    /// The maximum number of files.
    ceiling: usize,
    /// The mistake that another such file invites, and what to do instead.
    advice: &'static str,
}

const PATTERNS: &[Pattern] = &[
    Pattern {
        what: "files that build or parse key text",
        words: &[
            "RangeQuery::",
            "KeyRange::",
            "Op::put",
            "Op::Put",
            "Op::delete",
            "Op::Delete",
            "kv.key",
        ],
        ceiling: 14,
        advice: "a prefix built by hand can match the rows of another object; use a table of `smr_keyspace`",
    },
    Pattern {
        what: "files that decode a stored value by hand",
        words: &["from_slice(&kv.value)"],
        ceiling: 1,
        advice: "an unreadable row is easily taken for an absent one; use a table of `smr_keyspace`",
    },
    Pattern {
        what: "files that check the result of a transaction themselves",
        words: &[".succeeded"],
        ceiling: 12,
        advice: "a conflict that is not retried loses the write; use `Control::update`, which retries",
    },
    Pattern {
        what: "files that read a node's version",
        words: &[
            ".rolls_restarts",
            ".encrypts_variables",
            ".lists_volumes",
            ".definitions<",
            ".definitions>",
        ],
        ceiling: 2,
        advice: "separate checks disagree about what an older node ignores; ask `Support` about a `Feature`",
    },
    Pattern {
        what: "files that name the option `capDrop`",
        words: &["cap_drop"],
        ceiling: 3,
        advice: "an option that is copied by hand gets lost in one way of deploying; use the table of options",
    },
    Pattern {
        what: "files that build a trust store",
        words: &["TLS_SERVER_ROOT_CERTS"],
        ceiling: 1,
        advice: "a second one trusts other CAs than the first; use `smr_https`",
    },
];

/// Crates that implement, mirror or test the untyped store, and are not counted.
const UNTYPED: &[&str] = &["state", "store", "etcd", "projection", "workers", "sim"];

const METHODS_IN_CLIENTS: usize = 0;
const LARGE_CIRCLES: usize = 6;

/// The number of modules from which a circle of imports is large.
const LARGE: usize = 4;

/// Reports every count that is above its ceiling, with its places.
pub(super) fn problems(root: &Path) -> Vec<String> {
    let (mut files, mut methods, mut large_circles) = (Vec::new(), Vec::new(), Vec::new());
    for folder in layers::crates(root) {
        let code = product::code(&folder.join("src"));
        if !folder.ends_with("sim") {
            let found = large_circles_of(&folder.join("src"), &code);
            large_circles.extend(found.iter().map(|it| format!("{} ({it})", shown(root, &folder))));
        }
        for (path, code) in code {
            let (name, dense) = (shown(root, &path), code.split_whitespace().collect::<String>());
            if folder.ends_with("client") || folder.ends_with("dashboard") {
                methods.extend(dense.matches("(Method::").map(|_| name.clone()));
            }
            if !UNTYPED.iter().any(|it| folder.ends_with(it)) {
                files.push((name, dense));
            }
        }
    }
    let mut problems = Vec::new();
    for Pattern { what, words, ceiling, advice } in PATTERNS {
        let found = files.iter().filter(|(_, code)| words.iter().any(|it| code.contains(it)));
        let places: Vec<String> = found.map(|(name, _)| name.clone()).collect();
        problems.extend(excess(what, &places, *ceiling, advice));
    }
    problems.extend(excess(
        "HTTP methods in clients",
        &methods,
        METHODS_IN_CLIENTS,
        "a route that is spelled twice drifts from the server's; name a row of `smr_wire::endpoints`",
    ));
    problems.extend(excess(
        "large circles of imports",
        &large_circles,
        LARGE_CIRCLES,
        "no module of a circle can be changed or tested alone; move the shared type to a file of its own",
    ));
    problems
}

fn excess(what: &str, places: &[String], ceiling: usize, advice: &str) -> Option<String> {
    let count = places.len();
    (count > ceiling)
        .then(|| format!("{count} {what}, at most {ceiling}; {advice}: {}", places.join(", ")))
}

fn large_circles_of(source: &Path, code: &[(PathBuf, String)]) -> Vec<String> {
    let mut files = Vec::new();
    for (path, code) in code {
        let below = path.strip_prefix(source).ok().and_then(Path::to_str).unwrap_or_default();
        files.push((below.split(['/', '.']).next().unwrap_or_default(), code.as_str()));
    }
    circles(&files).iter().filter(|it| it.len() >= LARGE).map(|it| it.join(" ")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_above_its_ceiling_is_reported_with_its_places() {
        let places = ["a.rs".to_owned(), "b.rs".to_owned()];
        assert_eq!(excess("files", &places, 2, "use a table"), None);
        let problem = excess("files", &places, 1, "use a table");
        assert_eq!(problem.as_deref(), Some("2 files, at most 1; use a table: a.rs, b.rs"));
    }
}
