//! Snapshot files of the product's error messages.

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::Output,
};

use smr_integration::Client;

/// Collected messages, to be compared with or written to a snapshot file.
pub(crate) struct MessageSnapshot {
    path: PathBuf,
    text: String,
}

impl MessageSnapshot {
    /// Creates a collector for the snapshot file with this name.
    pub(crate) fn new(file: &str) -> Self {
        let path = Path::new("tests/bad_input").join(file);
        Self { path, text: String::new() }
    }

    /// Records the error of a command that must fail. `file` is replaced with `FILE`.
    #[track_caller]
    pub(crate) fn take(
        &mut self,
        client: &Client,
        name: &str,
        line: &str,
        file: &str,
        output: &Output,
    ) {
        let code = output.status.code().unwrap_or(-1);
        let error = String::from_utf8_lossy(&output.stderr);
        // Exit code 124 means that the node kept running until `timeout` killed it.
        assert!(code > 0 && code != 124, "{name}: exit code {code}: {output:?}");
        assert!(!error.contains("bWFya2Vy"), "{name}: tells a secret");
        // Skip the log lines that a starting node prints first.
        let error = &error[error.find("error:").unwrap_or(0)..];
        let error = if file.is_empty() { error.to_owned() } else { error.replace(file, "FILE") };
        let error = error.replace(&*client.dir().to_string_lossy(), "DIR");
        let error = without_chance(&error);
        let _ =
            write!(self.text, "### {name}\n$ {line}\nexit code {code}\n{}\n\n", error.trim_end());
    }

    /// Compares the messages with the snapshot; `SMR_REGENERATE=1` rewrites it.
    #[track_caller]
    pub(crate) fn pinned(&self) {
        let (path, reported) = (&self.path, &self.text);
        if std::env::var_os("SMR_REGENERATE").is_some() {
            fs::write(path, reported).unwrap();
        }
        let expected = fs::read_to_string(path).unwrap_or_default();
        for (got, want) in reported.split("### ").zip(expected.split("### ")) {
            assert_eq!(got, want, "`SMR_REGENERATE=1` pins the new message");
        }
        assert_eq!(
            reported.len(),
            expected.len(),
            "cases were added or removed; `SMR_REGENERATE=1`"
        );
    }
}

/// Normalizes IDs, timestamps and durations, which vary between runs.
fn without_chance(text: &str) -> String {
    let mut out = String::new();
    let mut word = String::new();
    for c in text.chars().chain(std::iter::once('\n')) {
        if c.is_ascii_alphanumeric() || (!word.is_empty() && ":.-".contains(c)) {
            word.push(c);
            continue;
        }
        let bare = word.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        out.push_str(match bare {
            hex if hex.len() >= 10 && hex.bytes().all(|b| b.is_ascii_hexdigit()) => "HEX",
            time if time.len() >= 20 && time.ends_with('Z') && time.starts_with("20") => "TIME",
            other => other,
        });
        out.push_str(&word[bare.len()..]);
        out.push(c);
        word.clear();
    }
    out.truncate(out.len() - 1);
    without_lengths(&out)
}

/// Normalizes token lengths and the start count of a stale copy, which also vary.
fn without_lengths(text: &str) -> String {
    let mut text = text.to_owned();
    for (before, after, instead) in [
        ("token is truncated: found ", " bytes", "N of M"),
        ("the cluster has recorded ", ";", "`N`"),
    ] {
        let Some(start) = text.find(before).map(|at| at + before.len()) else { continue };
        let Some(length) = text[start..].find(after) else { continue };
        text.replace_range(start..start + length, instead);
    }
    text
}

#[test]
fn output_that_varies_between_runs_is_not_pinned() {
    let text = "token `0123456789` expired at 2026-01-31T10:00:00.5Z, at https://10.77.0.1:1443.";
    let pinned = "token `HEX` expired at TIME, at https://10.77.0.1:1443.";
    assert_eq!(without_chance(text), pinned);
    let pinned = "the token is truncated: found N of M bytes!";
    assert_eq!(without_chance("the token is truncated: found 404 of 817 bytes!"), pinned);
    let pinned = "the cluster has recorded `N`; run";
    assert_eq!(without_chance("the cluster has recorded `3`; run"), pinned);
}
