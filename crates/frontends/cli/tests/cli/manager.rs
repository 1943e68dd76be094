//! `smrmgr start` with a node that exits at once.

use std::fs;

use crate::run::Sandbox;

#[test]
fn a_failed_start_shows_its_own_lines_of_the_log() {
    let place = Sandbox::new();
    let data = place.work().join("data");
    // This binary has no node, so every start fails with the configured name.
    let start = |name: &str| {
        let config = format!("[node]\nname = \"{name}\"\n[data]\ndir = \"{}\"\n", data.display());
        place.file("smr.toml", &config).run(&["smrmgr", "start", "--host", "--config", "smr.toml"])
    };
    let first = start("first");
    assert!(first.code == 1 && first.stderr.contains("no node for `first`"), "{first:?}");
    assert!(first.stderr.contains("the full log is in `PLACE/work/data/smr.log`"), "{first:?}");

    let second = start("second");
    assert!(second.code == 1 && second.stderr.contains("no node for `second`"), "{second:?}");
    assert!(!second.stderr.contains("`first`"), "{second:?}");
    let log = fs::read_to_string(data.join("smr.log")).unwrap();
    assert!(log.contains("no node for `first`"), "the log keeps the earlier start: {log}");
}
