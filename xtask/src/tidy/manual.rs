//! Checks the manual: the length of the guides, and links to headings.

use std::{fs, path::Path};

use super::{files, shown};

/// A longer guide (a page directly in `docs`) buries its steps under reference material.
const GUIDE_LINES: usize = 160;

/// The generated pages among the guides.
const GENERATED: [&str; 2] = ["cli.md", "smr-toml.md"];

pub(super) fn problems(root: &Path) -> Vec<String> {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let mut problems = Vec::new();
    let docs = root.join("docs");
    let mut pages = files(&docs, "md");
    pages.extend(files(&root.join("examples"), "md"));
    pages.extend(["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md"].map(|it| root.join(it)));
    for path in pages.iter().filter(|path| !GENERATED.iter().any(|it| path.ends_with(it))) {
        let (name, text) = (shown(root, path), read(path));
        let lines = text.lines().count();
        if path.parent() == Some(&docs) && lines > GUIDE_LINES {
            problems.push(format!(
                "{name}: {lines} lines, at most {GUIDE_LINES}; move details to docs/reference"
            ));
        }
        for (page, anchor) in links_to_headings(&text) {
            let target = if page.is_empty() { path.clone() } else { path.with_file_name(page) };
            if !has_heading(&read(&target), anchor) {
                problems.push(format!("{name}: link to `{page}#{anchor}`, which is no heading"));
            }
        }
    }
    problems
}

/// Returns the page and the anchor of each link to a heading in this repository.
fn links_to_headings(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let links = text.split("](").skip(1).filter_map(|after| after.split(')').next());
    links.filter(|link| !link.contains("://")).filter_map(|link| link.split_once('#'))
}

fn has_heading(text: &str, anchor: &str) -> bool {
    let mut lines = text.split("```").step_by(2).flat_map(str::lines);
    lines.any(|line| line.starts_with('#') && anchor_of(line) == anchor)
}

/// Converts a heading to its anchor, as GitHub does.
fn anchor_of(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.chars().filter(|it| it.is_alphanumeric() || matches!(it, '-' | '_')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heading_is_found_by_its_anchor_but_not_in_a_code_block() {
        let text = "## The hook's `sandbox`\na\n```sh\n# comment\n```\n";
        assert!(has_heading(text, "the-hooks-sandbox"));
        assert!(!has_heading(text, "comment"));
        let links = "[a](b.md#c) [d](#e) [f](g.md) [h](https://example.org/#i)";
        assert_eq!(links_to_headings(links).collect::<Vec<_>>(), [("b.md", "c"), ("", "e")]);
    }
}
