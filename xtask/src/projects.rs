//! `cargo xtask projects`: runs every project in `integration/compose` with Compose on one host and
//! with smr on three.

use anyhow::Result;

use crate::{
    apt,
    run::{cargo, run, timed},
};

pub(crate) fn projects(names: &[&str]) -> Result<()> {
    apt::ensure(&[apt::ENGINE, apt::TESTS])?;
    // Build all targets, or dependencies would be rebuilt with only the binary's features.
    run(cargo().args(["build", "--quiet", "--workspace", "--all-targets"]))?;
    let binary = crate::paths::target()?.join("debug/smr");
    let mut tests = cargo();
    tests.args(["test", "--workspace", "--test", "compose_projects", "--", "--nocapture"]);
    tests.args(["--test-threads", "1"]).env("SMR_BIN", binary).env("SMR_LAB", "required");
    tests.env("SMR_PROJECTS", if names.is_empty() { "all".to_owned() } else { names.join(" ") });
    timed("projects with Compose and with smr", || run(&mut tests))
}
