//! Measures the CPU time of a test, with its nodes, engines and containers.
//!
//! Wall time says little on busy cores, and nextest records nothing else. So it starts each test
//! through `xtask measure-test`.

use std::{
    env, fs,
    io::Write as _,
    process::{Command, ExitCode},
};

use anyhow::{Context as _, Result};
use rustix::process::{Pid, WaitOptions, getpid, set_child_subreaper, wait};
use smr_integration::cpu::children_cpu_time;

/// The variable that names the file to which each test's line is appended.
pub(super) const FILE_VARIABLE: &str = "SMR_CPU_TIMES";

/// Runs a test binary, and passes on its exit code.
pub(crate) fn measure_test(program: &str, arguments: &[&str]) -> Result<ExitCode> {
    // The shims of containers detach from their engine. Their time counts only if they become
    // children of this process.
    set_child_subreaper(Some(getpid()))?;
    let test = Command::new(program).args(arguments).spawn();
    let test = Pid::from_child(&test.with_context(|| format!("cannot run `{program}`"))?);

    let status = loop {
        if let Some((child, status)) = wait(WaitOptions::empty())?
            && child == test
        {
            break status;
        }
    };
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
    record()?;

    if let Some(signal) = status.terminating_signal() {
        eprintln!("the test was killed by signal {signal}");
    }
    Ok(status.exit_status().map_or(ExitCode::FAILURE, |code| ExitCode::from(code as u8)))
}

fn record() -> Result<()> {
    // Nextest also starts binaries to list their tests.
    let Ok(test) = env::var("NEXTEST_TEST_NAME") else { return Ok(()) };
    let binary = env::var("NEXTEST_BINARY_ID")?;

    // One write, because other tests append at the same time.
    let line = format!("{binary} {test}\t{}\n", children_cpu_time()?.as_millis());
    let mut file = fs::File::options().append(true).open(env::var(FILE_VARIABLE)?)?;
    Ok(file.write_all(line.as_bytes())?)
}
