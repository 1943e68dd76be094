//! Alerts: detects problems in the cluster and notifies receivers.
//!
//! Start reading at [`Alerting`]. On the leader, `controller.rs` watches the keyspace and calls
//! pure functions of state and time: `condition.rs` finds problems, `state.rs` fires and resolves
//! alerts and tracks notifications, and `message.rs` and `webhook.rs` format them. `deliver.rs` and
//! `mail.rs` send them.
//!
//! Listing alerts is in `smr-control`, and leadership in `smr-leader`.
//!
//! Invariants:
//!
//! - The intent to send is persisted first, so the next leader can send the resolution of every
//!   alert that may have been announced.
//! - Delivery is at least once: a message may be duplicated.
//! - Nothing is queued; each message is built from the stored state when it is sent.
//! - No URL, token or password appears in a status, an error or the log.

mod condition;
mod controller;
mod deliver;
mod mail;
mod message;
mod state;
mod webhook;

pub use controller::Alerting;
