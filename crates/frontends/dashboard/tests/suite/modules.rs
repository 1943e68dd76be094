//! Tests of the JavaScript modules that need no DOM, run with Node.js if it is installed.

use std::{fs, path::Path, process::Command};

#[test]
fn all_modules_are_fetched_at_once() {
    // Otherwise each module is fetched only after its importer, and the first page waits for five
    // round trips.
    let assets = Path::new("assets");
    let page = fs::read_to_string(assets.join("index.html")).unwrap();
    for folder in ["", "pages/"] {
        for entry in fs::read_dir(assets.join(folder)).unwrap().flatten() {
            let name = format!("{folder}{}", entry.file_name().display());
            let address = format!("\"/-/assets/{name}\"");
            let is_module = entry.path().extension().is_some_and(|it| it == "js");
            assert!(!is_module || page.contains(&address), "index.html lacks {name}");
        }
    }
}

#[test]
fn javascript_module_tests_pass() {
    if !smr_testkit::require_programs(&["node"]) {
        return;
    }
    let output = Command::new("node").args(["--test", "tests/*.js"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

#[test]
fn the_bundled_editor_is_up_to_date() {
    if crate::npm_tool("esbuild").is_none() {
        return;
    }
    let output = Command::new("node").arg("bundle/build.js").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
