//! Checks that source files are not too long and start with a module comment, and that tests do not
//! sleep.

use std::{fs, path::Path};

use super::{rust_files, scrub, shown};

/// A longer file has taken on a second job, which nobody finds by its name. Aim for 80 to 300.
const LINES: usize = 700;

/// Sleep calls, which hide races in tests that should wait for an event.
const SLEEPS: &[&str] = &["thread::sleep", "time::sleep", "park_timeout"];

/// Test files that sleep on purpose, with the reason.
const PAUSES: &[(&str, &str)] = &[
    ("crates/frontends/server/tests/suite/cluster.rs", "the moment at which a certificate ends"),
    ("crates/drivers/store/tests/suite/cluster/support.rs", "the delay of a simulated network"),
    ("integration/tests/writes.rs", "a client that was refused tries again a little later"),
];

pub(super) fn problems(root: &Path) -> Vec<String> {
    ["crates", "xtask", "integration"]
        .iter()
        .flat_map(|folder| rust_files(&root.join(folder)))
        .flat_map(|path| {
            let name = shown(root, &path);
            let source = fs::read_to_string(&path).unwrap_or_default();
            file_problems(&name, &source)
        })
        .collect()
}

fn file_problems(name: &str, source: &str) -> Vec<String> {
    let mut problems = Vec::new();

    // Paragraphs and comments make a file easier to read, so they must cost nothing.
    let is_code = |line: &&str| !line.is_empty() && !line.starts_with("//");
    let lines = source.lines().map(str::trim).filter(is_code).count();
    if lines > LINES {
        problems
            .push(format!("{name}: {lines} lines of code, at most {LINES}; split it by operation"));
    }
    if !source.trim_start().starts_with("//!") {
        problems.push(format!("{name}: does not begin with `//!` and what the file is for"));
    }
    // Tests may use `mod.rs`, because cargo would treat `tests/support.rs` as a test target.
    if name.ends_with("/mod.rs") && !name.contains("/tests/") {
        problems.push(format!("{name}: write `foo.rs` beside `foo/`"));
    }
    let in_tests = name.contains("/tests/") || name.ends_with("/tests.rs");
    let in_tests = in_tests && !PAUSES.iter().any(|(meant, _)| *meant == name);
    let code = scrub::code_only(source);
    for sleep in SLEEPS.iter().filter(|sleep| in_tests && code.contains(**sleep)) {
        problems.push(format!("{name}: `{sleep}` in a test; wait for the event instead"));
    }
    for stub in ["todo!(", "unimplemented!(", "dbg!("] {
        if code.contains(stub) {
            problems.push(format!("{name}: `{stub}..)` is left"));
        }
    }
    if code.contains("#[ignore]") {
        problems.push(format!("{name}: an ignored test"));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, source: &str, found: usize) {
        let problems = file_problems(name, source);
        assert_eq!(problems.len(), found, "{problems:?}");
    }

    #[test]
    fn a_file_needs_a_module_comment() {
        check("crates/a/src/b.rs", "//! Says.\n", 0);
        check("crates/a/src/b.rs", "fn f() {}\n", 1);
        check("crates/a/src/b/mod.rs", "//! Says.\n", 1);
        check("crates/a/tests/support/mod.rs", "//! Says.\n", 0);
    }

    #[test]
    fn file_length_is_limited() {
        let file = |lines| format!("//! Says.\n{}", "\n// Why.\ncode();\n".repeat(lines));
        check("crates/a/src/b.rs", &file(LINES), 0);
        check("crates/a/src/b.rs", &file(LINES + 1), 1);
    }

    #[test]
    fn tests_do_not_sleep() {
        check("crates/a/tests/b.rs", "//! x\nfn f() { thread::sleep(d) }", 1);
        check("crates/a/tests/b.rs", "//! x\n// thread::sleep", 0);
        check("crates/a/src/b.rs", "//! x\nfn f() { thread::sleep(d) }", 0);
    }
}
