//! The guards of `docs/security.md`: limits on what a client can cost, masks, and revocation.

mod admission;
mod cost;
mod generated;
mod markers;
mod routes;
