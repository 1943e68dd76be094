//! Headers and media types of the control API, and short names for some paths of its
//! [`endpoints`]. A new endpoint needs nothing here.

pub use crate::content::{MULTIPLEXED, NDJSON};
use crate::endpoints;

/// The path of [`endpoints::APPLY`].
pub const APPLY: &str = endpoints::APPLY.route.path;
/// The path of [`endpoints::LIST_OBJECTS`].
pub const OBJECTS: &str = endpoints::LIST_OBJECTS.route.path;
/// The path of [`endpoints::LIST_EVENTS`].
pub const EVENTS: &str = endpoints::LIST_EVENTS.route.path;
/// The path of [`endpoints::WATCH`].
pub const WATCH: &str = endpoints::WATCH.route.path;
/// The path of [`endpoints::LIST_GITOPS`].
pub const GITOPS: &str = endpoints::LIST_GITOPS.route.path;
/// The path of [`endpoints::LIST_VOLUMES`].
pub const VOLUMES: &str = endpoints::LIST_VOLUMES.route.path;
/// The path of [`endpoints::FORGET_VOLUMES`].
pub const VOLUMES_OF: &str = endpoints::FORGET_VOLUMES.route.path;
/// The path of [`endpoints::CREATE_BACKUP`].
pub const BACKUP: &str = endpoints::CREATE_BACKUP.route.path;
/// The path of [`endpoints::CONNECT`].
pub const CONNECT: &str = endpoints::CONNECT.route.path;

/// Response header of [`endpoints::READ_LOGS`]: a comma-separated list of the filter parameters
/// that this node supports. A client of 0.6 refuses to filter without it.
pub const LOG_FILTERS_HEADER: &str = "smr-log-parameters";
/// Request header of [`BACKUP`]: a lock that the caller derives from a passphrase. The data key is
/// stored in the backup under this lock.
pub const BACKUP_LOCK: &str = "smr-backup-lock";
/// The action that deletes a `gitops` object but keeps the objects it created.
pub const GITOPS_RELEASE: &str = "release";
