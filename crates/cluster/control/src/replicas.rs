//! Replicas: their statuses and assignments, stops and starts, and their logs.
//!
//! Here belongs what concerns single replicas, and changes no definition.

pub(crate) mod explain;
pub(crate) mod finished;
pub(crate) mod kept_files;
pub mod log_lines;
pub(crate) mod placement;
pub(crate) mod report;
pub(crate) mod starts;
pub(crate) mod stops;
pub(crate) mod survival;
pub(crate) mod views;

use crate::Control;

/// Reads, places, starts and stops replicas. [`Control::replicas`] returns it.
#[derive(Debug, Clone, Copy)]
pub struct ReplicasHandle<'a> {
    control: &'a Control,
}

impl Control {
    /// Returns the handle for replicas: their statuses, placement, stops and logs.
    pub fn replicas(&self) -> ReplicasHandle<'_> {
        ReplicasHandle { control: self }
    }
}
