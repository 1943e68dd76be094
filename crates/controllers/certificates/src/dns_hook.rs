//! Runs the program that publishes and removes the TXT records of DNS-01 challenges.

use std::{collections::HashMap, path::Path, process::Stdio, sync::Arc, time::Duration};

use smr_acme::base_name;
use tokio::{
    process::Command,
    sync::{Mutex, OwnedMutexGuard},
};

/// The time limit of one call, which includes waiting for the record to propagate.
const TIMEOUT: Duration = Duration::from_mins(10);

/// One lock per TXT record. A name and its wildcard share their record, and many DNS APIs replace
/// all of a record's values, so concurrent challenges would remove each other's response.
#[derive(Default)]
pub(crate) struct TxtLocks(Mutex<HashMap<String, Arc<Mutex<()>>>>);

impl TxtLocks {
    pub(crate) async fn lock(&self, host: &str) -> OwnedMutexGuard<()> {
        let mut locks = self.0.lock().await;
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        let lock = Arc::clone(locks.entry(base_name(host).to_owned()).or_default());
        drop(locks);
        lock.lock_owned().await
    }
}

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
    let name = format!("_acme-challenge.{}.", base_name(host));
    let mut command = Command::new(program);
    command.args([action, &name, value]).stdin(Stdio::null()).stdout(Stdio::null());
    // The hook must not be able to report the node's state to systemd.
    command.env_remove("NOTIFY_SOCKET").kill_on_drop(true);
    let status = async { smr_host::Host::get().spawn(&mut command)?.wait().await };
    let reason = match tokio::time::timeout(TIMEOUT, status).await {
        Ok(Ok(status)) if status.success() => return Ok(()),
        // systemd sets this variable for the processes of a unit.
        Ok(Ok(status)) if std::env::var_os("INVOCATION_ID").is_some() => format!(
            "failed ({status}); see the leader's log, and if it works in a shell, \"The hook's sandbox\" in \
             docs/reference/certificates.md"
        ),
        Ok(Ok(status)) => format!("failed ({status}); see the leader's log"),
        Ok(Err(error)) => format!("cannot be started: {error}"),
        Err(_) => format!("did not finish within {} minutes", TIMEOUT.as_secs() / 60),
    };
    Err(format!("the DNS hook `{} {action}` {reason}", program.display()))
}
