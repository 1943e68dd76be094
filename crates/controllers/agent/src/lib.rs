//! The node agent: reconciles the local container engine with the objects in the keyspace and
//! reports statuses.
//!
//! Start reading at [`Agent`], then `control_loop.rs`, the loop that drives the replica controller.
//! The decisions are made in `smr-replicas` and `smr-reconcile`; this crate feeds them events,
//! fetches their inputs and executes their commands. Reconciliation is level-triggered, so a lost
//! notification only causes a delay.

mod actions;
mod agent;
mod all_networks;
mod container_routes;
mod control_loop;
mod controller_handle;
mod convert;
mod copies;
mod data;
mod debug_log;
mod drain;
mod endpoint_publisher;
mod engine_disk;
mod helpers;
mod hooks;
mod host;
mod image_digests;
mod image_source;
mod infrastructure;
mod jobs;
mod kept_files;
mod log_filter;
mod log_lines;
mod message;
mod monitor;
mod network;
mod one_offs;
mod past_logs;
mod pause_guard;
mod probes;
mod published_ports;
mod records;
mod replica_files;
mod replica_streams;
mod reporter;
mod shared_storage;
mod sockets;
mod volume_checks;
mod volume_lister;
mod volume_seeds;
mod volumes;
mod volumes_from;

pub use agent::{Agent, Options};
pub use container_routes::{RequiredRoute, RouteInstaller};
pub use copies::{Chunks, CopyOptions, CopyReceiver, CopyTransport};
pub use debug_log::DebugLog;
pub use drain::{DrainBarrier, Drained, Missing, Withdrawn};
pub use engine_disk::{CleanupLimits, EngineDisk};
pub use hooks::stop as stop_with_hooks;
pub use host::Host;
pub use image_source::{ImageHolder, OtherNodesImages, image_offers};
pub use monitor::EngineStatus;
pub use network::{
    CLUSTER, CLUSTER_GROUP, ClusterNetwork, Networks, NodeNetwork, Resolver, bridge_address,
    cluster_network,
};
pub use one_offs::OneOffs;
pub use past_logs::{LogLimits, PastLogs};
pub use pause_guard::{PAUSE_GUARD_ARGUMENT, guard_pause};
pub use published_ports::HostPorts;
pub use replica_streams::LocalReplicas;
pub use volume_seeds::VolumeSeeds;
