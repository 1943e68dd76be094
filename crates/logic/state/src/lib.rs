//! The replicated keyspace as a pure state machine: it turns commands into revisions, storage
//! changes and events.
//!
//! Start reading at [`Machine`], which applies each [`Command`] in turn to an abstract ordered
//! [`View`] and returns the storage [`Changes`] and the [`Commit`]s for watchers. Reads ([`range`],
//! [`get`], [`history`]) work on the same view, so a disk store, a plain map and a simulator share
//! one implementation of the semantics.
//!
//! Out of scope: storage, clocks (lease expiry arrives as a command), consensus and blocking.
//!
//! Invariants: the only failures are a typed [`Refusal`] and a failure of the view; the same
//! commands produce byte-identical storage everywhere; a rejected command changes nothing.

mod cache;
mod codec;
mod command;
mod error;
mod key_range;
mod kv;
mod layout;
mod machine;
mod query;
mod read;
mod snapshot;
mod txn;
mod view;

pub use cache::Cache;
pub use codec::{COMMAND_VERSION, CodecError, decode_commands, encode_commands};
pub use command::{Command, CommandResult, Response};
pub use error::{Error, Refusal};
pub use key_range::KeyRange;
pub use kv::{Event, EventKind, KeyValue, Lease, LeaseId, Revision};
pub use layout::{DATA_END, DATA_START, HISTORY_END, HISTORY_START, Meta, STORAGE_FORMAT};
pub use machine::{Applied, Commit, Machine};
pub use query::{RangeOutcome, RangeQuery, Sort, SortOrder, SortTarget};
pub use read::{History, get, history, lease, lease_keys, leases, meta, range};
pub use snapshot::{SNAPSHOT_VERSION, SnapshotError, SnapshotReader, SnapshotWriter};
pub use txn::{
    CmpOp, Compare, MAX_KEY_BYTES, MAX_TXN_BYTES, MAX_TXN_DEPTH, MAX_TXN_OPS, Op, OpResponse, Put,
    Target, Txn, TxnOutcome,
};
pub use view::{Changes, Layer, MemoryView, Overlay, View, Visitor};
