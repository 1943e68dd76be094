//! Tests of the client against pebble and a scripted server, both on loopback.
#![allow(clippy::unwrap_used, reason = "tests")]

mod pebble;
mod responses;
