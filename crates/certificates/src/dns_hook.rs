//! Runs the program that publishes and removes the TXT records of DNS-01 challenges.

use std::{path::Path, process::Stdio, time::Duration};

use tokio::process::Command;

/// The time limit of one call, which includes waiting for the record to propagate.
const TIMEOUT: Duration = Duration::from_mins(10);

/// Runs `program ACTION NAME VALUE`. Returns the reason on failure.
///
/// Viewers can read that reason, and the program's output may contain the DNS provider's
/// credentials. The program's stderr therefore goes only to the node's stderr.
pub(crate) async fn run(
    program: &Path,
    action: &str,
    host: &str,
    value: &str,
) -> Result<(), String> {
    let name = format!("_acme-challenge.{}.", host.strip_prefix("*.").unwrap_or(host));
    let mut command = Command::new(program);
    command.args([action, &name, value]).stdin(Stdio::null()).stdout(Stdio::null());
    // The hook must not be able to report the node's state to systemd.
    command.env_remove("NOTIFY_SOCKET").kill_on_drop(true);
    let reason = match tokio::time::timeout(TIMEOUT, command.status()).await {
        Ok(Ok(status)) if status.success() => return Ok(()),
        Ok(Ok(status)) => format!("failed ({status}); see the leader's log"),
        Ok(Err(error)) => format!("cannot be started: {error}"),
        Err(_) => format!("did not finish within {} minutes", TIMEOUT.as_secs() / 60),
    };
    Err(format!("the DNS hook `{} {action}` {reason}", program.display()))
}
