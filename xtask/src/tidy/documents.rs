//! Checks that the tests, files and links named in the documents exist.

use std::{fs, path::Path};

use super::{files, shown};

/// A longer ARCHITECTURE.md repeats details of the code, and they go stale there.
const LINES: usize = 250;

/// The page that lists the tests of each invariant.
const GUARDS: &str = "docs/dev/invariants.md";

pub(super) fn problems(root: &Path) -> Vec<String> {
    let mut problems = match fs::read_to_string(root.join("ARCHITECTURE.md")) {
        Ok(text) => architecture(root, &text),
        Err(error) => vec![format!("ARCHITECTURE.md: {error}")],
    };
    let mut documents = files(&root.join("docs"), "md");
    documents.extend(["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md"].map(|it| root.join(it)));
    documents.extend(files(&root.join("examples"), "md"));
    for path in documents {
        let name = shown(root, &path);
        let text = fs::read_to_string(&path).unwrap_or_default();
        let folder = path.parent().unwrap_or(root);
        problems.extend(broken_links(&name, folder, &text));
        problems.extend(lost_sources(&name, root, &text));
    }
    problems
}

/// Checks the document's length, and that [`GUARDS`] names existing tests for each item under
/// "Invariants", as `path/to/file.rs::test`.
fn architecture(root: &Path, text: &str) -> Vec<String> {
    let mut problems = Vec::new();
    let lines = text.lines().count();
    if lines > LINES {
        problems.push(format!("ARCHITECTURE.md: {lines} lines, at most {LINES}"));
    }
    let items = invariants(text);
    if items.is_empty() {
        problems.push("ARCHITECTURE.md: no numbered list under a heading `Invariants`".to_owned());
    }

    let guards = invariants(&fs::read_to_string(root.join(GUARDS)).unwrap_or_default());
    for (number, _) in items {
        let listed = guards.iter().filter(|(listed, _)| *listed == number);
        let references: Vec<_> = listed.flat_map(|(_, item)| references(item)).collect();
        if references.is_empty() {
            problems.push(format!(
                "{GUARDS}: invariant {number} names no test (`crates/x/src/y.rs::test_name`)"
            ));
        }
        for (file, test) in references {
            if file.starts_with("integration/tests/platform/") {
                problems.push(format!(
                    "{GUARDS}: invariant {number} names `{file}`, which CI does not run"
                ));
            }
            let source = fs::read_to_string(root.join(&file)).unwrap_or_default();
            let function = format!("fn {test}(");
            if !source.contains(&function) && !source.contains(&format!("fn {test}<")) {
                problems.push(format!(
                    "{GUARDS}: invariant {number} names `{file}::{test}`, which does not exist"
                ));
            }
        }
    }
    problems
}

/// Returns the names of the tests that guard the invariants.
pub(crate) fn guards(root: &Path) -> std::io::Result<Vec<String>> {
    let items = invariants(&fs::read_to_string(root.join(GUARDS))?);
    Ok(items.iter().flat_map(|(_, item)| references(item)).map(|(_, test)| test).collect())
}

/// Returns the numbered items under the "Invariants" heading, with their continuation lines.
fn invariants(text: &str) -> Vec<(String, String)> {
    let mut items: Vec<(String, String)> = Vec::new();
    let section = text
        .lines()
        .skip_while(|line| !(line.starts_with('#') && line.to_lowercase().contains("invariants")))
        .skip(1)
        .take_while(|line| !line.starts_with('#'));
    for line in section {
        let number = line.split_once(". ").map(|(number, _)| number);
        if let Some(number) = number.filter(|it| !it.is_empty() && it.chars().all(char::is_numeric))
        {
            items.push((number.to_owned(), line.to_owned()));
        } else if let Some((_, item)) = items.last_mut() {
            item.push('\n');
            item.push_str(line);
        }
    }
    items
}

/// Returns every `path.rs::name` in backticks.
fn references(item: &str) -> Vec<(String, String)> {
    item.split('`')
        .filter_map(|part| part.split_once(".rs::"))
        .map(|(file, test)| {
            let name = test.rsplit("::").next().unwrap_or(test);
            (format!("{file}.rs"), name.to_owned())
        })
        .collect()
}

/// Strips code spans and blocks, whose brackets would look like links.
fn prose(text: &str) -> String {
    let without_blocks: String = text.split("```").step_by(2).collect();
    let in_line = |line: &str| line.split('`').step_by(2).collect::<String>();
    without_blocks.lines().map(|line| in_line(line) + "\n").collect()
}

/// Reports root-relative source paths in backticks that do not exist.
fn lost_sources(name: &str, root: &Path, text: &str) -> Vec<String> {
    let is_source = |part: &&str| {
        let is_ours = ["crates/", "integration/", "xtask/"].iter().any(|top| part.starts_with(top));
        is_ours && !part.contains([' ', '{', '*', '\n', ':']) && !part.contains("NAME")
    };
    let parts = text.split('`').skip(1).step_by(2).filter(is_source);
    parts
        .filter(|part| !part.contains("STORY") && !root.join(part).exists())
        .map(|part| format!("{name}: `{part}` does not exist"))
        .collect()
}

/// Reports relative links whose target does not exist.
fn broken_links(name: &str, folder: &Path, text: &str) -> Vec<String> {
    prose(text)
        .split("](")
        .skip(1)
        .filter_map(|after| after.split(')').next())
        .filter(|link| {
            !link.contains("://") && !link.starts_with('#') && !link.starts_with("mailto:")
        })
        .filter_map(|link| link.split(['#', ' ']).next())
        .filter(|link| !link.is_empty() && !folder.join(link).exists())
        .map(|link| format!("{name}: link to `{link}`, which does not exist"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# A\n## Invariants\n\n1. Pure. `xtask/src/x.rs::tests::a`\n2. Safe:\n   \
        `crates/b.rs::c`, `d.rs::e`\n\n## Next\n3. No.";

    #[test]
    fn items_are_read_with_their_continuation() {
        let items = invariants(TEXT);
        assert_eq!(items.len(), 2);
        let found = references(&items[1].1);
        assert_eq!(found, [("crates/b.rs".into(), "c".into()), ("d.rs".into(), "e".into())]);
        assert_eq!(references(&items[0].1), [("xtask/src/x.rs".into(), "a".into())]);
    }

    #[test]
    fn a_broken_link_is_reported() {
        let text = "[a](Cargo.toml#x) [b](nothing.md) [c](https://example.org) [d](#here) \
            `[e](code)`\n```\n[f](block)\n```\n";
        let folder = Path::new(".");
        let found = broken_links("T.md", folder, text);
        assert_eq!(found, ["T.md: link to `nothing.md`, which does not exist"]);
    }
}
