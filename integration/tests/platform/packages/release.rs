//! The release directory.

use std::{fs, process::Command};

use super::{output, xtask};

#[test]
fn a_release_is_complete_and_its_checksums_match() {
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("dist");
    xtask(&["dist", "--out", &out.to_string_lossy()]);
    let checked =
        output(Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(&out));
    let names: Vec<&str> = checked.lines().filter_map(|line| line.strip_suffix(": OK")).collect();
    assert_eq!(names.len(), fs::read_dir(&out).unwrap().count() - 1, "all but the sums: {names:?}");
    for end in [".tar.gz", "-image.tar", ".deb", "smr.cdx.json", "LICENSE", "LICENSES.txt"] {
        assert!(names.iter().any(|name| name.ends_with(end)), "no `{end}` in {names:?}");
    }

    let archive = names.iter().find(|name| name.ends_with(".tar.gz")).unwrap();
    output(Command::new("tar").args(["-xzf", archive]).current_dir(&out));
    let unpacked = out.join(archive.strip_suffix(".tar.gz").unwrap());
    let message = output(Command::new(unpacked.join("smrctl")).arg("--version"));
    assert!(message.starts_with("smrctl "), "{message}");
    for path in ["smr.service", "man/smr.1", "completions/smrctl.bash", "LICENSE"] {
        assert!(unpacked.join(path).exists(), "no `{path}`");
    }
}
