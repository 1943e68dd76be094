//! Snapshots of every error and warning for invalid input, stored in `bad_input.txt`.
//! `SMR_REGENERATE=1` updates them.

use smr_model::{SourceName, parse};

const CASES: &str = include_str!("../bad_input.txt");

/// Returns all issues for `text`. Asserts that documents with errors yield no definition and that
/// no secret is shown.
fn issues(text: &str) -> String {
    let parsed = parse(text, &SourceName::new("f.yaml"));
    let issues: Vec<String> =
        parsed.issues.iter().map(|i| format!("{}: {i}", i.severity)).collect();
    let documents: Vec<usize> = parsed.documents.iter().map(|d| d.number).collect();
    assert!(parsed.errors().all(|i| !documents.contains(&i.document)), "\n{text}");
    assert!(!issues.concat().contains("hunter2"), "a secret is shown: {issues:?}");
    issues.join("\n")
}

#[test]
fn every_error_gives_its_pinned_message() {
    let mut cases = CASES.trim_end_matches('\n').split("\n========");
    let mut pinned = cases.next().expect("an introduction").to_owned();
    let mut count = 0;
    for case in cases {
        count += 1;
        let (section, case) = case.split_once('\n').expect("a section and a case");
        let (text, _) = case.split_once("\n>>>>>>>>\n").expect("a text and its issues");
        pinned.push_str(&format!("\n========{section}\n{text}\n>>>>>>>>\n{}", issues(text)));
    }
    pinned.push('\n');
    assert!(count >= 150, "only {count} cases");
    if std::env::var_os("SMR_REGENERATE").is_some() {
        std::fs::write("tests/bad_input.txt", &pinned).unwrap();
        return;
    }
    for (pinned, output) in CASES.split("\n========").zip(pinned.split("\n========")) {
        assert_eq!(output.trim_end(), pinned.trim_end());
    }
}
