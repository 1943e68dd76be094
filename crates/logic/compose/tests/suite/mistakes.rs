//! Common errors in Compose files and their messages. `mistakes.txt` has the inputs and the
//! expected messages; `SMR_REGENERATE=1` updates them.

use std::{collections::BTreeMap, fs, path::PathBuf};

use smr_compose::{ConvertOptions, MemoryFiles, Options, convert, load};

const FILE: &str = "tests/mistakes.txt";

/// Returns the diagnostics for a project whose files are separated by `=== NAME` lines.
fn said(text: &str) -> String {
    let mut files: BTreeMap<PathBuf, Vec<u8>> = BTreeMap::new();
    let mut name = PathBuf::from("compose.yaml");
    for line in text.lines() {
        match line.strip_prefix("=== ") {
            Some(next) => {
                name = PathBuf::from(next);
                files.entry(name.clone()).or_default();
            }
            None => {
                let file = files.entry(name.clone()).or_default();
                file.extend(line.replace("<TAB>", "\t").as_bytes());
                file.push(b'\n');
            }
        }
    }
    let memory = MemoryFiles(files);
    let options = Options { directory_name: "shop".to_owned(), ..Options::default() };
    let (project, mut report) = load(&["compose.yaml".into()], &options, &memory);
    if !report.has_errors() {
        convert(&project, ConvertOptions::default(), &memory, &mut report);
    }
    let said = report.issues.iter().map(|issue| format!("{}: {issue}\n", issue.severity));
    said.chain(report.notes.iter().map(|note| format!("note: {note}\n"))).collect()
}

#[test]
fn every_error_has_its_message() {
    let pinned = fs::read_to_string(FILE).unwrap();
    let mut now = String::new();
    for case in pinned.split("\n## ").skip(1) {
        let (title, rest) = case.split_once('\n').unwrap();
        let text = rest.split("\n--> ").next().unwrap();
        let said = said(text.trim_end());
        assert!(!said.is_empty(), "nothing is said about `{title}`");
        let lines: Vec<String> = said.lines().map(|line| format!("\n--> {line}")).collect();
        let lines = lines.concat();
        now.push_str(&format!("\n## {title}\n{}{lines}\n", text.trim_end()));
    }
    let head = pinned.split("\n## ").next().unwrap();
    let now = format!("{head}{now}");
    if std::env::var_os("SMR_REGENERATE").is_some() {
        fs::write(FILE, now).unwrap();
    } else {
        assert!(
            pinned == now,
            "messages are others now; look at `git diff` after SMR_REGENERATE=1"
        );
    }
}
