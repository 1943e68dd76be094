//! Runs the program that publishes and removes the TXT records of DNS-01 challenges.

use std::{collections::HashMap, path::Path, sync::Arc, time::Duration};

use smr_acme::base_name;
use tokio::sync::{Mutex, OwnedMutexGuard};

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
pub(crate) async fn run(
    program: &Path,
    action: &str,
    host: &str,
    value: &str,
) -> Result<(), String> {
    let name = format!("_acme-challenge.{}.", base_name(host));
    let arguments = [action.to_owned(), name, value.to_owned()];

    let outcome = smr_host::Host::get().run_hook(program, &arguments, TIMEOUT).await;
    outcome.map_err(|reason| format!("the DNS hook `{} {action}` {reason}", program.display()))
}
