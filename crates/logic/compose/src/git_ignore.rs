//! The rules of `.gitignore` files, in a form that travels with a mounted directory.
//!
//! A rule is `/PATTERN` or `!/PATTERN`, and covers everything below what it matches.

use std::collections::BTreeSet;

use glob::Pattern;

/// The most rules of a directory, and the longest one.
pub(crate) const MAX_RULES: usize = 1000;
const MAX_RULE_BYTES: usize = 256;
const ANY_DEPTH: &str = "**";

/// Returns the rules of a file in the directory `base`, which is empty or ends with a slash.
pub(crate) fn rules(text: &str, base: &str) -> Vec<String> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim_end);
    let rule = |line: &str| {
        let (sign, pattern) = split_sign(line.trim_end_matches('/'));
        let depth = if pattern.contains('/') { "" } else { "**/" };
        format!("{sign}/{}{depth}{}", Pattern::escape(base), pattern.trim_start_matches('/'))
    };
    let is_rule = |it: &&str| (1..MAX_RULE_BYTES).contains(&it.len()) && !it.starts_with('#');
    lines.filter(is_rule).take(MAX_RULES).map(rule).collect()
}

/// Rewrites rules for a subdirectory, and drops those that cannot match in it.
pub(crate) fn descend(rules: &[String], name: &str) -> Vec<String> {
    let rest = |rule: &String| {
        let (sign, parts) = parse(rule);
        let text =
            |at: usize| parts[at..].iter().map(Pattern::as_str).collect::<Vec<_>>().join("/");
        // Including a directory again does not include the files that other rules exclude.
        positions(&parts, name)
            .into_iter()
            .map(|at| format!("{sign}/{}", text(at)))
            .filter(|it| it != "!/")
            .collect::<Vec<_>>()
    };
    rules.iter().flat_map(rest).take(MAX_RULES).collect()
}

/// Returns a test of whether the rules ignore a path.
pub(crate) fn matcher(rules: &[String]) -> impl Fn(&str) -> bool {
    let rules = rules.iter().filter(|it| it.len() <= MAX_RULE_BYTES).take(MAX_RULES);
    let rules: Vec<_> = rules.map(|it| parse(it)).collect();
    move |path| {
        let last = rules.iter().rfind(|(_, parts)| positions(parts, path).contains(&parts.len()));
        last.is_some_and(|(sign, _)| sign.is_empty())
    }
}

fn split_sign(rule: &str) -> (&str, &str) {
    rule.split_at(usize::from(rule.starts_with('!')))
}

fn parse(rule: &str) -> (&str, Vec<Pattern>) {
    let (sign, pattern) = split_sign(rule);
    let parts = pattern.split('/').filter(|it| !it.is_empty());
    (sign, parts.map(|it| Pattern::new(it).unwrap_or_default()).collect())
}

/// Returns how many of a rule's parts the path can have used up.
fn positions(parts: &[Pattern], path: &str) -> BTreeSet<usize> {
    path.split('/').fold([0].into(), |before, name| {
        let mut after = BTreeSet::new();
        for mut at in before {
            while parts.get(at).is_some_and(|it| it.as_str() == ANY_DEPTH) && after.insert(at) {
                at += 1;
            }
            after.extend(parts.get(at).map_or(Some(at), |it| it.matches(name).then_some(at + 1)));
        }
        after
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_of_a_parent_apply_in_a_directory() {
        for (text, expected) in [
            ("data/", "a.db up/b README"),
            ("/data/*\r\n!data/README", "a.db up/b"),
            ("# README\n*.db\n/README", "a.db"),
            ("up\nother/a.db", "up/b"),
            ("**/up/**", "up/b"),
            ("*.db\n!data/", "a.db"),
        ] {
            let rules = descend(&rules(text, ""), "data");
            let is_ignored = matcher(&rules);
            let found: Vec<_> =
                ["a.db", "up/b", "README"].into_iter().filter(|it| is_ignored(it)).collect();
            assert_eq!(found.join(" "), expected, "{text}");
        }
    }
}
