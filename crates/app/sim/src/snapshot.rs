//! A snapshot of the simulated state machine.

use smr_state::MemoryView;

use crate::voter_config::Config;

/// The state machine's state at a log index.
#[derive(Debug, Clone)]
pub(crate) struct Snapshot {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) config: Config,
    pub(crate) view: MemoryView,
    pub(crate) digest: u64,
}
