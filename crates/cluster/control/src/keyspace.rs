//! How this crate reads and writes the keyspace. These are the only operations of [`Control`](crate::Control)
//! itself that all subjects share.
//!
//! Here belongs what knows no table's meaning.

pub(crate) mod commit;
pub(crate) mod planner;
pub(crate) mod reflector;
pub(crate) mod rows;
pub(crate) mod update;
