//! `cargo xtask vm-test`: runs `integration/tests/vm_*.rs`, including the tests too slow for `cargo
//! xtask test`.

use anyhow::Result;
use smr_integration::{
    images,
    vm::{Kernel, Release},
};

use crate::{
    apt,
    paths::target,
    run::{cargo, run, say, timed},
};

/// Runs the tests sequentially. `words` are passed on as name filters.
pub(crate) fn vm_test(words: &[&str]) -> Result<()> {
    apt::ensure(&[apt::ENGINE, apt::PACKAGES, apt::TESTS])?;
    for recipe in images::RECIPES {
        images::prepare(recipe.name, &say)?;
    }
    Kernel::get(&say)?;
    for release in [Release::Bookworm, Release::Trixie] {
        release.tree(&say)?;
    }
    let tests = ["--workspace", "--test", "vm_*"];
    timed("building", || {
        run(cargo().args(["build", "--quiet", "--workspace", "--bin", "smr", "--bin", "xtask"]))?;
        run(cargo().args(["test", "--quiet", "--no-run"]).args(tests))
    })?;
    let binary = target()?.join("debug/smr");
    let mut command = cargo();
    command.arg("test").args(tests).args(["--", "--include-ignored", "--test-threads", "1"]);
    command.args(words).env("SMR_BIN", binary).env("SMR_LAB", "required");
    timed("tests on virtual machines", || run(&mut command))
}
