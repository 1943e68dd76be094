//! The cluster and its nodes: members, statuses, restricted workers, and the way to their engines.
//!
//! Here belongs what reads them. `smr-cluster-admin` changes members and settings.

pub(crate) mod cache;
pub(crate) mod cluster;
pub(crate) mod engine_relay;
pub(crate) mod members;
pub(crate) mod neighbours;
pub(crate) mod views;
pub(crate) mod workers;

use crate::Control;

/// Reads the nodes, and asks their engines. [`Control::nodes`] returns it.
#[derive(Debug, Clone, Copy)]
pub struct NodesHandle<'a> {
    control: &'a Control,
}

impl Control {
    /// Returns the handle for members, their statuses and their engines.
    pub fn nodes(&self) -> NodesHandle<'_> {
        NodesHandle { control: self }
    }
}
