//! Problems and alerts: what is wrong in the cluster, and who is notified of it.
//!
//! Start reading at `condition.rs`, the one pure function that makes the list of problems.
//! `smrctl status`, alerts, metrics and the dashboard only show that list. It reads stored states, and
//! the troubles that each node sees and stores (`troubles.rs`).
//!
//! On the leader, `controller.rs` watches the keyspace, `state.rs` fires and resolves alerts, and
//! `notifier.rs` sends them: `message.rs` and `webhook.rs` format a message, and `deliver.rs` and
//! `mail.rs` deliver it. Without a leader, or with one that cannot write, `unstored.rs` notifies the
//! receivers of that.
//!
//! Listing alerts is in `smr-control`, and leadership in `smr-leader`.
//!
//! Invariants:
//!
//! - The leader persists the intent to send first, so the next one can send the resolution of every
//!   alert that may have been announced.
//! - Delivery is at least once: a message may be duplicated.
//! - Nothing is queued; each message is built from the present alerts when it is sent.
//! - No URL, token or password appears in a status, an error or the log.
//! - A node writes its troubles when one begins or ends, never per request.

mod alerting;
mod condition;
mod controller;
mod deliver;
mod mail;
mod message;
mod notifier;
mod outcome;
mod receivers;
mod state;
mod stored_receivers;
mod stranded;
mod troubles;
mod unstored;
mod webhook;

pub use alerting::Alerting;
pub use stored_receivers::receiver_specs;
pub use troubles::{ControlPortProbe, Observations, report_troubles};
