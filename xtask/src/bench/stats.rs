//! Statistics and table output for benchmarks.

use std::{fmt, time::Duration};

const NOT_MET: &str = ", **not met**";

/// Returns the nearest-rank percentile. `share` is between 0 and 1.
pub(super) fn percentile(samples: &[Duration], share: f64) -> Duration {
    let mut sorted = samples.to_vec();
    sorted.sort_unstable();
    let rank = (sorted.len() as f64 * share).ceil() as usize;
    sorted.get(rank.clamp(1, sorted.len().max(1)) - 1).copied().unwrap_or_default()
}

pub(super) fn median(samples: &[Duration]) -> Duration {
    percentile(samples, 0.5)
}

/// The results of several rounds. It prints as `median (lowest to highest)`, with the given precision.
#[derive(Debug, Clone, Copy)]
pub(super) struct Spread {
    pub(super) median: f64,
    lowest: f64,
    highest: f64,
}

impl Spread {
    /// Takes at least one result.
    pub(super) fn of(results: impl IntoIterator<Item = f64>) -> Self {
        let mut sorted: Vec<_> = results.into_iter().collect();
        sorted.sort_by(f64::total_cmp);
        Self {
            median: sorted[sorted.len() / 2],
            lowest: sorted[0],
            highest: sorted[sorted.len() - 1],
        }
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self { median, lowest, highest }, digits) = (self, f.precision().unwrap_or(2));
        write!(f, "{median:.digits$} ({lowest:.digits$} to {highest:.digits$})")
    }
}

/// Returns `ours / peer`, which is infinite if `peer` is zero.
pub(super) fn ratio(ours: Duration, peer: Duration) -> f64 {
    ours.as_secs_f64() / peer.as_secs_f64()
}

/// Formats milliseconds with one decimal.
pub(super) fn ms(duration: Duration) -> String {
    format!("{:.1} ms", duration.as_secs_f64() * 1e3)
}

/// Formats seconds with two decimals.
pub(super) fn s(duration: Duration) -> String {
    format!("{:.2} s", duration.as_secs_f64())
}

/// Formats a value with its limit, and marks it if it is above that.
pub(super) fn verdict(value: f64, limit: f64) -> String {
    format!("{value:.2} (at most {limit}{})", if value <= limit { "" } else { NOT_MET })
}

/// Like [`verdict`], for a value that must reach `minimum`.
pub(super) fn verdict_at_least(value: f64, minimum: f64) -> String {
    format!("{value:.2} (at least {minimum}{})", if value >= minimum { "" } else { NOT_MET })
}

/// Prints single figures as a table.
pub(super) fn results<const N: usize>(rows: [(&str, String); N]) {
    table(&["", "Result"], &rows.map(|(name, figure)| vec![name.to_owned(), figure]));
}

/// Prints rows as a Markdown table, for `docs/dev/benchmarks.md`.
pub(super) fn table(header: &[&str], rows: &[Vec<String>]) {
    let line = |cells: &[String]| println!("| {} |", cells.join(" | "));
    println!();
    line(&header.iter().map(|cell| (*cell).to_owned()).collect::<Vec<_>>());
    line(&header.iter().map(|_| "---".to_owned()).collect::<Vec<_>>());
    for row in rows {
        line(row);
    }
    println!();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_samples() {
        let samples: Vec<Duration> = (1..=100).map(Duration::from_millis).collect();
        assert_eq!(percentile(&samples, 0.99), Duration::from_millis(99));
        assert_eq!(median(&samples), Duration::from_millis(50));
        assert_eq!(median(&[Duration::from_secs(3)]), Duration::from_secs(3));
    }

    #[test]
    fn a_spread_shows_its_median_and_range() {
        assert_eq!(format!("{:.1}", Spread::of([9.0, 1.0, 2.0])), "2.0 (1.0 to 9.0)");
    }

    #[test]
    fn a_missed_target_is_highlighted() {
        assert_eq!(verdict(1.2, 1.1), "1.20 (at most 1.1, **not met**)");
        assert_eq!(verdict_at_least(0.8, 0.9), "0.80 (at least 0.9, **not met**)");
    }
}
