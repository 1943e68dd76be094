//! Durations and sizes with their units.

use std::time::Duration;

use smr_model::{Bytes, GoDuration};

/// Weeks are read but never written, so that `364d` is not formatted differently from `365d`.
const DURATION_UNITS: [(&str, u64); 5] =
    [("d", 24 * 3_600_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// Parses a duration as in definitions. Returns `None` for other input, including parts of a millisecond.
pub(crate) fn parse_duration(text: &str) -> Option<Duration> {
    let GoDuration(duration) = text.parse().ok()?;
    duration.subsec_nanos().is_multiple_of(1_000_000).then_some(duration)
}

/// Formats a duration in the largest unit that needs no fraction: `90d`, `36h`, `1500ms`.
pub(crate) fn format_duration(duration: Duration) -> String {
    let millis = duration.as_millis() as u64;
    if millis == 0 {
        return "0s".to_owned();
    }
    let (unit, factor) = DURATION_UNITS
        .iter()
        .find(|(_, factor)| millis.is_multiple_of(*factor))
        .expect("the smallest unit is 1 ms, which divides every duration");
    format!("{}{unit}", millis / factor)
}

/// Parses a size as in definitions, where `MB` and `M` mean `MiB`. Returns `None` for other input,
/// including a number without a unit.
pub(crate) fn parse_size(text: &str) -> Option<u64> {
    let has_unit = text.ends_with(|c: char| c.is_ascii_alphabetic());
    text.parse::<Bytes>().ok().filter(|_| has_unit).map(|bytes| bytes.0)
}

/// Formats a size in the largest unit that needs no fraction.
pub(crate) fn format_size(bytes: u64) -> String {
    let text = Bytes(bytes).to_string();
    if text.ends_with('B') { text } else { text + "B" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_round_trip() {
        for text in ["0s", "30s", "1500ms", "2m", "36h", "90d", "3650d"] {
            assert_eq!(format_duration(parse_duration(text).unwrap()), text);
        }
        assert_eq!(parse_duration("1h30m"), Some(Duration::from_mins(90)));
        assert_eq!(parse_duration("1.5h"), parse_duration("90m"));
        assert_eq!(parse_duration("2w"), parse_duration("14d"));
        for bad in ["", "30", "s", "30 s", "-1s", "500us", "1y", "99999999999999999w"] {
            assert_eq!(parse_duration(bad), None, "{bad}");
        }
    }

    #[test]
    fn sizes_round_trip() {
        for text in ["0B", "17B", "512MiB", "16MiB", "1GiB", "10000000B"] {
            assert_eq!(format_size(parse_size(text).unwrap()), text);
        }
        for same in ["512MB", "512M", "512m", "512Mi", "512 MiB", "0.5GiB", "524288kB"] {
            assert_eq!(parse_size(same), Some(512 << 20), "{same}");
        }
        for bad in ["", "512", "MiB", "1MBB", "1i", "-1MiB", "99999999999999999TiB"] {
            assert_eq!(parse_size(bad), None, "{bad}");
        }
    }
}
