//! A child process that resumes paused containers if smr is killed or hangs.
//!
//! The next process would resume them too, but nothing may start one.

use std::{
    io,
    process::{ExitCode, Stdio},
    time::Duration,
};

use smr_engine::{ContainerEngine as _, DockerEngine, Owner};
use tokio::{
    process::{Child, Command},
    signal::unix::{SignalKind, signal},
    sync::oneshot,
    time::sleep,
};

/// The first argument of the program that makes it a guard.
pub const PAUSE_GUARD_ARGUMENT: &str = "--guard-pause";

/// How long after the end of a pause the guard leaves the containers to smr, and how long it goes on
/// after SIGTERM.
const GRACE: Duration = Duration::from_secs(5);
/// The most attempts while the engine fails, one each second.
const ATTEMPTS: usize = 60;

/// A running guard. Dropping it closes its pipe, which resumes the containers.
pub(crate) struct PauseGuard(Child);

impl PauseGuard {
    /// Starts a guard for containers that are about to be paused for at most `limit`.
    pub(crate) fn start(
        endpoint: &str,
        owner: &Owner,
        ids: &[&str],
        limit: Duration,
    ) -> io::Result<Self> {
        let seconds = limit.saturating_add(GRACE).as_secs().to_string();
        let mut command = Command::new("/proc/self/exe");
        command.args([PAUSE_GUARD_ARGUMENT, endpoint]).args([
            &owner.cluster,
            &owner.node,
            &seconds,
        ]);
        // A signal to smr's process group must not reach it.
        command.args(ids).process_group(0).stdin(Stdio::piped()).stdout(Stdio::null());
        command.spawn().map(Self)
    }

    /// Ends it once the containers run again, so that it does not disturb their next pause.
    pub(crate) async fn dismiss(mut self) {
        let _ = self.0.kill().await;
    }
}

/// Runs the guard. `arguments` are those after [`PAUSE_GUARD_ARGUMENT`].
pub fn guard_pause(arguments: &[String]) -> ExitCode {
    let [endpoint, cluster, node, seconds, ids @ ..] = arguments else { return ExitCode::FAILURE };
    let Ok(seconds) = seconds.parse::<u64>() else { return ExitCode::FAILURE };

    let (has_closed, closed) = oneshot::channel();
    std::thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = has_closed.send(());
    });

    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return ExitCode::FAILURE;
    };
    runtime.block_on(async {
        // systemd sends this to all that remain of a service, and waits for them before a restart.
        let Ok(mut terminate) = signal(SignalKind::terminate()) else { return ExitCode::FAILURE };
        let is_terminated = tokio::select! {
            _ = closed => false,
            () = sleep(Duration::from_secs(seconds)) => false,
            _ = terminate.recv() => true,
        };

        let give_way = async {
            if !is_terminated {
                terminate.recv().await;
            }
            sleep(GRACE).await;
        };
        let owner = Owner { cluster: cluster.clone(), node: node.clone() };
        let engine = DockerEngine::new(endpoint, owner);
        tokio::select! {
            code = resume(&engine, ids) => code,
            () = give_way => ExitCode::FAILURE,
        }
    })
}

async fn resume(engine: &DockerEngine, ids: &[String]) -> ExitCode {
    for attempt in 0..ATTEMPTS {
        let mut has_failed = false;
        for id in ids {
            has_failed |= engine.set_paused(id, false).await.is_err();
        }
        // smr's last request to pause may reach the engine after the first attempt.
        if attempt > 0 && !has_failed {
            return ExitCode::SUCCESS;
        }
        sleep(Duration::from_secs(1)).await;
    }
    ExitCode::FAILURE
}
