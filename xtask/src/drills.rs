//! `cargo xtask drills`: builds what the drills need, and runs them.

use std::{env, process::Command};

use anyhow::{Result, ensure};

use crate::{
    apt, bench, paths, released,
    run::{cargo, run},
};

pub(crate) fn drills(words: &[&str]) -> Result<()> {
    ensure!(apt::is_root(), "drills start hosts of their own, which needs root");
    apt::ensure_test_tools()?;
    // Generated sequences may begin with an upgrade; given ones say so.
    let given: Vec<&&str> = words.iter().filter(|word| word.contains('=')).collect();
    let is_generated = given.is_empty() && !words.contains(&"--soak");
    if is_generated || given.iter().any(|sequence| sequence.contains("upgrade")) {
        released::released(&[])?;
    }
    // With an example, dependencies have the same features as in `cargo xtask test`.
    let mut build = cargo();
    build.args(["build", "--quiet", "--workspace", "--bin", "drills", "--example", "played"]);
    let mut drills = Command::new(paths::target()?.join("debug/drills"));
    match env::var_os("SMR_BIN") {
        Some(_) => {}
        // Hundreds of clusters are limited by the CPU.
        None if given.is_empty() => _ = drills.env("SMR_BIN", bench::build_binary()?),
        None => _ = build.args(["--bin", "smr"]),
    }
    run(&mut build)?;
    run(drills.args(words))
}
