//! Finds groups of top-level modules of a crate that import each other.

use std::collections::{BTreeMap, BTreeSet};

/// Returns the groups of modules that reach each other. `files` has the top-level module and the
/// scrubbed code of each file.
pub(super) fn circles<'a>(files: &[(&'a str, &'a str)]) -> BTreeSet<Vec<&'a str>> {
    let mut imports: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for &(module, code) in files {
        imports.entry(module).or_default().extend(imported(code).filter(|it| *it != module));
    }
    let reach = |start: &'a str| {
        let (mut seen, mut next) = (BTreeSet::new(), vec![start]);
        while let Some(module) = next.pop() {
            next.extend(imports.get(module).into_iter().flatten().filter(|it| seen.insert(**it)));
        }
        (start, seen)
    };
    let reached: BTreeMap<_, _> = imports.keys().copied().map(reach).collect();
    let leads_to = |from: &str, to: &str| reached.get(from).is_some_and(|it| it.contains(to));
    let groups = reached.iter().map(|(module, others)| {
        others.iter().copied().filter(|other| leads_to(other, module)).collect::<Vec<_>>()
    });
    groups.filter(|group| !group.is_empty()).collect()
}

/// Returns the first segment of every path that begins with `crate::`.
fn imported(code: &str) -> impl Iterator<Item = &str> {
    let paths = code.match_indices("crate::").map(|(at, word)| &code[at + word.len()..]);
    paths.flat_map(|path| path.strip_prefix('{').map_or_else(|| vec![path], items)).map(|item| {
        item.trim_start()
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .next()
            .unwrap_or_default()
    })
}

/// Returns where each item of a list starts. `list` begins after the opening brace.
fn items(list: &str) -> Vec<&str> {
    let (mut starts, mut depth) = (vec![list], 0_usize);
    for (at, letter) in list.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => starts.push(&list[at + 1..]),
            _ => {}
        }
    }
    starts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_modules_that_reach_each_other_form_a_circle() {
        let files = [
            ("a", "use crate::{d::{c, e}, b::B};"),
            ("b", "fn f() { crate::a::g() }"),
            ("c", "use crate::a::A;"),
            ("d", "use crate::d::D;"),
        ];
        assert_eq!(circles(&files), BTreeSet::from([vec!["a", "b"]]));
    }
}
