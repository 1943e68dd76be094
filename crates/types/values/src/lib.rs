//! The values that definitions are made of, each with its parser and its error messages: sizes,
//! durations, file modes, placement constraints, patterns and text as people save it.
//!
//! Other crates use them through the re-exports of `smr-model`. This crate does no I/O.

pub mod constraint;
pub mod mode;
pub mod natural;
pub mod pattern;
pub mod quantity;
pub mod suggest;
pub mod text;
pub mod visible;
