//! What has happened: events, watches, alerts and the audit log.
//!
//! Here belongs what lists or streams changes, whichever subject they have.

pub(crate) mod alerts;
pub mod audit;
pub(crate) mod log;
pub(crate) mod stream;
pub(crate) mod watch;

use crate::Control;

/// Reads what has happened. [`Control::events`] returns it.
#[derive(Debug, Clone, Copy)]
pub struct EventsHandle<'a> {
    control: &'a Control,
}

impl Control {
    /// Returns the handle for events, watches and alerts.
    pub fn events(&self) -> EventsHandle<'_> {
        EventsHandle { control: self }
    }
}
