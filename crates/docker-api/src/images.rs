//! Images of all nodes.
//!
//! Reads ask every engine and merge the answers. A change runs on one engine and then records the
//! tags that it made in the keyspace, before the client sees its end. New containers are pinned to
//! the recorded image, and their nodes fetch it.

mod find;
mod recent_pulls;

pub(crate) use find::ClusterImage;
pub(crate) use recent_pulls::RecentPulls;

use crate::route::Route;

pub(crate) const ROUTES: &[Route] = &[];
