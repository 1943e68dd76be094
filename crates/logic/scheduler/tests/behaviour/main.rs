//! Black-box tests of the scheduler's decisions.

mod chunks;
mod disk_space;
mod failover;
mod gathering;
mod image_platforms;
mod overlay;
mod properties;
mod rules;
mod support;
