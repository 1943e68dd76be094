//! The trial period between starting a new binary and confirming it.

use std::{
    ffi::OsString,
    io,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Command,
    sync::{Condvar, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use smr_pki::{read_private, write_private};
use tokio::sync::watch;

use crate::{binary_file, program::STOP_TIMEOUT};

/// Name of the marker file in the data directory.
const MARKER_FILE: &str = "upgrade.json";
/// Environment variable that puts a process on trial. It holds the process ID and the marker's
/// path.
const TRIAL_ENV_VAR: &str = "SMR_TRIAL";

static TRIAL: OnceLock<Trial> = OnceLock::new();

/// The marker file: the persistent state of a trial.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TrialMarker {
    /// Path of the new binary.
    pub(crate) program: PathBuf,
    /// Path at which the previous binary is kept.
    pub(crate) former: PathBuf,
    /// SHA-256 of the new binary.
    pub(crate) sha256: String,
    /// The previous version.
    pub(crate) from: String,
    /// The new version.
    pub(crate) to: String,
    /// Seconds within which it must be confirmed.
    pub(crate) confirm: u64,
    /// The reason for a rollback, which the previous binary reports once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) undone: Option<String>,
}

impl TrialMarker {
    pub(crate) fn path(data: &Path) -> PathBuf {
        data.join(MARKER_FILE)
    }

    pub(crate) fn load(data: &Path) -> anyhow::Result<Option<Self>> {
        Self::read(&Self::path(data))
    }

    fn read(path: &Path) -> anyhow::Result<Option<Self>> {
        let Some(bytes) = read_private(path)? else { return Ok(None) };
        let damaged = || format!("`{}` is damaged; remove it", path.display());
        Ok(Some(serde_json::from_slice(&bytes).with_context(damaged)?))
    }

    pub(crate) fn save(&self, data: &Path) -> anyhow::Result<()> {
        self.write(&Self::path(data))
    }

    fn write(&self, path: &Path) -> anyhow::Result<()> {
        let text =
            serde_json::to_vec_pretty(self).expect("a pending upgrade always serializes to JSON");
        Ok(write_private(path, &text)?)
    }

    pub(crate) fn remove(data: &Path) -> anyhow::Result<()> {
        remove(&Self::path(data))
    }

    /// Restores the previous binary, records the reason and returns the binary's path.
    pub(crate) fn roll_back(self, data: &Path, why: String) -> anyhow::Result<PathBuf> {
        self.roll_back_at(&Self::path(data), why)
    }

    fn roll_back_at(&self, path: &Path, why: String) -> anyhow::Result<PathBuf> {
        binary_file::restore_previous(&self.program, &self.former).with_context(|| {
            format!("cannot restore `{}` as `{}`", self.former.display(), self.program.display())
        })?;
        let reason = Some(format!("v{}: {why}", self.to));
        Self { undone: reason, ..self.clone() }.write(path)?;
        Ok(self.program.clone())
    }
}

fn remove(path: &Path) -> anyhow::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove `{}`", path.display()))
        }
        _ => Ok(()),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    Confirmed,
    RolledBack,
}

/// The trial of the running binary. It succeeds only if it is confirmed.
#[derive(Debug)]
pub struct Trial {
    path: PathBuf,
    marker: TrialMarker,
    state: Mutex<State>,
    changed: Condvar,
    /// Triggers a graceful restart; set once the node is running.
    restart: OnceLock<watch::Sender<bool>>,
}

impl Trial {
    /// Starts the trial if this binary is on one. Call it first in `main`, so that any later
    /// failure rolls back.
    pub fn begin() -> Option<&'static Self> {
        let value = std::env::var_os(TRIAL_ENV_VAR)?.into_string().ok()?;
        let (pid, path) = value.split_once(':')?;
        // A child process inherits the variable but is not on trial.
        if pid != std::process::id().to_string() {
            return None;
        }
        let path = PathBuf::from(path);
        let marker =
            TrialMarker::read(&path).ok().flatten().filter(|marker| marker.undone.is_none())?;
        let limit = Duration::from_secs(marker.confirm);
        let trial = TRIAL.get_or_init(|| Self {
            path,
            marker,
            state: Mutex::new(State::Running),
            changed: Condvar::new(),
            restart: OnceLock::new(),
        });
        let watch = std::thread::Builder::new().name("trial".to_owned());
        if let Err(error) = watch.spawn(move || trial.watch(limit)) {
            tracing::error!(%error, "cannot start the rollback timer for this upgrade");
        }
        Some(trial)
    }

    /// Returns this process's trial, whether running or finished.
    pub(crate) fn current() -> Option<&'static Self> {
        TRIAL.get()
    }

    /// Handles the end of the program; `stop_requested` is whether it was asked to stop. If it exits on
    /// its own before confirmation, rolls back and `exec`s the previous binary.
    pub fn on_exit(&self, stop_requested: bool) {
        if stop_requested || !self.is_running() {
            return;
        }
        let why = "the new binary exited with an error; see the node's log for details".to_owned();
        if let Err(error) = self.roll_back(why) {
            tracing::error!(error = format!("{error:#}"), "failed to restore the previous binary");
            return;
        }
        let error = exec(&self.marker.program, None);
        tracing::error!(%error, "cannot run the previous binary");
    }

    /// Returns the previous version.
    pub(crate) fn previous_version(&self) -> &str {
        &self.marker.from
    }

    pub(crate) fn is_running(&self) -> bool {
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) == State::Running
    }

    /// Registers the channel for restarting the node gracefully.
    pub(crate) fn set_restart_channel(&self, restart: watch::Sender<bool>) {
        let _ = self.restart.set(restart);
    }

    /// Confirms the new binary.
    pub(crate) fn confirm(&self) -> anyhow::Result<()> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        anyhow::ensure!(*state == State::Running, "the node is already rolling back");
        remove(&self.path)?;
        *state = State::Confirmed;
        self.changed.notify_all();
        Ok(())
    }

    /// Restores the previous binary, which runs from the next restart on.
    pub(crate) fn roll_back(&self, why: String) -> anyhow::Result<()> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        anyhow::ensure!(
            *state == State::Running,
            "the upgrade was already confirmed or rolled back"
        );
        self.marker.roll_back_at(&self.path, why)?;
        *state = State::RolledBack;
        self.changed.notify_all();
        Ok(())
    }

    /// Rolls back if the trial is not confirmed in time, and forces the restart if the node does
    /// not stop for a rollback.
    fn watch(&self, limit: Duration) {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let waited =
            self.changed.wait_timeout_while(state, limit, |state| *state == State::Running);
        let state = *waited.unwrap_or_else(PoisonError::into_inner).0;
        if state == State::Confirmed {
            return;
        }
        if state == State::Running {
            let why = format!("the upgrade was not confirmed within {} s", limit.as_secs());
            tracing::error!(why, "rolling back to the previous binary");
            if let Err(error) = self.roll_back(why) {
                tracing::error!(
                    error = format!("{error:#}"),
                    "failed to restore the previous binary"
                );
                return;
            }
        }
        if let Some(restart) = self.restart.get() {
            restart.send_replace(true);
            // Normally the process calls `exec` during this sleep, which ends this thread.
            std::thread::sleep(STOP_TIMEOUT);
            tracing::error!("the node did not stop in time");
        }
        let error = exec(&self.marker.program, None);
        tracing::error!(%error, "cannot run the previous binary");
    }
}

/// `exec`s `program` with the same arguments, on trial if `marker` is given. Returns only on failure.
pub(crate) fn exec(program: &Path, marker: Option<&Path>) -> io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_else(|| "smr".into());
    let mut command = Command::new(program);
    command.arg0(name).args(without_stdin_token(arguments)).env_remove(TRIAL_ENV_VAR);
    if let Some(marker) = marker {
        let mut value = OsString::from(format!("{}:", std::process::id()));
        value.push(marker);
        command.env(TRIAL_ENV_VAR, value);
    }
    command.exec()
}

/// Removes `--token-file -` from the arguments; the token on standard input is needed only once.
pub(crate) fn without_stdin_token(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut words: Vec<OsString> = arguments.collect();
    if let Some(at) = words.windows(2).position(|pair| pair == ["--token-file", "-"]) {
        words.drain(at..at + 2);
    }
    words.retain(|word| word != "--token-file=-");
    words
}
