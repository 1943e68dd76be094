//! What the jobs of one leader term share, and how they write.

use std::{path::PathBuf, sync::Arc};

use smr_control::{Control, Error};
use smr_keyspace::RowKey;
use smr_state::{Op, Revision, Txn};
use tokio::sync::Mutex;

use crate::{accounts::Accounts, dns_hook::TxtLocks};

/// The controller's dependencies outside the keyspace.
#[async_trait::async_trait]
pub trait Surroundings: Send + Sync {
    /// Returns whether `host` resolves to an address. The caller applies a timeout.
    async fn has_address(&self, host: &str) -> bool;

    /// Waits until all ready nodes serve the challenges of `revision`. The caller applies a timeout.
    async fn wait_for_nodes(&self, revision: u64);
}

/// The inputs of a [`Controller`](crate::Controller).
pub struct Options {
    /// The object API.
    pub control: Control,
    /// Name resolution and the other nodes.
    pub surroundings: Arc<dyn Surroundings>,
    /// The ACME directory to use if the cluster's settings specify none.
    pub default_directory: Option<String>,
    /// The program that publishes the TXT records of DNS-01 challenges.
    pub dns_hook: Option<PathBuf>,
}

/// The state that the jobs of one leader term share.
pub(crate) struct Term {
    pub(crate) options: Arc<Options>,
    pub(crate) number: u64,
    pub(crate) accounts: Accounts,
    /// Serializes decisions that span hosts: checking rate limits and creating the internal CA.
    pub(crate) admission: Mutex<()>,
    pub(crate) txt_locks: TxtLocks,
}

impl Term {
    /// Commits `ops` if this term still lasts and the row at `key` still has the revision `seen`.
    /// Returns the new revision.
    pub(crate) async fn write<V>(
        &self,
        key: &RowKey<V>,
        seen: Revision,
        ops: Vec<Op>,
    ) -> Result<Revision, Error> {
        let txn = Txn { then: ops, ..Txn::new() }.when(key.unchanged(seen));
        let outcome = self.options.control.store().txn_local(self.number, txn).await?;
        if outcome.succeeded {
            Ok(outcome.revision)
        } else {
            Err(Error::Contended { key: key.to_string() })
        }
    }
}
