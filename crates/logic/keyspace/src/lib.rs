//! The tables of the keyspace. All keys are built and parsed here.
//!
//! Start reading at `tables.rs`, which declares each table once: its prefix, the types of its keys
//! and values, and its [`Rules`]. A [`Table`] gives the [`RowKey`] of a row, which builds the
//! compares and operations of a transaction, and [`Span`]s of rows to list or watch. Every stored
//! JSON value is read through [`decode`], which logs those that are unreadable.
//!
//! Not here: reading and writing (`Control::row`, `Control::rows` and `Control::update` in
//! `smr-control`), and revisions and history (`smr-state`).
//!
//! Invariants: no two tables overlap; the text of a key never changes, because it is stored and
//! encrypted values are bound to it; an unreadable row is never reported as absent.

mod change;
mod key;
mod members;
mod row;
mod rules;
mod table;
mod tables;
#[cfg(test)]
mod tests;
mod values;

pub use change::{Change, list_together};
pub use key::{AsKey, Group, ImageName, Key, OfService, Padded, Service, Text, service_of};
pub use members::no_member_stopped_since;
pub use row::{DecodeError, Row, decode, encode, unreadable_rows};
pub use rules::{Layout, Rules, WorkerView, Writer};
pub use table::{Raw, RowKey, Span, Table, spanning};
pub use tables::*;
pub use values::{KeysApplied, ProjectName, RemovedMember, RotationRequest};

/// The end of a reference to a row that a restricted worker does not get, although a change of that row
/// may give it more. No key has it.
pub const WITHHELD: &str = "\n";
