//! Tests that the static binary ignores the host's NSS plug-ins.

use std::{path::PathBuf, process::Command};

/// An `nsswitch.conf` whose first source ends every lookup.
const PLUGINS: &str = "hosts: elsewhere [UNAVAIL=return NOTFOUND=return] files dns\n";

#[test]
fn a_static_binary_loads_no_nss_plugin() {
    if !smr_testkit::require_root() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let (program, sources) = (folder.path().join("lookup"), folder.path().join("nsswitch.conf"));
    let source = PathBuf::from("tests/static/lookup.rs");
    let built = Command::new("rustc")
        .args(["--edition", "2024", "-C", "target-feature=+crt-static", "-o"])
        .args([&program, &source])
        .output()
        .unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    std::fs::write(&sources, PLUGINS).unwrap();
    let script =
        r#"mount --bind "$1" /etc/nsswitch.conf && getent hosts localhost; exec "$0" localhost"#;
    let ran = Command::new("unshare")
        .args(["--mount", "--propagation", "private", "sh", "-c", script])
        .args([&program, &sources])
        .output()
        .unwrap();
    // `getent` obeys the file and finds nothing.
    let text = String::from_utf8_lossy(&ran.stdout).into_owned();
    assert_eq!(text, "localhost is known\n", "{}", String::from_utf8_lossy(&ran.stderr));
}
