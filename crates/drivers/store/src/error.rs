//! Errors from opening, using and backing up the store.

use std::{io, path::PathBuf, time::Duration};

use smr_state::{Refusal, Revision, SnapshotError};

use crate::NodeId;

/// An error opening the store. Nothing on disk was changed or lost.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The data directory is in use.
    #[error(
        "data directory `{dir}` is locked by another process; stop it or choose another directory"
    )]
    Locked {
        /// The data directory.
        dir: PathBuf,
    },
    /// The data directory cannot be created, entered or written.
    #[error("cannot write to data directory `{dir}`; check its owner and permissions")]
    Unwritable {
        /// The data directory.
        dir: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The data was written by a newer build.
    #[error(
        "`{file}` has format version `{found}`, this build reads up to `{supported}`; upgrade this node"
    )]
    NewerFormat {
        /// The file.
        file: PathBuf,
        /// Version found.
        found: u32,
        /// Newest version this build reads.
        supported: u32,
    },
    /// A file is corrupt in a way that a power loss cannot explain.
    #[error("`{file}` is corrupt at offset `{offset}` ({what})")]
    Damaged {
        /// The file.
        file: PathBuf,
        /// Offset in bytes.
        offset: u64,
        /// Description of the corruption.
        what: &'static str,
    },
    /// The directory belongs to another member.
    #[error("data directory `{dir}` belongs to node `{found}`, not to node `{wanted}`")]
    OtherNode {
        /// The data directory.
        dir: PathBuf,
        /// Node the data belongs to.
        found: NodeId,
        /// Node that tried to open it.
        wanted: NodeId,
    },
    /// There is not enough disk space to start.
    #[error("not enough disk space to open data directory `{dir}`; free up space and start again")]
    DiskFull {
        /// The data directory.
        dir: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A file operation failed.
    #[error("cannot access `{file}`")]
    Io {
        /// The file.
        file: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The applied state cannot be opened or rebuilt.
    #[error("cannot open the applied state in `{dir}`")]
    State {
        /// Directory of the applied state.
        dir: PathBuf,
        /// The storage error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// Consensus did not start.
    #[error("cannot start Raft in `{dir}`")]
    Consensus {
        /// The data directory.
        dir: PathBuf,
        /// The cause.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// An error from a read, write or watch.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// This node is not the leader. The write was not applied; send it to the leader.
    #[error("this node is not the leader{}", leader.map_or_else(String::new, |id| format!("; the leader is node `{id}`")))]
    NotLeader {
        /// The leader as far as this node knows.
        leader: Option<NodeId>,
    },
    /// A restricted worker has no manager at the moment. Nothing was changed.
    #[error("this worker cannot reach a manager that has a leader")]
    NoManager,
    /// A restricted worker may not do this. Nothing was changed.
    #[error("this node is a restricted worker: {reason}")]
    Restricted {
        /// What it may not do.
        reason: String,
    },
    /// The keyspace rejected the command; nothing changed.
    #[error(transparent)]
    Refused(Refusal),
    /// The requested revision has been compacted.
    #[error(
        "revision `{requested}` is compacted, history starts at revision `{compacted}`; read the current state and \
         resume from there"
    )]
    Compacted {
        /// Requested revision.
        requested: Revision,
        /// Newest revision that was compacted away.
        compacted: Revision,
    },
    /// There is too little free disk space. The write was not applied; reads still work.
    #[error("no space left in data directory `{dir}`; free up space to resume writes")]
    DiskFull {
        /// The data directory.
        dir: PathBuf,
    },
    /// I/O on the log's disk hangs. The request was not executed; the other members continue
    /// without this one.
    #[error(
        "the disk holding data directory `{dir}` has not responded for `{}` s; use another node if possible",
        after.as_secs()
    )]
    DiskStalled {
        /// The data directory.
        dir: PathBuf,
        /// Duration of the stall.
        after: Duration,
    },
    /// The store was shut down, or stopped after a disk failure. A write in flight may or may not
    /// have been applied.
    #[error("the store is stopped")]
    Stopped,
    /// Reading the applied state failed.
    #[error(
        "cannot read the applied state in `{dir}`: restart the node to rebuild it from the log"
    )]
    Storage {
        /// Directory of the applied state.
        dir: PathBuf,
        /// The storage error.
        source: std::sync::Arc<dyn std::error::Error + Send + Sync>,
    },
    /// A quorum did not answer in time.
    #[error("no quorum: a majority of the voters is not responding")]
    NoQuorum,
    /// No leader is known, and none was elected within the time an election takes. The write was
    /// not applied.
    #[error(
        "no leader for `{}` ms; a majority of the voters `{voters:?}` must be running and reachable",
        silent.as_millis()
    )]
    NoLeader {
        /// Time since this node last heard from a leader.
        silent: Duration,
        /// The current voters.
        voters: Vec<NodeId>,
    },
    /// The write was submitted, but its outcome is unknown. It may still be applied.
    #[error(
        "the write timed out after `{}` ms and may or may not have been applied; read the keys before retrying",
        after.as_millis()
    )]
    Unknown {
        /// Time spent waiting.
        after: Duration,
    },
    /// The request cannot be completed because a member is unreachable.
    #[error(
        "node `{id}` is not responding; check that it is running and that its address is correct"
    )]
    Unreachable {
        /// The member.
        id: NodeId,
    },
    /// The leadership transfer timed out. This node is still the leader, or there is briefly none.
    #[error("leadership transfer timed out; try again when more voters are up")]
    NotTransferred,
    /// The membership change is invalid, or another one is in progress.
    #[error(
        "cannot change membership: the change is empty or names unknown members, or another change is in progress"
    )]
    Membership,
    /// A message from another member cannot be decoded.
    #[error(
        "cannot decode a message from another member; both must run the same or adjacent releases"
    )]
    BadMessage,
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Compacted { requested, compacted } => Self::Compacted { requested, compacted },
            other => Self::Refused(other),
        }
    }
}

/// An error creating, verifying or restoring a backup.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// A file operation failed.
    #[error("cannot access `{file}`")]
    Io {
        /// The file.
        file: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The file is not a backup, was written by a newer build, or is corrupt.
    #[error("`{file}` is not a usable backup")]
    Unusable {
        /// The file.
        file: PathBuf,
        /// The cause.
        source: SnapshotError,
    },
    /// A restricted worker has only a part of the keyspace.
    #[error("this node is a restricted worker; create the backup on a manager")]
    NotAManager,
    /// A restore needs an empty directory.
    #[error("directory `{dir}` is not empty; restore into a new one")]
    NotEmpty {
        /// The directory.
        dir: PathBuf,
    },
    /// The restored directory could not be prepared.
    #[error("cannot prepare data directory `{dir}`")]
    Prepare {
        /// The directory.
        dir: PathBuf,
        /// The cause.
        source: OpenError,
    },
}
