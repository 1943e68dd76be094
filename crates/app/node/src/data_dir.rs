//! The data directory of a node: its identity record, backup files and offline operations.
//!
//! Start reading at [`NodeRecord`]. [`restore_backup`] restores a backup into a directory,
//! [`recover`] makes its node the only member of its cluster, [`inspect_local_copy`] reads its cluster state,
//! and [`last_known_cluster`] does so for a corrupt directory.
//!
//! Out of scope: the store's own files (`smr-store`), and keys and certificates (`smr-pki`).
//!
//! Invariants: restore and recovery refuse the directory of a running node, and leave the directory
//! unchanged on failure.
//!
//! # Layout
//!
//! `data.dir` has mode 0700 and is used by one node at a time (`smr.lock` holds its process ID).
//! The only state outside it is the local admin context (`contexts.dir`).
//!
//! | path | contents |
//! | --- | --- |
//! | `node.json` | ID, name, cluster and *epoch* (the number of times the directory was opened) |
//! | `pki/ca.crt` | trusted CAs; `ca.key` exists only until the founder has stored it, encrypted, in the keyspace |
//! | `pki/node.key`, `pki/node.pem` | the node's permanent key, and its automatically renewed certificate |
//! | `pki/data.key` | the cluster-wide key that encrypts confidential values; **without it they cannot be read, even from a backup** |
//! | `pki/data.keys` | all data keys, once the key has been rotated; the earlier ones open earlier backups |
//! | `pki/digest.key` | the key of the digests in the labels of containers, on a node that is or was a restricted worker |
//! | `mirror/` | in place of `store` and the data keys on a restricted worker: its rows, their keys, and the CA of its local API |
//! | `store/format`, `store/lock` | format version and node ID; lock file |
//! | `store/wal/*.wal` | the log: checksummed frames in preallocated, recycled files, synced before an entry counts |
//! | `store/snapshots/` | the newest snapshot, which together with the log rebuilds everything |
//! | `store/state/` | sled with the applied keyspace and its log position, and `history/` with old revisions; the newest changes are only in memory; synced only on close, never the only copy |
//! | `overlay.key`, `overlay.key.next`, `overlay.subnet` | the WireGuard key, which never leaves the node; its successor during a rotation; the node's last subnet |
//! | `logs/`, `audit/`, `backup/` | output of removed containers; the audit log; backups being sent to clients, emptied at startup |
//! | `seeds/` | digests of the files that 0.6 seeded into each replica's volumes, until they are imported into the keyspace |
//! | `fences/` | the replicas whose data another node may take over; after a start, they wait for a quorum |
//! | `take-over-leases.json`, `undone-take-overs.json` | the take-overs that the node undoes if it is cut off, and those that it has undone |
//! | `volumes.json` | a manager's records of its own volumes and copies, which it adds to a restored state |
//! | `images.json` | the images that the node pulled or copied; if lost, its cleanup never removes them |
//! | `gitops/` | caches of Git repositories |
//! | `upgrade.json` | the binary on trial and the previous one; removed on confirmation |
//! | `swarm.json` | the addresses that `docker swarm init` or `join` chose; they replace defaults of the configuration |
//! | `next/`, `until-<time>/` | the state that `docker swarm join` or `leave` is preparing, and the one it has replaced |
//! | `store.until-<time>` | state moved aside by `smr backup restore --force` or `smr recover` |

mod backup;
mod damage;
mod local_copy;
mod lock;
mod record;
mod recover;

use std::path::PathBuf;

use smr_config::Config;

pub(crate) use backup::complete_backup;
pub use backup::{RestoreParams, backup_has_data_key, restore_backup, verify_backup};
pub use damage::last_known_cluster;
pub(crate) use damage::repair_advice;
pub use local_copy::{LocalCopy, MemberAddress};
pub(crate) use record::NodeRecord;
pub use recover::{inspect_local_copy, recover};

/// The default node ID, that of a cluster's first node.
pub(crate) const FIRST_NODE: u64 = 1;
/// File in `pki` with the cluster key that encrypts confidential values.
pub(crate) const DATA_KEY: &str = "data.key";

/// Returns the directory of a node's replicated state.
pub(crate) fn store_dir(config: &Config) -> PathBuf {
    config.data.dir.join("store")
}
