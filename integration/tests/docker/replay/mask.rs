//! Replaces what changes from run to run: ids, times, addresses and the widths of columns.

use std::sync::LazyLock;

use regex::Regex;

/// Patterns and their replacements, applied in this order. Addresses that a case chooses are in the
/// ranges for documentation, such as 192.0.2.0/24, and stay visible.
const RULES: &[(&str, &str)] = &[
    (r"\r\n", "\n"),
    (r"/tmp/smr-lab/[^/\s]+", "<lab>"),
    (r"\b([0-9a-f]{64,68}|[0-9a-f]{12}|[0-9a-z]{25})\b", "<id>"),
    // The short ids of Swarm look like words, so only their place tells: a first column, or a log.
    (r"(?m)^[0-9a-z]{12}(  |$)", "<id>$1"),
    (r"\.[0-9a-z]{12}@", ".<id>@"),
    (r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z| ?[+-]\d\d:?\d\d( [A-Z]+)?)?", "<time>"),
    (r"([Ll]ess than a|About an?|\d+) (second|minute|hour)s?", "<duration>"),
    (r"\b10\.77\.0\.\d+\b", "<node>"),
    (r"\b(10|172)(\.\d+){3}\b", "<ip>"),
    (r":(3[2-9]|[4-6]\d)\d{3}\b", ":<port>"),
    (r"\b\d+(\.\d+)?(B|kB|KiB|MB|MiB|GB|GiB)\b", "<size>"),
    (r"(?m) +$", ""),
    (r"  +", "  "),
];

/// Masks `text`. `name` is the unique name of the case's objects.
pub(super) fn mask(text: &str, name: &str) -> String {
    static COMPILED: LazyLock<Vec<Regex>> = LazyLock::new(|| {
        let compile = |(pattern, _): &(&str, &str)| {
            smr_model::pattern::trusted_regex(&pattern.replace(r"\b", r"(?-u:\b)"))
        };
        RULES.iter().map(compile).collect()
    });
    let mut text = text.replace(name, "$N");
    for (pattern, (_, replacement)) in COMPILED.iter().zip(RULES) {
        text = pattern.replace_all(&text, *replacement).into_owned();
    }
    text
}

#[test]
fn only_what_varies_is_masked() {
    let row = "0123456789ab   Up 3 seconds    10.77.0.2:32768->80/tcp 192.0.2.1:8080  case1-a \r\n";
    let masked = "<id>  Up <duration>  <node>:<port>->80/tcp 192.0.2.1:8080  $N-a\n";
    assert_eq!(mask(row, "case1"), masked);
    assert_eq!(mask("2026-01-02T03:04:05.678Z 67108864", "case1"), "<time> 67108864");
}
