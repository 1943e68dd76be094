//! Builds a node from its configuration, starts its components in order and stops them in reverse.
//!
//! Start reading at [`run`]. Components do not depend on each other. They are wired together here,
//! with plain data or through a trait that the consumer declares.

mod cluster;
mod copy_transport;
mod dashboard;
mod data_dir;
mod disk;
mod former_membership;
mod identity;
mod init;
mod join;
mod key_rotation;
mod known_members;
mod listen;
mod local_data;
mod logging;
mod node_status;
mod online_backup;
mod peer_registration;
mod peers;
mod probe;
mod recovery;
mod removal;
mod removal_claims;
mod repository;
mod route_certificates;
mod run;
mod start_timeout;
mod swarm;
mod telemetry;
mod transport;
mod uninstall;
mod web_certificate;
mod worker;

pub use data_dir::{
    LocalCopy, MemberAddress, RestoreParams, backup_has_data_key, inspect_local_copy,
    last_known_cluster, recover, restore_backup, verify_backup,
};
pub use init::run_as_init;
pub use run::run;
pub use smr_agent::{PAUSE_GUARD_ARGUMENT, guard_pause};
pub use smr_upgrade::Trial;
pub use uninstall::{Volumes, purge_network, uninstall};
