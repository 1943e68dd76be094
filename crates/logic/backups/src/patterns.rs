//! restic's patterns: what they match, and how those of a user are confined to one mount.

use glob::{MatchOptions, Pattern};

pub(crate) fn components(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|name| !name.is_empty() && *name != ".")
}

/// Returns a pattern that matches only this path.
pub(crate) fn escape(path: &str) -> String {
    let mut pattern = String::new();
    for character in path.chars() {
        if "*?[\\".contains(character) {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern
}

/// Translates a pattern for the container into one for the helper, which has the mount at `root`.
/// restic would match a relative pattern against the helper's own directories too, so `data` would
/// exclude everything. Returns `None` if it matches nothing in this mount.
pub(crate) fn anchor(pattern: &str, mount_point: &str, root: &str) -> Option<String> {
    let (negation, pattern) = pattern.strip_prefix('!').map_or(("", pattern), |rest| ("!", rest));
    let names: Vec<&str> = components(pattern).collect();
    let below_root = if pattern.starts_with('/') {
        // Earlier releases also took the path that a snapshot shows.
        let in_snapshot = pattern.strip_prefix(root).filter(|rest| rest.starts_with('/'));
        below_mount(&names, mount_point).or_else(|| Some(components(in_snapshot?).collect()))?
    } else if names.is_empty() {
        return None;
    } else {
        [&["**"], &names[..]].concat()
    };
    Some(below_root.iter().fold(format!("{negation}{root}"), |path, name| format!("{path}/{name}")))
}

/// Returns what remains of an absolute pattern below a mount point. Nothing remains if it matches the
/// whole mount.
fn below_mount<'a>(mut names: &[&'a str], mount_point: &str) -> Option<Vec<&'a str>> {
    for directory in components(mount_point) {
        let Some((&name, rest)) = names.split_first().filter(|(name, _)| **name != "**") else {
            break;
        };
        if name != directory && !compile(name)?.matches(directory) {
            return None;
        }
        names = rest;
    }
    Some(names.to_vec())
}

/// Converts the syntax of Go's `filepath.Match`, which restic extends by `**`.
fn compile(pattern: &str) -> Option<Pattern> {
    let convert = |name: &str| {
        if name == "**" {
            return name.to_owned();
        }
        let mut converted = String::new();
        let mut characters = name.chars();
        while let Some(character) = characters.next() {
            match character {
                '\\' => {
                    converted.extend(characters.next().map(|it| Pattern::escape(&it.to_string())))
                }
                '^' if converted.ends_with('[') => converted.push('!'),
                '*' if converted.ends_with('*') => {}
                _ => converted.push(character),
            }
        }
        converted
    };
    Pattern::new(&pattern.split('/').map(convert).collect::<Vec<_>>().join("/")).ok()
}

/// Decides like `restic backup --exclude` about a path whose parent is not excluded.
#[derive(Debug)]
pub(crate) struct Matcher(Vec<(Pattern, bool)>);

impl Matcher {
    pub(crate) fn new(patterns: &[String]) -> Self {
        let compile = |pattern: &String| {
            let excludes = !pattern.starts_with('!');
            let pattern = pattern.strip_prefix('!').unwrap_or(pattern);
            let start = if pattern.starts_with('/') { "" } else { "/**" };
            let whole =
                components(pattern).fold(start.to_owned(), |path, name| format!("{path}/{name}"));
            // `**` also matches no name at all.
            Some((compile(whole.trim_end_matches("/**"))?, excludes))
        };
        Self(patterns.iter().filter_map(compile).collect())
    }

    pub(crate) fn matches(&self, path: &str) -> bool {
        let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
        let last = self.0.iter().rfind(|(pattern, _)| pattern.matches_with(path, options));
        last.is_some_and(|(_, excludes)| *excludes)
    }
}
