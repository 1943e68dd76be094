//! The control API over mutual TLS: authorization, request handling and streaming responses.
//!
//! Start reading at [`Server`], then `routes.rs` (the handlers) and `router.rs` (the middleware).
//! Handlers only translate. Object semantics are in `smr-control`, and anything outside the
//! keyspace comes from the node through [`smr_control::Runtime`].
//!
//! Out of scope: certificates (`smr-pki`) and request semantics (`smr-control`).
//!
//! Invariants: a client without a cluster certificate gets no response; every route is one of
//! [`smr_wire::endpoints`], which drive both authorization and the API description; every error
//! uses the same envelope; request bodies are never logged.

mod api;
mod caller;
mod coalesce;
mod config;
mod connection;
mod docker;
mod extract;
mod in_process;
mod openapi;
mod respond;
mod route;
mod router;
mod routes;
mod server;
mod telemetry;
mod unread_body;
mod webhook;

pub use config::ServerConfig;
pub use docker::{DockerHandler, Relays};
pub use in_process::InProcessApi;
pub use openapi::openapi;
pub use server::Server;
pub use smr_listener::Error;
pub use telemetry::{RenderMetrics, Telemetry, start_telemetry};
pub use webhook::{start_webhook, start_webhook_with_timeout};
