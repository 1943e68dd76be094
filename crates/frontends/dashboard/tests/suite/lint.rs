//! Checks the format and the lints of the JavaScript files with `eslint`, if it is installed. Every
//! file is checked unless `eslint.config.js` exempts it.

use std::fs;

use crate::npm_tool;

#[test]
fn javascript_is_formatted_and_passes_the_lints() {
    let Some(mut eslint) = npm_tool("eslint") else { return };
    let output = eslint.args(["--max-warnings", "0", "."]).output().unwrap();
    assert!(
        output.status.success(),
        "{}{}\nto format, run `npx eslint --fix` in crates/frontends/dashboard",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
}

#[test]
fn a_new_file_is_checked_by_default() {
    let Some(mut eslint) = npm_tool("eslint") else { return };
    let source = tempfile::NamedTempFile::new().unwrap();
    fs::write(source.path(), "  export const a = missing?.b;\n").unwrap();
    let output = eslint
        .args(["--stdin", "--stdin-filename", "assets/pages/new.js"])
        .stdin(source.reopen().unwrap())
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success(), "{output:?}");
    assert!(report.contains("@stylistic/indent") && report.contains("no-undef"), "{output:?}");
}
