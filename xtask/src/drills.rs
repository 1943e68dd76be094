//! `cargo xtask drills`: builds what the drills need, and runs them.

use std::{env, process::Command};

use anyhow::{Result, ensure};

use crate::{
    apt, paths, released,
    run::{cargo, run},
};

pub(crate) fn drills(words: &[&str]) -> Result<()> {
    ensure!(apt::is_root(), "drills start hosts of their own, which needs root");
    apt::ensure(&[apt::BUILD, apt::ENGINE, apt::TESTS])?;
    // Generated sequences may begin with an upgrade; given ones say so.
    let given: Vec<&&str> = words.iter().filter(|word| word.contains('=')).collect();
    if given.is_empty() || given.iter().any(|sequence| sequence.contains("upgrade")) {
        released::released(&[])?;
    }
    // With an example, dependencies have the same features as in `cargo xtask test`.
    let mut build = cargo();
    build.args(["build", "--quiet", "--workspace", "--bin", "drills", "--example", "played"]);
    if env::var_os("SMR_BIN").is_none() {
        build.args(["--bin", "smr"]);
    }
    run(&mut build)?;
    run(Command::new(paths::target()?.join("debug/drills")).args(words))
}
