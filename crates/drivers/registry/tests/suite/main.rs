//! Tests of packs and signatures against a real registry and a mock.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod packs;
mod protocol;
mod signatures;
mod support;
