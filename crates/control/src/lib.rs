//! The object API over the keyspace: one place that validates, seals, proposes, lists and streams,
//! whatever the front in front of it.
//!
//! Start reading at [`Control`]. What users change goes through one proposer (`propose.rs`): it
//! compares with what is stored, checks the owner, seals confidential values and writes objects
//! and their events in one transaction guarded by the revisions it looked at. Agents read
//! [`OpenObject`]s and hand in [`Report`]s.
//!
//! What several nodes share is in here too: every generation of a `containers` object
//! (`history.rs`), the leader's decisions ([`AssignmentBatch`], written under its term only), rollouts
//! as people steer them, placement explained and planned ([`ClusterView`]). Whoever shows replicas uses
//! [`ReplicaView`], one per replica, whatever nodes it is on its way between.
//! [`Control::reading`] makes a handle whose reads are answered from the local copy at once.
//!
//! The cluster is described here too: members, join tokens, certificates, authorities, settings. Each
//! change to it is one transaction that compares what was decided on and writes an event; whoever
//! passes the time in decides what has expired.
//!
//! Not here: HTTP and roles (`smr-server`), what containers become (`smr-agent`), storage
//! (`smr-store`).
//!
//! Invariants: a request with a mistake in any document changes nothing; what is the same already
//! is not written; a confidential value reaches the store only sealed, and leaves only masked
//! unless it is asked for by name (`reveal`); a network or volume goes only together with the
//! containers that use it.

mod alerts;
mod apply;
mod authorities;
mod certificates;
mod cluster;
mod control;
mod dashboard;
mod diff;
mod documents;
mod encryption;
mod ended;
mod endpoint_mode;
mod error;
mod events;
mod explain;
mod force_new_cluster;
mod forks;
mod gitops;
mod gitops_record;
mod history;
mod images;
mod inventory;
mod lookups;
mod mark;
mod members;
mod network;
mod new_fields;
mod node_states;
mod node_volumes;
mod nodes;
mod normalize;
mod objects;
mod origin;
mod owners;
mod placement;
mod projects;
mod propose;
mod pushed_images;
mod record;
mod reflector;
mod renew;
mod replicas;
mod report;
mod rollouts;
mod runtime;
mod selector;
mod settings;
mod steps;
mod stops;
mod stream;
mod templates;
mod tokens;
mod users;
mod volume_places;
mod volumes;
mod watch;

pub use control::{Actor, Control, Loaded, Options};
pub use error::{ClusterError, Error, LinkProblem, TokenProblem};
pub use explain::ClusterView;
pub use gitops::{Requested, read_definitions};
pub use history::GENERATIONS;
pub use images::Registries;
pub use mark::Mark;
pub use members::{MemberFacts, Registration, RegistrationRefused, RemovedMember};
pub use network::{
    Ground, Hearers, Judged, LeaseError, Listening, NetworkState, OverlayNetwork, OwnAnnouncement,
    network_objects,
};
pub use nodes::RemovedNode;
pub use origin::ApplyOptions;
pub use placement::{Assignments, Written, decode_assignment};
pub use pushed_images::PushedImage;
pub use record::{Disclosure, OpenObject};
pub use reflector::{Change, Reflector, read};
pub use replicas::ReplicaView;
pub use report::Report;
pub use rollouts::{Rollouts, decode_rollout};
pub use runtime::{
    AlertReceivers, Backups, ExecInput, ExecOutput, ExecSession, Images, LogChunk, NetworkControl,
    NodeState, Programs, ReplicaStreams, Repositories, ResourceUsage, Runtime,
};
pub use selector::Selector;
pub use smr_model::keyspace;
pub use smr_placement::{AssignmentBatch, GroupName};
pub use volumes::{ClaimError, decode_location};
