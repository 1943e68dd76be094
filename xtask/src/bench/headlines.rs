//! The README's figures, which are taken from the page of the benchmarks.

use std::{fmt::Write as _, fs};

use anyhow::{Context as _, Result};

use super::page;
use crate::paths;

/// The least favourable of the figures that a section has for one thing.
struct Headline {
    label: &'static str,
    section: &'static str,
    /// The starts of the rows, and the columns.
    cells: (&'static [&'static str], &'static [usize]),
    is_rate: bool,
}

const HEADLINES: [Headline; 8] = [
    Headline {
        label: "time to start replicas, to Docker Swarm",
        section: "services",
        cells: (&["`"], &[3]),
        is_rate: false,
    },
    Headline {
        label: "time to ship a changed line on the containerd store, to Docker Swarm",
        section: "ship",
        cells: (&["smr: "], &[3]),
        is_rate: false,
    },
    Headline {
        label: "time to recover from a lost node, to Docker Swarm",
        section: "failover",
        cells: (&["worker cut", "leader cut"], &[3]),
        is_rate: false,
    },
    Headline {
        label: "seconds that a shop's visitor waits in a release or a reboot",
        section: "survive",
        cells: (&["`apply`", "`reboot`", "`standby`"], &[3]),
        is_rate: false,
    },
    Headline {
        label: "the same, when the database's server loses power",
        section: "survive",
        cells: (&["`power-cut`"], &[3]),
        is_rate: false,
    },
    Headline {
        label: "CPU per HTTPS request, to HAProxy or nginx",
        section: "http",
        cells: (&["CPU, to HAProxy"], &[1, 2, 3, 4]),
        is_rate: false,
    },
    Headline {
        label: "CPU per HTTPS request, to Traefik or Caddy",
        section: "http",
        cells: (&["CPU, to Traefik"], &[1, 2, 3, 4]),
        is_rate: false,
    },
    Headline {
        label: "throughput of the overlay, to wireguard-go",
        section: "overlay",
        cells: (&["1 stream, Gbit/s", "4 streams, Gbit/s"], &[3]),
        is_rate: true,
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
    let mut table =
        "| Benchmark | Seconds, or smr ÷ baseline: median and range | Better is |\n| --- | --- | --- |\n"
            .to_owned();
    for Headline { label, section, cells: (starts, columns), is_rate } in HEADLINES {
        let rows = page::rows(results, section)?;
        let rows = rows.iter().filter(|row| starts.iter().any(|it| row[0].starts_with(it)));
        let ratios =
            rows.flat_map(|row| columns.iter().filter_map(|it| row.get(*it)?.split(';').next()));
        let (sign, better) = if is_rate { (-1.0, "higher") } else { (1.0, "lower") };
        let costs =
            ratios.filter_map(|it| Some((sign * it.split(' ').next()?.parse::<f64>().ok()?, it)));
        let worst = costs
            .max_by(|a, b| a.0.total_cmp(&b.0))
            .with_context(|| format!("no ratio for `{label}`"))?;
        writeln!(table, "| [{label}]({}#{section}) | {} | {better} |", page::PATH, worst.1)?;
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
