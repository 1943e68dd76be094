//! `cargo xtask stories`: runs user scenarios for the dashboard in a real browser against real
//! nodes.

use std::fs;

use anyhow::Result;

use crate::{
    apt, integration_tests,
    paths::target,
    run::{run, say, timed},
};

pub(crate) fn stories(names: &[&str]) -> Result<()> {
    apt::ensure_test_tools()?;
    let stories = integration_tests::select("dashboard_stories::", names)?;
    let mut tests = integration_tests::command(&stories);
    tests.env("SMR_BIN", target()?.join("debug/smr"));
    if std::env::var_os("SMR_PICTURES").is_none() {
        let pictures = target()?.join("pictures");
        fs::create_dir_all(&pictures)?;
        say(&format!("pictures of what fails: {}", pictures.display()));
        tests.env("SMR_PICTURES", pictures);
    }
    timed("stories of the dashboard", || run(&mut tests))
}
