//! Tests of alerts on a real store, delivered to mock servers on loopback.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod company_ca;
mod one_answer;
mod receivers;
mod servers;
mod telling;
