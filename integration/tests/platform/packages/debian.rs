//! The Debian package.

use std::{fs, path::Path, process::Command};

use smr_integration::smr_binary;

use super::{output, xtask};

/// Builds the package in a directory and returns its path.
fn write(folder: &Path, version: &str) -> String {
    let out = folder.to_string_lossy();
    xtask(&["deb", "--version", version, "--out", &out]);
    let mut files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let file = files.next().unwrap();
    assert_eq!(files.next(), None, "one file");
    file.to_string_lossy().into_owned()
}

#[test]
fn the_binary_is_installed_where_the_unit_allows_replacing_it() {
    let folder = tempfile::tempdir().unwrap();
    let file = write(folder.path(), "1.2.3");
    let tree = folder.path().join("tree");
    output(Command::new("dpkg-deb").args(["--raw-extract", &file]).arg(&tree));
    let read = |path: &str| fs::read_to_string(tree.join(path)).unwrap();

    let unit = read("usr/lib/systemd/system/smr.service");
    assert!(unit.contains("\nExecStart=/usr/lib/smr/smr start"), "{unit}");
    assert!(unit.contains("\nRuntimeDirectory=smr\n"), "{unit}");
    let writes = unit.lines().find(|line| line.starts_with("ReadWritePaths=")).unwrap();
    assert!(writes.contains("/usr/lib/smr"), "{writes}");
    for name in ["smr", "smrctl", "smrmgr"] {
        let message = output(Command::new(tree.join("usr/bin").join(name)).arg("--version"));
        assert!(message.starts_with(name), "{message}");
    }

    assert_eq!(read("DEBIAN/conffiles"), "/etc/smr/smr.toml\n");
    let config = tree.join("etc/smr/smr.toml");
    let sets = |line: &&str| !line.is_empty() && !line.starts_with(['#', '[']);
    assert_eq!(read("etc/smr/smr.toml").lines().find(sets), None, "it changes nothing");
    output(Command::new(smr_binary().unwrap()).args(["config", "check"]).arg(&config));

    for path in [
        "usr/share/man/man1/smrctl-apply.1.gz",
        "usr/share/bash-completion/completions/smrctl",
        "usr/share/zsh/vendor-completions/_smrctl",
        "usr/share/fish/vendor_completions.d/smrctl.fish",
        "usr/share/doc/smr/copyright",
        "usr/share/doc/smr/changelog.gz",
        "usr/share/doc/smr/THIRD-PARTY-LICENSES.txt.gz",
    ] {
        assert!(fs::metadata(tree.join(path)).is_ok_and(|file| file.len() > 0), "no `{path}`");
    }
}

#[test]
fn lintian_finds_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let file = write(folder.path(), "1.2.3-rc.1");
    assert!(file.contains("/smr_1.2.3~rc.1_"), "{file}");
    let mut lintian =
        smr_integration::DebianPackage::LINTIAN.command("lintian", folder.path()).unwrap();
    // A debug build is not relocatable, see `build.rs`.
    lintian.args(cfg!(debug_assertions).then_some("--suppress-tags=hardening-no-pie"));
    // This check is slow, and reports no errors or warnings.
    lintian.arg("--dont-check-part=binaries/spelling");
    lintian.args(["--allow-root", "--fail-on", "error,warning", &file]);
    assert_eq!(output(&mut lintian), "");
}
