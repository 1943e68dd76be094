//! Checks the manual: the README's figures, the length of the guides, and links to headings.

use std::{fs, path::Path};

use super::{files, shown};

/// The page on which every measured figure stands.
const BENCHMARKS: &str = "docs/dev/benchmarks.md";

/// A longer guide (a page directly in `docs`) buries its steps under reference material.
const GUIDE_LINES: usize = 160;

/// The generated pages among the guides.
const GENERATED: [&str; 2] = ["cli.md", "smr-toml.md"];

pub(super) fn problems(root: &Path) -> Vec<String> {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let mut problems = stale_figures(&read(&root.join("README.md")), &read(&root.join(BENCHMARKS)));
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
            if section(&read(&target), anchor).is_none() {
                problems.push(format!("{name}: link to `{page}#{anchor}`, which is no heading"));
            }
        }
    }
    problems
}

/// Reports each figure in the README's "Performance" table that is not in the section of the
/// benchmarks to which its row links.
fn stale_figures(readme: &str, benchmarks: &str) -> Vec<String> {
    let table = section(readme, "performance").unwrap_or_default();
    let rows: Vec<&str> = table.into_iter().filter(|line| line.starts_with('|')).skip(2).collect();
    if rows.is_empty() {
        return vec!["README.md: no table under the heading `Performance`".to_owned()];
    }
    let mut problems = Vec::new();
    for row in rows {
        let link = row.split_once(&format!("]({BENCHMARKS}#")).and_then(|it| it.1.split_once(')'));
        let Some((anchor, results)) = link else {
            problems.push(format!("README.md: `{row}` links to no section of {BENCHMARKS}"));
            continue;
        };
        let source = section(benchmarks, anchor).unwrap_or_default().join("\n");
        let measured = figures(&source);
        for (number, unit) in figures(results).into_iter().filter(|it| !measured.contains(it)) {
            problems.push(format!("README.md: `{number} {unit}` is not in {BENCHMARKS}#{anchor}"));
        }
    }
    problems
}

/// Returns every number with the word that follows it.
fn figures(text: &str) -> Vec<(&str, &str)> {
    let words = text.split_whitespace().map(|word| word.trim_matches(['*', '(', ')', ',', '.']));
    let pairs = words.clone().zip(words.skip(1));
    pairs.filter(|(number, _)| number.starts_with(|it: char| it.is_ascii_digit())).collect()
}

/// Returns the page and the anchor of each link to a heading in this repository.
fn links_to_headings(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let links = text.split("](").skip(1).filter_map(|after| after.split(')').next());
    links.filter(|link| !link.contains("://")).filter_map(|link| link.split_once('#'))
}

/// Returns the lines between the heading with this anchor and the next heading.
fn section<'a>(text: &'a str, anchor: &str) -> Option<Vec<&'a str>> {
    let mut lines = text.split("```").step_by(2).flat_map(str::lines);
    lines.find(|line| line.starts_with('#') && anchor_of(line) == anchor)?;
    Some(lines.take_while(|line| !line.starts_with('#')).collect())
}

/// Converts a heading to its anchor, as GitHub does.
fn anchor_of(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.chars().filter(|it| it.is_alphanumeric() || matches!(it, '-' | '_')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEASURED: &str = "## deploy\n| `smr` | **8.95 s** |\n\n## idle\n35 MiB, 9.5 s\n";

    fn stale(row: &str) -> Vec<String> {
        stale_figures(&format!("## Performance\n\n| a | b |\n| - | - |\n{row}\n"), MEASURED)
    }

    #[test]
    fn a_figure_must_be_in_the_section_that_its_row_links_to() {
        let row = |figure| format!("| [start 50 replicas]({BENCHMARKS}#deploy) | {figure} |");
        assert!(stale(&row("8.95 s")).is_empty());
        for figure in ["9.5 s", "8.95 ms", "95 s"] {
            let expected = format!("README.md: `{figure}` is not in {BENCHMARKS}#deploy");
            assert_eq!(stale(&row(figure)), [expected]);
        }
        assert!(stale("| start | 8.95 s |")[0].contains("links to no section"));
        assert!(stale("")[0].contains("no table"));
    }

    #[test]
    fn a_heading_is_found_by_its_anchor_but_not_in_a_code_block() {
        let text = "## The hook's `sandbox`\na\n```sh\n# comment\n```\n";
        assert!(section(text, "the-hooks-sandbox").is_some());
        assert_eq!(section(text, "comment"), None);
        let links = "[a](b.md#c) [d](#e) [f](g.md) [h](https://example.org/#i)";
        assert_eq!(links_to_headings(links).collect::<Vec<_>>(), [("b.md", "c"), ("", "e")]);
    }
}
