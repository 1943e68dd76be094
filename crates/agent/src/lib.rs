//! What a node does about the objects in the keyspace: looks at full state, plans, acts on the
//! engine, reports.
//!
//! Start reading at [`Agent`], then `control_loop.rs`, the one loop that drives the replica controller. Which replicas the news
//! concern and what is done about them is decided there, in `smr-replicas` and `smr-reconcile`; this crate tells it what
//! happened, fetches what it needs and carries out what it says. Every wake-up leads to the same look at full
//! state, so a lost notification costs time and nothing else.

mod actions;
mod agent;
mod container_routes;
mod control_loop;
mod debug_log;
mod endpoint_publisher;
mod health_output;
mod host;
mod image_source;
mod images;
mod infrastructure;
mod log_filter;
mod monitor;
mod network;
mod one_offs;
mod past_logs;
mod probes;
mod published_ports;
mod records;
mod replica_files;
mod replica_streams;
mod reporter;
mod seen;
mod volume_lister;
mod volume_seeds;
mod volumes;

pub use agent::{Agent, EngineStatus, Networks, Options};
pub use container_routes::{Interior, Way};
pub use debug_log::DebugLog;
pub use endpoint_publisher::{DrainBarrier, Withdrawn};
pub use host::Host;
pub use image_source::{Holder, OtherNodesImages, image_offers};
pub use network::{
    CLUSTER, CLUSTER_GROUP, ClusterNetwork, NodeNetwork, Resolver, bridge_address, cluster_network,
};
pub use one_offs::OneOffs;
pub use past_logs::PastLogs;
pub use published_ports::HostPorts;
pub use replica_streams::LocalReplicas;
pub use volume_seeds::VolumeSeeds;
