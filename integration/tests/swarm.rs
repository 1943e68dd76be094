//! The unmodified `docker` command runs services, stacks and the swarm itself.

mod import;
mod neighbors;
mod nodes;
mod secrets;
mod services;
mod socket;
mod story;
mod tasks;
