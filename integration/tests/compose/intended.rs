//! The intended differences from Compose. Each row of the manual's list has an example that must
//! differ.

use smr_integration::compose::Version::{self, Newer, Older};

use super::{compare_text, require};

const BOTH: &[Version] = &Version::ALL;

/// The manual's row, the versions that differ, the service fields, and a fragment of the expected
/// difference.
const DIFFERENCES: &[(&str, &[Version], &str, &str)] = &[
    ("numbers", BOTH, "environment: {A: 1.10}", r#""1.1", not "1.10""#),
    ("numbers", BOTH, "cpu_shares: 010", "8, not 10"),
    ("types", BOTH, "user: 1000", "Compose refuses"),
    ("continued lines", BOTH, r#"command: "a \\\n b""#, r#"not ["a","b"]"#),
    ("parentheses", BOTH, "command: a (b)", "Compose refuses"),
    ("tagged null", BOTH, "command: !override null", r#"["null"], not absent"#),
    ("empty network mode", BOTH, "network_mode: ''", "networks: absent"),
    ("extensions", BOTH, "\n  x-base: {image: a}", "x-base"),
    ("keys of networks", BOTH, "networks: [a b]\nnetworks: {a b: }", "smr refuses"),
    ("host ports", BOTH, "ports: ['80:81', '80:82']", "smr refuses"),
    (
        "quoted modes",
        &[Newer],
        "configs: [{source: a, mode: '440'}]\nconfigs: {a: {file: a}}",
        r#""0440""#,
    ),
    (
        "redefined variables",
        &[Newer],
        "env_file: [a, b]\n=== a\nA=1\n=== b\nA=2\nB=$A",
        r#""2", not "1""#,
    ),
    (
        "newer Compose",
        &[Older],
        "environment: {A: b}\n    env_file: a\n=== a\nB=$A",
        r#""", not "b""#,
    ),
];

#[test]
fn each_example_differs_from_the_versions_that_it_names() {
    for version in Version::ALL {
        let Some(program) = require(version) else { return };
        for (row, versions, rest, difference) in DIFFERENCES {
            if versions.contains(&version) {
                let text = format!("services:\n  web:\n    image: web\n    {rest}\n");
                let found = compare_text(&program, &text).concat();
                assert!(found.contains(difference), "{row}, {version:?}: {found}");
            }
        }
    }
}

#[test]
fn the_manual_lists_the_same_differences() {
    let manual = std::fs::read_to_string("../docs/reference/compose.md").unwrap();
    let section = manual.split("\n## ").find(|it| it.starts_with("Intended differences")).unwrap();
    let rows = section.lines().filter_map(|line| line.strip_prefix("| **")?.split("**").next());
    let mut examples: Vec<&str> = DIFFERENCES.iter().map(|(row, ..)| *row).collect();
    examples.dedup();
    assert_eq!(rows.collect::<Vec<_>>(), examples);
}
