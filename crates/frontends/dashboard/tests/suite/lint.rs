//! Checks the format and the lints of the JavaScript files with `eslint`, if it is installed. Every
//! file is checked unless `.eslintignore` names it.

use std::{
    fs,
    path::Path,
    process::{Command, Output},
};

/// Where Debian installs modules. A Node.js from another source does not look there.
const DEBIAN_MODULES: &str = "/usr/share/nodejs";

/// Checks all JavaScript files below `dir`.
fn eslint(dir: &Path) -> Output {
    // The default output format needs a package that Debian only recommends.
    Command::new("eslint")
        .args(["--format", "unix", "--max-warnings", "0", "."])
        .env("NODE_PATH", DEBIAN_MODULES)
        .current_dir(dir)
        .output()
        .unwrap()
}

#[test]
fn javascript_is_formatted_and_passes_the_lints() {
    if !smr_testkit::require_programs(&["eslint"]) {
        return;
    }
    let output = eslint(Path::new("."));
    assert!(
        output.status.success(),
        "{}{}\nto format, run `NODE_PATH={DEBIAN_MODULES} eslint --format unix --fix .` in \
         crates/frontends/dashboard",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
}

#[test]
fn a_new_file_is_checked_by_default() {
    if !smr_testkit::require_programs(&["eslint"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    for name in [".eslintrc.json", ".eslintignore"] {
        fs::copy(name, dir.path().join(name)).unwrap();
    }
    fs::create_dir_all(dir.path().join("assets/pages")).unwrap();
    fs::write(dir.path().join("assets/pages/new.js"), "  export const a = missing?.b;\n").unwrap();
    let output = eslint(dir.path());
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success(), "{output:?}");
    assert!(report.contains("/indent]") && report.contains("/no-undef]"), "{output:?}");
}

/// A pattern, or the name of a deleted file, would exempt files that are written later.
#[test]
fn only_existing_files_are_exempt() {
    let list = fs::read_to_string(".eslintignore").unwrap();
    for line in list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let is_file = line.strip_prefix('/').is_some_and(|path| Path::new(path).is_file());
        assert!(is_file, ".eslintignore: `{line}` is not the path of a file, such as /assets/a.js");
    }
}
