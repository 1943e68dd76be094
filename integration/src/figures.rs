//! The results of benchmarks: medians with their ranges, targets and tables.

use std::{fmt, time::Duration};

/// The results of several rounds. It prints as `median (lowest to highest)`, with the given precision.
#[derive(Debug, Clone, Copy)]
pub struct Summary {
    /// The middle result.
    pub median: f64,
    lowest: f64,
    /// The largest result.
    pub highest: f64,
}

impl Summary {
    /// Takes at least one result.
    pub fn from_results(results: impl IntoIterator<Item = f64>) -> Self {
        let mut sorted: Vec<_> = results.into_iter().collect();
        sorted.sort_by(f64::total_cmp);
        Self {
            median: sorted[sorted.len() / 2],
            lowest: sorted[0],
            highest: sorted[sorted.len() - 1],
        }
    }

    /// Summarizes times, in seconds.
    pub fn from_times(times: &[Duration]) -> Self {
        Self::from_results(times.iter().map(Duration::as_secs_f64))
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self { median, lowest, highest }, digits) = (self, f.precision().unwrap_or(2));
        write!(f, "{median:.digits$} ({lowest:.digits$} to {highest:.digits$})")
    }
}

/// What a result should be.
#[derive(Debug, Clone, Copy)]
pub enum Target {
    /// It is only reported.
    None,
    /// An upper limit.
    AtMost(f64),
    /// A lower limit.
    AtLeast(f64),
}

impl Target {
    /// Returns the words that follow a result.
    pub fn verdict(self, result: f64) -> String {
        let (relation, limit, is_met) = match self {
            Self::None => return String::new(),
            Self::AtMost(limit) => ("≤", limit, result <= limit),
            Self::AtLeast(limit) => ("≥", limit, result >= limit),
        };
        format!("; {relation} {limit} {}", if is_met { "met" } else { "**not met**" })
    }
}

/// Returns a row with the results of `smr`, those of a peer, and their ratio. The machine's speed
/// drifts, so each round has its own ratio.
pub fn comparison(
    name: &str,
    [ours, theirs]: [impl IntoIterator<Item = f64>; 2],
    target: Target,
) -> Vec<String> {
    let rounds: Vec<_> = ours.into_iter().zip(theirs).map(|(a, b)| [a, b, a / b]).collect();
    let [ours, theirs, ratio] =
        [0, 1, 2].map(|column| Summary::from_results(rounds.iter().map(|it| it[column])));
    let digits = if ours.median < 100.0 { 2 } else { 0 };
    vec![
        name.to_owned(),
        format!("{ours:.digits$}"),
        format!("{theirs:.digits$}"),
        format!("{ratio}{}", target.verdict(ratio.median)),
    ]
}

/// Prints rows as a Markdown table, for `docs/dev/benchmarks.md`.
#[expect(clippy::print_stdout, reason = "the table is a benchmark's output")]
pub fn table(header: &[&str], rows: &[Vec<String>]) {
    println!("\n| {} |\n|{}", header.join(" | "), " --- |".repeat(header.len()));
    for row in rows {
        println!("| {} |", row.join(" | "));
    }
    println!();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_applies_to_the_median_of_the_ratios_of_each_round() {
        let row = |target| comparison("a", [[9.0, 1.0, 2.0], [3.0, 4.0, 1.0]], target);
        let figures = ["a", "2.00 (1.00 to 9.00)", "3.00 (1.00 to 4.00)", "2.00 (0.25 to 3.00)"];
        assert_eq!(row(Target::None), figures);
        assert!(row(Target::AtMost(1.0))[3].ends_with("; ≤ 1 **not met**"));
        assert!(row(Target::AtLeast(2.0))[3].ends_with("; ≥ 2 met"));
    }
}
