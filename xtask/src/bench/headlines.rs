//! The README's figures, which are taken from the page of the benchmarks.

use std::{fmt::Write as _, fs};

use anyhow::Result;

use super::page;
use crate::paths;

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
        label: "CPU per small HTTPS request, µs",
        section: "http",
        ours: ("smr ", 3),
        theirs: ("nginx ", 3),
        peer: "nginx",
    },
    Headline {
        label: "CPU per HTTPS download of 1 MB, µs",
        section: "http",
        ours: ("smr ", 5),
        theirs: ("Traefik ", 5),
        peer: "Traefik",
    },
    Headline {
        label: "TCP through the overlay, Gbit/s",
        section: "overlay",
        ours: ("1 stream, Gbit/s", 1),
        theirs: ("1 stream, Gbit/s", 2),
        peer: "wireguard-go",
    },
];

/// Writes the README's table.
pub(super) fn write(results: &str) -> Result<()> {
    let readme = paths::root().join("README.md");
    Ok(fs::write(
        &readme,
        page::with_tables(&fs::read_to_string(&readme)?, "Performance", &render(results)?)?,
    )?)
}

fn render(results: &str) -> Result<String> {
    let mut table = "| Measurement | smr | Comparison |\n| --- | --- | --- |\n".to_owned();
    for Headline { label, section, ours, theirs, peer } in HEADLINES {
        let [ours, theirs] =
            [ours, theirs].map(|(row, column)| page::cell(results, section, row, column));
        writeln!(
            table,
            "| [{label}]({}#{section}) | {} | {peer}: {} |",
            page::PATH,
            ours?,
            theirs?
        )?;
    }
    Ok(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_readme_shows_the_figures_of_the_page() {
        let read = |file| fs::read_to_string(paths::root().join(file)).unwrap();
        let table = render(&read(page::PATH)).unwrap();
        assert!(read("README.md").contains(&table), "the README needs this table:\n{table}");
    }
}
