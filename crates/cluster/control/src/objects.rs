//! Objects of every kind: applying, reading and deleting them, and their history.
//!
//! Here belongs what carries out a request for an object. What that request may do, and what it writes,
//! is planned in `smr-planning`.

pub(crate) mod apply;
pub(crate) mod delete;
pub(crate) mod documents;
pub(crate) mod encrypt_old_records;
pub(crate) mod hazards;
pub(crate) mod history;
pub(crate) mod in_use;
pub(crate) mod inventory;
pub(crate) mod lookups;
pub(crate) mod mask_old_errors;
pub(crate) mod purge;
pub(crate) mod queries;
pub(crate) mod request;
pub(crate) mod selector;
pub(crate) mod templates;
pub(crate) mod withheld;

use crate::Control;

/// Applies, reads and deletes objects. [`Control::objects`] returns it.
#[derive(Debug, Clone, Copy)]
pub struct ObjectsHandle<'a> {
    control: &'a Control,
}

impl Control {
    /// Returns the handle for applying, reading and deleting objects.
    pub fn objects(&self) -> ObjectsHandle<'_> {
        ObjectsHandle { control: self }
    }
}
