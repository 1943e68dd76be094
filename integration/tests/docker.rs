//! The unmodified `docker` command runs the cluster.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "docker/cases.rs"]
mod cases;
#[path = "docker/clients.rs"]
mod clients;
#[path = "docker/compose.rs"]
mod compose;
#[path = "docker/create.rs"]
mod create;
#[path = "docker/images.rs"]
mod images;
#[path = "docker/life.rs"]
mod life;
#[path = "docker/networks_volumes.rs"]
mod networks_volumes;
#[path = "docker/reach.rs"]
mod reach;
#[path = "docker/see.rs"]
mod see;
#[path = "docker/story.rs"]
mod story;
