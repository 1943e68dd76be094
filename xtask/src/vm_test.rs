//! `cargo xtask vm-test`: runs `integration/tests/platform/vm_*.rs`, including the tests that need a
//! release build, which `cargo xtask test` leaves out.

use anyhow::Result;
use smr_integration::{
    RELEASES, images,
    vm::{Kernel, Release},
};

use crate::{
    apt, integration_tests,
    paths::target,
    program::ARM64,
    release_build, released,
    run::{run, say, timed},
};

/// The only test that needs the binary for ARM64.
const ARM_TEST: &str = "an_arm_machine_joins_gets_only_its_images_and_is_upgraded_with_the_others";

/// Runs the tests sequentially. `words` are passed on as name filters.
pub(crate) fn vm_test(words: &[&str]) -> Result<()> {
    apt::ensure_test_tools()?;
    for recipe in images::RECIPES {
        images::prepare(recipe.name, &say)?;
    }
    Kernel::get(&say)?;
    for release in [Release::Bookworm, Release::Trixie] {
        release.tree(&say)?;
    }
    let select = || integration_tests::select("platform::vm_", words);
    let tests = timed("building", select)?;
    for release in RELEASES {
        if tests.iter().any(|test| release.is_needed_by(test)) && !release.binary_path().exists() {
            released::ensure(release, None)?;
            // That build has replaced the current programs.
            select()?;
        }
    }
    let mut command = integration_tests::command(&tests);
    command.env("SMR_BIN", target()?.join("debug/smr"));
    if tests.iter().any(|test| test.ends_with(ARM_TEST)) {
        apt::ensure(&[apt::ARM_MACHINE])?;
        if std::env::var_os("SMR_BIN_ARM").is_none() {
            // The release binary is faster to emulate and to upload, and `dist` reuses its build.
            command.env(
                "SMR_BIN_ARM",
                release_build::build(ARM64, None)?.keep(&target()?.join("arm"))?,
            );
        }
    }
    timed("tests on virtual machines", || run(&mut command))
}
