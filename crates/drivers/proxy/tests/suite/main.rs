//! Tests of the proxy and the relay, with real sockets on loopback.

#![allow(clippy::unwrap_used, reason = "a failed setup step should fail the test")]

mod backends;
mod balancers;
mod compression;
mod departures;
mod downloads;
mod guards;
mod limits;
mod loops;
mod quirks;
mod relay;
mod routing;
mod streams;
mod support;
mod telemetry;
mod tls;
mod uploads;
