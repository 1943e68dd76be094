//! The README's figures and chart, which are taken from the page of the benchmarks.

use std::{fmt::Write as _, fs};

use anyhow::{Context as _, Result};

use super::page;
use crate::paths;

const CHART: &str = "docs/images/benchmarks.svg";

/// A figure of `smr` beside that of a peer, in the same unit.
struct Headline {
    label: &'static str,
    section: &'static str,
    /// The start of a row, and a column.
    ours: (&'static str, usize),
    theirs: (&'static str, usize),
    peer: &'static str,
}

const HEADLINES: [Headline; 7] = [
    Headline {
        label: "move the replicas of a failed worker",
        section: "failover",
        ours: ("worker cut", 2),
        theirs: ("worker cut", 1),
        peer: "Docker Swarm",
    },
    Headline {
        label: "accept writes after the leader fails",
        section: "failover",
        ours: ("leader cut, writes", 2),
        theirs: ("leader cut, writes", 1),
        peer: "Docker Swarm",
    },
    Headline {
        label: "start 50 replicas",
        section: "deploy",
        ours: ("smrctl apply", 1),
        theirs: ("Docker API", 1),
        peer: "Docker alone",
    },
    Headline {
        label: "CPU per replicated write, 64 clients",
        section: "raft",
        ours: ("64 ", 8),
        theirs: ("64 ", 7),
        peer: "etcd",
    },
    Headline {
        label: "CPU per small HTTPS request",
        section: "http",
        ours: ("HTTPS, HTTP/2 ", 1),
        theirs: ("HTTPS, HTTP/2 ", 2),
        peer: "HAProxy",
    },
    Headline {
        label: "CPU per HTTPS download of 1 MB",
        section: "http",
        ours: ("HTTPS, HTTP/2, 1 MB", 1),
        theirs: ("HTTPS, HTTP/2, 1 MB", 2),
        peer: "HAProxy",
    },
    Headline {
        label: "CPU per Gbit through the overlay",
        section: "overlay",
        ours: ("CPU time per Gbit", 2),
        theirs: ("CPU time per Gbit", 3),
        peer: "wireguard-go",
    },
];

/// Writes the README's table and the chart.
pub(super) fn write(results: &str) -> Result<()> {
    let (readme, (table, chart)) = (paths::root().join("README.md"), render(results)?);
    fs::write(&readme, page::with_tables(&fs::read_to_string(&readme)?, "Performance", &table)?)?;
    Ok(fs::write(paths::root().join(CHART), chart)?)
}

fn render(results: &str) -> Result<(String, String)> {
    let mut table = "| Measurement | smr | Comparison |\n| --- | --- | --- |\n".to_owned();
    let height = 40 + 48 * HEADLINES.len();
    let mut chart = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 800 {height}' font-family='sans-serif' font-size='14'>\n\
         <rect width='800' height='{height}' fill='#fff'/>\n\
         <text x='290' y='22' fill='#555'>Shorter is better. Each pair has its own scale.</text>\n"
    );
    for (index, Headline { label, section, ours, theirs, peer }) in HEADLINES.iter().enumerate() {
        let [ours, theirs] =
            [ours, theirs].map(|(row, column)| page::cell(results, section, row, *column));
        let (ours, theirs, top) = (ours?, theirs?, 38 + 48 * index);
        writeln!(table, "| [{label}]({}#{section}) | {ours} | {theirs} with {peer} |", page::PATH)?;
        writeln!(chart, "<text x='280' y='{}' text-anchor='end'>{label}</text>", top + 23)?;
        let longer = number(ours)?.max(number(theirs)?);
        for (y, name, figure, colour) in
            [(top, "smr", ours, "#0b6bcb"), (top + 19, peer, theirs, "#9aa3ad")]
        {
            let width = (number(figure)? / longer * 330.0).round();
            writeln!(chart, "<rect x='290' y='{y}' width='{width}' height='17' fill='{colour}'/>")?;
            writeln!(chart, "<text x='{}' y='{}'>{name}: {figure}</text>", 296.0 + width, y + 14)?;
        }
    }
    Ok((table, chart + "</svg>\n"))
}

fn number(figure: &str) -> Result<f64> {
    let number = figure.split(' ').next().and_then(|it| it.parse().ok());
    number.with_context(|| format!("`{figure}` starts with no number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_readme_and_the_chart_show_the_figures_of_the_page() {
        let read = |file| fs::read_to_string(paths::root().join(file)).unwrap();
        let (table, chart) = render(&read(page::PATH)).unwrap();
        assert!(read("README.md").contains(&table), "the README needs this table:\n{table}");
        assert_eq!(read(CHART), chart);
    }
}
