//! The unmodified `docker` command runs services, stacks and the swarm itself.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "swarm/import.rs"]
mod import;
#[path = "swarm/nodes.rs"]
mod nodes;
#[path = "swarm/secrets.rs"]
mod secrets;
#[path = "swarm/services.rs"]
mod services;
#[path = "swarm/story.rs"]
mod story;
#[path = "swarm/tasks.rs"]
mod tasks;
