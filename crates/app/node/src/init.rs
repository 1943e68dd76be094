//! A minimal init for running as PID 1 in a container: forwards signals and reaps orphaned
//! processes. The node runs as its child, so the reaper cannot steal the exit statuses of the
//! node's own children.

use std::{
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    process::{Command, ExitCode, ExitStatus},
};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

/// Signals forwarded to the node.
const FORWARDED_SIGNALS: [(SignalKind, Signal); 4] = [
    (SignalKind::terminate(), Signal::TERM),
    (SignalKind::interrupt(), Signal::INT),
    (SignalKind::hangup(), Signal::HUP),
    (SignalKind::quit(), Signal::QUIT),
];

/// Runs this binary again as a child process with the same arguments, and returns its exit code.
///
/// # Errors
/// Fails if the child cannot be started.
pub fn run_as_init() -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    runtime.block_on(async {
        let mut sigchld = signal(SignalKind::child()).context("cannot install signal handlers")?;
        let mut arguments = std::env::args_os();
        let name = arguments.next().unwrap_or_else(|| "smr".into());
        let node = Command::new("/proc/self/exe")
            .arg0(name)
            .args(arguments)
            .spawn()
            .context("cannot start the node")?;
        let node = Pid::from_raw(node.id().cast_signed()).context("invalid process ID")?;
        for (kind, forwarded) in FORWARDED_SIGNALS {
            let mut received = signal(kind).context("cannot install signal handlers")?;
            tokio::spawn(async move {
                while received.recv().await.is_some() {
                    // The child may have just exited.
                    let _ = kill_process(node, forwarded);
                }
            });
        }
        loop {
            // One SIGCHLD may stand for several exited children.
            while let Ok(Some((process, status))) = wait(WaitOptions::NOHANG) {
                if process == node {
                    return Ok(exit_code(ExitStatus::from_raw(status.as_raw())));
                }
            }
            sigchld.recv().await;
        }
    })
}

/// Converts an exit status to an exit code as a shell does: 128 plus the signal number if killed.
fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(1);
    ExitCode::from(u8::try_from(code).unwrap_or(1))
}
