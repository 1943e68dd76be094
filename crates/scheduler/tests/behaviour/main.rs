//! Black-box tests of the scheduler's decisions.

mod chunks;
mod image_platforms;
mod properties;
mod rules;
mod support;
