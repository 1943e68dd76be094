//! `cargo xtask docker-cases record`: records what real engines do for the cases that the Docker
//! API's tests replay against a cluster.

use anyhow::Result;

use crate::{
    apt,
    run::{cargo, run, timed},
};

/// Records the named cases and topics, or without names, the new and changed cases.
pub(crate) fn record(names: &[&str]) -> Result<()> {
    apt::ensure_test_tools()?;
    let mut test = cargo();
    test.args(["test", "--workspace", "--test", "integration", "--", "--ignored", "--nocapture"]);
    test.arg("record_cases_against_real_engines");
    test.env("SMR_CASES", names.join(",")).env("SMR_LAB", "required");
    timed("recording", || run(&mut test))
}
