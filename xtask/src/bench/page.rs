//! Reads and replaces the tables of a Markdown page, section by section.

use std::ops::Range;

use anyhow::{Context as _, Result, ensure};

/// The page with all results.
pub(super) const PATH: &str = "docs/dev/benchmarks.md";
/// Its section about the binary and the machine.
pub(super) const RUN: &str = "This run";

fn is_row(line: &str) -> bool {
    line.starts_with('|')
}

/// Returns the position of the text between a heading and the next one.
fn section(page: &str, name: &str) -> Result<Range<usize>> {
    let heading = format!("\n## {name}\n");
    let start =
        page.find(&heading).with_context(|| format!("no heading `## {name}`"))? + heading.len();
    Ok(start..page[start..].find("\n## ").map_or(page.len(), |it| start + it))
}

/// Returns the page with the tables of `printed` in place of those in a section, or at its end.
pub(super) fn with_tables(page: &str, name: &str, printed: &str) -> Result<String> {
    let mut tables = String::new();
    let rows: Vec<&str> = printed.lines().filter(|it| is_row(it)).collect();
    ensure!(!rows.is_empty(), "`{name}` printed no table");
    for (index, row) in rows.iter().enumerate() {
        let is_header = rows.get(index + 1).is_some_and(|next| next.starts_with("| ---"));
        tables.extend([if is_header { "\n" } else { "" }, row, "\n"]);
    }
    let range = section(page, name)?;
    let mut blocks: Vec<&str> = page[range.clone()].trim().split("\n\n").collect();
    let first = blocks.iter().position(|it| is_row(it)).unwrap_or(blocks.len());
    blocks.retain(|it| !is_row(it));
    blocks.insert(first, tables.trim());
    Ok(format!("{}\n{}\n{}", &page[..range.start], blocks.join("\n\n"), &page[range.end..]))
}

/// Returns the cells of each row in a section.
pub(super) fn rows<'a>(page: &'a str, name: &str) -> Result<Vec<Vec<&'a str>>> {
    let rows = page[section(page, name)?].lines().filter_map(|it| it.strip_prefix("| "));
    Ok(rows.map(|row| row.split('|').map(str::trim).collect()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{bench::NAMES, paths};

    #[test]
    fn only_the_tables_of_one_section_are_replaced() {
        let page =
            "# A\n\n## a\n\nHow.\n\n| old |\n| --- |\n\nWhy.\n\n| older |\n\n## ab\n\n| kept |\n";
        let printed =
            "==> starting\n| x | y |\n| --- | --- |\nload\n| one | 2 s |\n| z |\n| --- |\n";
        let new = with_tables(page, "a", printed).unwrap();
        let tables = "| x | y |\n| --- | --- |\n| one | 2 s |\n\n| z |\n| --- |";
        assert_eq!(new, format!("# A\n\n## a\n\nHow.\n\n{tables}\n\nWhy.\n\n## ab\n\n| kept |\n"));
        assert_eq!(with_tables(&new, "a", printed).unwrap(), new);
        assert_eq!(rows(&new, "a").unwrap()[2][1], "2 s");
        assert!(with_tables(page, "a", "nothing").is_err() && rows(&new, "b").is_err());
    }

    #[test]
    fn every_benchmark_has_a_section() {
        let page = std::fs::read_to_string(paths::root().join(PATH)).unwrap();
        for name in NAMES.iter().chain([&RUN]) {
            section(&page, name).unwrap();
        }
    }
}
