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
    program::ARM64,
    release_build,
    run::{cargo, run, say, timed},
};

/// The only test that needs the binary for ARM64.
const ARM_TEST: &str = "an_arm_machine_joins_gets_only_its_images_and_is_upgraded_with_the_others";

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
        let programs = ["--bin", "smr", "--bin", "xtask", "--example", "smr-next"];
        run(cargo().args(["build", "--quiet", "--workspace"]).args(programs))?;
        run(cargo().args(["test", "--quiet", "--no-run"]).args(tests))
    })?;
    let binary = target()?.join("debug/smr");
    let mut command = cargo();
    command.arg("test").args(tests).args(["--", "--include-ignored", "--test-threads", "1"]);
    command.args(words).env("SMR_BIN", binary).env("SMR_LAB", "required");
    if words.is_empty() || words.iter().any(|word| ARM_TEST.contains(word)) {
        apt::ensure(&[apt::ARM_MACHINE])?;
        if std::env::var_os("SMR_BIN_ARM").is_none() {
            // The release binary is faster to emulate and to upload, and `dist` reuses its build.
            command.env("SMR_BIN_ARM", release_build::build(ARM64)?.file);
        }
    }
    timed("tests on virtual machines", || run(&mut command))
}
