//! The data of replicas: where volumes are, and what users ask of backups, copies and scheduled jobs.
//!
//! Here belongs what stores such a request, in one transaction with its event. `smr-operations` decides, and
//! `smr-leader` and `smr-agent` carry it out.

pub(crate) mod copies;
pub(crate) mod forget;
pub(crate) mod jobs;
pub(crate) mod node_volumes;
pub(crate) mod operations;
pub(crate) mod plans;
pub(crate) mod project_backups;
pub(crate) mod project_files;
pub(crate) mod projects;
pub(crate) mod volume_placement;
pub(crate) mod volumes;

use crate::Control;

/// Reads and changes where data is, and what is done with it. [`Control::data`] returns it.
#[derive(Debug, Clone, Copy)]
pub struct DataHandle<'a> {
    control: &'a Control,
}

impl Control {
    /// Returns the handle for volumes, backups, copies and scheduled jobs.
    pub fn data(&self) -> DataHandle<'_> {
        DataHandle { control: self }
    }
}
