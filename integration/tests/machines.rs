//! `smrctl machine` sets up and manages bare servers through a real sshd.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "machines/add.rs"]
mod add;
#[path = "machines/course.rs"]
mod course;
#[path = "machines/laptop.rs"]
mod laptop;
#[path = "machines/messages.rs"]
mod messages;
