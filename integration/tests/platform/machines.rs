//! `smrctl machine` sets up and manages bare servers through a real sshd.

mod add;
mod client;
mod course;
mod guides;
mod hook;
mod laptop;
mod messages;
mod nat;
