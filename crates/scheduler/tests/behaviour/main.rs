//! Black-box tests of the scheduler's decisions.

mod chunks;
mod properties;
mod rules;
mod support;
