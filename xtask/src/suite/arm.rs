//! `cargo xtask test --arm`: checks the binary and the crates that define stored and transmitted
//! data on ARM64, in an emulator.

use std::{fs, path::PathBuf};

use anyhow::{Result, bail, ensure};

use super::Suite;
use crate::{
    cross, options,
    paths::version,
    program::{ARM64, Binary, NAMES},
};

const PACKAGES: [&str; 3] = ["smr-state", "smr-store", "smr-wire"];

/// Runs all steps, even after a failure. `--program` checks that binary instead of a development
/// build.
pub(crate) fn test(words: &[&str]) -> Result<()> {
    let [program] = options::parse(words, ["--program"])?;
    let mut tests = cross::cargo("test")?;
    let mut suite = Suite::start();
    if suite.attempt("the ARM64 program", || check_program(program)).is_some() {
        suite.pass();
    }
    // No documentation tests: this machine's `rustdoc` may not match the cross compiler.
    tests.args(["--tests", "--no-fail-fast"]);
    tests.args(PACKAGES.iter().flat_map(|package| ["--package", package]));
    // Emulated Raft members miss their election timeouts when tests compete for the CPUs.
    tests.env("RUST_TEST_THREADS", "1");
    tests.env("SMR_TEST_RUNNER", cross::EMULATOR);
    suite.step("tests on ARM64", tests);
    suite.end()
}

/// Checks that the binary tells its version, and accepts a configuration only if it is valid.
fn check_program(given: Option<String>) -> Result<()> {
    let file = match given {
        Some(file) => PathBuf::from(file),
        None => cross::development_build()?,
    };
    let program = Binary::read(&file)?;
    ensure!(program.machine == ARM64, "`{}` is for {}", file.display(), program.machine.oci);
    for name in NAMES {
        let printed = program.run(name, &["--version"])?;
        ensure!(printed.trim() == format!("{name} {}", version()), "`{name} --version`: {printed}");
    }
    let folder = tempfile::tempdir()?;
    let check = |address: &str| {
        let file = folder.path().join("smr.toml");
        fs::write(&file, format!("[node]\nname = \"pi\"\n[api]\nlisten = [\"{address}\"]\n"))?;
        program.run("smr", &["config", "check", &file.to_string_lossy()])
    };
    check("127.0.0.1:1443")?;
    match check("127.0.0.1:99999") {
        Err(error) if error.to_string().contains("api.listen") => Ok(()),
        other => bail!("`smr config check` did not report a port that is too large: {other:?}"),
    }
}
