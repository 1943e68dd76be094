//! Starts a node as a background process that outlives the caller.

use std::{
    fs::{self, OpenOptions},
    io::{Read as _, Seek as _, SeekFrom},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use smr_cli_runtime::{
    args::ManagerStartArgs, error::Error, settings::Settings, temp_dir::private_temp_dir,
};
use smr_config::Override;
use tokio::{net::UnixDatagram, process::Command};

/// Returns a path to the running binary, even if it has since been replaced or removed.
pub(super) fn current_binary() -> PathBuf {
    let exe = std::env::current_exe().ok().filter(|path| path.is_file());
    exe.unwrap_or_else(|| "/proc/self/exe".into())
}

/// Runs `smr start` in a new session and waits until it reports readiness.
pub(super) async fn start(
    settings: &Settings,
    args: &ManagerStartArgs,
    config: Option<&Path>,
    overrides: &[Override],
    log: &Path,
) -> Result<(), Error> {
    let mut command = Command::new(current_binary());
    command.arg0("smr").arg("start").arg("--detached");
    if let Some(config) = config {
        command.arg("--config").arg(config);
    }
    for Override { key, value, .. } in overrides {
        command.arg("--option").arg(format!("{key}={value}"));
    }
    command.env("HOME", &settings.home);
    launch(command, log, args.timeout.0).await
}

/// Runs a node in the background with output to `log`, and waits until it reports readiness.
pub(crate) async fn launch(
    mut command: Command,
    log: &Path,
    timeout: Duration,
) -> Result<(), Error> {
    let dir = log.parent().unwrap_or(Path::new("/"));
    let failed = |source| Error::Write { path: log.to_owned(), source };
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed)?;
    let out = OpenOptions::new().create(true).append(true).mode(0o600).open(log).map_err(failed)?;
    let err = out.try_clone().map_err(failed)?;
    let log_start = out.metadata().map_err(failed)?.len();
    // Keep the socket out of the data directory: a new node rejects one that contains unknown
    // files.
    let private = private_temp_dir("smr-")?;
    let socket_path = private.path().join("ready");
    let socket = UnixDatagram::bind(&socket_path)
        .map_err(|source| Error::Write { path: socket_path.clone(), source })?;
    command.env("NOTIFY_SOCKET", &socket_path);
    command.stdin(Stdio::null()).stdout(out).stderr(err);
    let mut child = command.spawn().map_err(|source| Error::Start { source: source.into() })?;

    let ready = async {
        let mut message = [0; 4096];
        loop {
            let length = socket
                .recv(&mut message)
                .await
                .map_err(|source| Error::Start { source: source.into() })?;
            if message[..length].split(|byte| *byte == b'\n').any(|line| line == b"READY=1") {
                return Ok(());
            }
        }
    };
    let result = tokio::select! {
        ready = ready => ready,
        status = child.wait() => Err(Error::ExitedBeforeReady {
            status: status.map_or_else(|err| err.to_string(), |status| status.to_string()),
            log: log.to_owned(),
            lines: last_lines(log, log_start),
        }),
        () = tokio::time::sleep(timeout) => Err(Error::WaitTimeout {
            what: "ready".to_owned(),
            seconds: timeout.as_secs(),
            missing: vec![format!("the node is still starting; see its log in {}", log.display())],
        }),
    };
    drop(private);
    result
}

/// Returns the last lines written to the log after offset `start`, which explain why the node
/// exited.
fn last_lines(log: &Path, start: u64) -> Vec<String> {
    const LINES: usize = 10;
    const BYTES: u64 = 16 << 10;
    let read = || {
        let mut file = fs::File::open(log)?;
        file.seek(SeekFrom::Start(start.max(file.metadata()?.len().saturating_sub(BYTES))))?;
        let mut bytes = Vec::new();
        file.take(BYTES).read_to_end(&mut bytes).map(|_| bytes)
    };
    let bytes = read().unwrap_or_default();
    let lines: Vec<String> = String::from_utf8_lossy(&bytes).lines().map(str::to_owned).collect();
    lines[lines.len().saturating_sub(LINES)..].to_vec()
}
