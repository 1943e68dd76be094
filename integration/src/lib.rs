//! The harness for tests and benchmarks against real engines: a private dockerd in its own network
//! namespace, images built from Debian packages, and the real `smr` binary.
//!
//! Start reading at [`Lab`], then [`Node`]. The product does not use this crate; `xtask` uses
//! [`images`] and [`docker`] for `up` and the benchmarks. It needs no registry and no internet
//! access beyond the machine's package mirror.

#![expect(clippy::print_stderr, reason = "the harness prints to the terminal")]

mod arm_compiler;
mod backup_server;
pub mod browser;
mod cache;
mod client;
mod cluster;
pub mod compose;
pub mod cpu;
mod dashboard;
mod declarative_tools;
mod developer;
pub mod docker;
mod docker_version;
pub mod events;
pub mod figures;
mod firewalld;
mod git_server;
pub mod http;
pub mod images;
mod lab;
pub mod memory;
mod netns;
mod node;
mod node_image;
mod packages;
mod pebble;
mod peers;
mod ports;
pub mod process;
mod random;
mod ready;
pub mod registry;
mod released;
mod rig;
mod servers;
mod sops;
pub mod vm;
mod wait;

pub use arm_compiler::arm_compiler;
pub use backup_server::BackupServer;
pub use client::{Client, Output};
pub use cluster::Cluster;
pub use dashboard::Dashboard;
pub use declarative_tools::DeclarativeTools;
pub use developer::Developer;
pub use docker::Docker;
pub use docker_version::{DockerPrograms, DockerVersion};
pub use firewalld::Firewalld;
pub use git_server::{GitRepository, GitServer, LOGIN, Launcher};
pub use lab::{Lab, in_namespace};
pub use netns::{enter_network, in_network};
pub use node::{Node, client_binary, clock_library, next_binary, smr_binary};
pub use node_image::NodeForm;
pub use pebble::{Pebble, PebbleOptions};
pub use peers::{
    CondaPackage, CurrentProgram, Daemon, DebianPackage, prepare_peers, program_version,
};
pub use ports::free_port;
pub use random::Random;
pub use ready::ReadySocket;
pub use registry::Registry;
pub use released::{RELEASES, ReleasedCommit, released_binary};
pub use rig::{Link, Rig};
pub use servers::prepare_servers;
pub use sops::{SOPS_KEY, sops_encrypt};
pub use vm::Vm;
pub use wait::{pace, time_allowance, wait};
