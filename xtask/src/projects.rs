//! `cargo xtask projects`: runs every project in `integration/compose` with Compose on one host and
//! with smr on three.

use anyhow::Result;

use crate::{
    apt, integration_tests,
    run::{run, timed},
};

pub(crate) fn projects(names: &[&str]) -> Result<()> {
    apt::ensure_test_tools()?;
    let mut tests =
        integration_tests::command(&integration_tests::select("compose_projects::", &[])?);
    tests.env("SMR_BIN", crate::paths::target()?.join("debug/smr"));
    tests.env("SMR_PROJECTS", if names.is_empty() { "all".to_owned() } else { names.join(" ") });
    timed("projects with Compose and with smr", || run(&mut tests))
}
