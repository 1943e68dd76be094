//! Implements `smr_control::Runtime`: the API operations that do not use the keyspace. Requests for
//! this node are served locally, and others are forwarded to the target node's control API.
//!
//! Start reading at [`OtherNodes`]; each other module implements one trait.
//!
//! Out of scope: the network (`smr-network`), backups and the components themselves (`smr-node`,
//! `smr-agent`).
//!
//! Invariants: a request is forwarded at most once; an unresponsive node is reported by name and
//! does not block the others.

mod alerts;
mod engines;
mod history;
mod images;
mod neighbours;
mod other_nodes;
mod programs;
mod registries;
mod replicas;
mod repositories;
mod state;
mod take_overs;
mod usage;

pub use alerts::LeadersReceivers;
pub use engines::{NodeEngines, OpenStreams, serve_relayed};
pub use history::NodeHistory;
pub use images::{NodeImages, OwnImages, PeerImages};
pub use neighbours::watch_neighbours;
pub use other_nodes::OtherNodes;
pub use programs::NodePrograms;
pub use registries::EngineRegistries;
pub use replicas::AllReplicas;
pub use repositories::NodeRepositories;
pub use state::RunningNode;
pub use take_overs::{LocalUndos, NodeTakeOvers};
pub use usage::UsageSampler;
