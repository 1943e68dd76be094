//! The known differences from Docker, read from a suite's `differences.txt`.

use std::{fmt::Write as _, fs};

use anyhow::{Context as _, Result, ensure};

use super::case::{Suite, matches};

/// One way in which the cluster differs from an engine.
pub(super) struct Entry {
    section: String,
    /// What differs and why, as the cells of a table row.
    row: String,
    /// Patterns for the differences that a replay reports.
    patterns: Vec<String>,
}

pub(super) fn load(suite: Suite) -> Result<Vec<Entry>> {
    parse(&fs::read_to_string(suite.directory().join("differences.txt"))?)
}

fn parse(text: &str) -> Result<Vec<Entry>> {
    let (mut entries, mut section) = (Vec::<Entry>::new(), "");
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with("# ")) {
        if let Some(title) = line.strip_prefix("## ") {
            section = title;
        } else if let Some(pattern) = line.strip_prefix("  ") {
            let entry = entries.last_mut().with_context(|| format!("`{pattern}` has no reason"))?;
            entry.patterns.push(pattern.to_owned());
        } else {
            ensure!(
                line.split(" | ").count() == 3,
                "`{line}` is not `subject | difference | reason`"
            );
            entries.push(Entry {
                section: section.to_owned(),
                row: line.to_owned(),
                patterns: Vec::new(),
            });
        }
    }
    for Entry { row, patterns, .. } in &entries {
        ensure!(!patterns.is_empty(), "no case shows `{row}`");
    }
    Ok(entries)
}

pub(super) fn is_known(entries: &[Entry], difference: &str) -> bool {
    entries.iter().flat_map(|entry| &entry.patterns).any(|pattern| matches(pattern, difference))
}

/// Returns the patterns that match none of the differences.
pub(super) fn unused<'a>(entries: &'a [Entry], differences: &[String]) -> Vec<&'a str> {
    let patterns = entries.iter().flat_map(|entry| &entry.patterns).map(String::as_str);
    patterns.filter(|pattern| !differences.iter().any(|it| matches(pattern, it))).collect()
}

/// Returns one Markdown table for each section.
pub(super) fn tables(entries: &[Entry]) -> Result<String> {
    let mut text = String::new();
    for entries in entries.chunk_by(|a, b| a.section == b.section) {
        writeln!(text, "\n### {}\n", entries[0].section)?;
        writeln!(text, "| Subject | On the cluster | Reason |\n| --- | --- | --- |")?;
        entries.iter().try_for_each(|entry| writeln!(text, "| {} |", entry.row))?;
    }
    Ok(text)
}

#[test]
fn a_difference_needs_a_line_and_a_line_needs_a_difference() {
    let entries = parse("## Intended\na | b | c\n  one:1 exit *\n  two:1 exit 1\n").unwrap();
    assert!(is_known(&entries, "one:1 exit 125") && !is_known(&entries, "one:2 exit 125"));
    assert_eq!(unused(&entries, &["one:1 exit 125".to_owned()]), ["two:1 exit 1"]);
    assert!(parse("a | b | c\n").is_err() && parse("a | b\n  one:1 exit 1\n").is_err());
}
