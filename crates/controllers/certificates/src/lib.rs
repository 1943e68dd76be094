//! Certificates for the host names of routes: the leader obtains and renews them, the keyspace
//! holds them, and every node serves them.
//!
//! Start reading at [`Controller`], which runs on the leader. For each host it asks `plan.rs` for
//! the next step and runs it as a job (`job.rs`). [`watch_served`] runs on every node and yields the
//! certificates and challenge responses for its proxy. `api.rs` and `settings.rs` implement the
//! requests of the control API.
//!
//! Not here: the ACME protocol and its schedule (`smr-acme`), keys and signing (`smr-pki`),
//! listeners (`smr-proxy`).
//!
//! Invariants:
//!
//! - Private keys are stored only encrypted, bound to the key of their record.
//! - An order, its key and its challenge are stored before the CA is asked to validate, so the next
//!   leader continues the order instead of creating another.
//! - The controller writes only in its term, and only if the record is unchanged since it was read.
//! - Without routes, nothing is written and nothing is polled.
//! - This crate has no default CA: without a directory from its caller or from the cluster's
//!   settings, it makes no request.

mod accounts;
mod api;
mod controller;
mod dns_hook;
mod encrypted;
mod failure;
mod interim;
mod job;
mod plan;
mod rotation;
mod served;
mod settings;
mod site;
mod sites;
mod status;
mod term;
mod web_authority;

pub use api::{
    certificate_statuses, closed_ports, list_routes, request_renewal, route_statuses, web_root,
};
pub use controller::Controller;
pub use rotation::replace_route_keys;
pub use served::{Pem, Served, watch_served};
pub use settings::{acme_settings, change_acme_settings};
pub use smr_acme::LETS_ENCRYPT;
pub use term::{Options, Surroundings};
