//! `cargo xtask stories`: runs user scenarios for the dashboard in a real browser against real
//! nodes.

use std::fs;

use anyhow::Result;

use crate::{
    apt,
    paths::target,
    run::{cargo, run, say, timed},
};

pub(crate) fn stories(names: &[&str]) -> Result<()> {
    apt::ensure(&[apt::ENGINE, apt::TESTS])?;
    // Build all targets, or dependencies would be rebuilt with only the binary's features.
    run(cargo().args(["build", "--quiet", "--workspace", "--all-targets"]))?;
    let mut tests = cargo();
    tests.args(["test", "--workspace", "--test", "dashboard_stories", "--"]).args(names);
    tests.args(["--include-ignored", "--nocapture", "--test-threads", "1"]);
    tests.env("SMR_BIN", target()?.join("debug/smr")).env("SMR_LAB", "required");
    if std::env::var_os("SMR_PICTURES").is_none() {
        let pictures = target()?.join("pictures");
        fs::create_dir_all(&pictures)?;
        say(&format!("pictures of what fails: {}", pictures.display()));
        tests.env("SMR_PICTURES", pictures);
    }
    timed("stories of the dashboard", || run(&mut tests))
}
