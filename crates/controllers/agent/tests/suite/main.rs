//! Agent tests with a real store and the in-memory engine: applied objects become containers
//! despite container, engine and agent failures.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod assign;
mod changes;
mod data;
mod dependencies;
mod digests;
mod engine;
mod failures;
mod hooks;
mod image_cleanup;
mod images;
mod infrastructure;
mod inventory;
mod kept;
mod lifecycle;
mod moves;
mod overlays;
mod random;
mod release_images;
mod replace;
mod reports;
mod resolver;
mod seeds;
mod support;
mod volumes;
mod volumes_from;
