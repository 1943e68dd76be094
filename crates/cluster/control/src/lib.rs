//! The object API over the keyspace: the one place that validates, encrypts, proposes, lists and
//! streams objects for all API frontends.
//!
//! Start reading at [`Control`]. Every apply is an [`ApplyRequest`] (`apply.rs`). Its plan
//! compares it with the stored objects, checks ownership and encrypts confidential values. Objects,
//! events and the rows of projects are one transaction, guarded by the revisions it read. Agents read
//! [`DecryptedObject`]s and submit [`Report`]s.
//!
//! The crate also holds state shared between nodes: the generations of `containers` objects
//! (`history.rs`), the leader's decisions ([`AssignmentBatch`], written only within its term), user
//! control of rollouts, and placement explanations and plans ([`ClusterView`]). [`ReplicaView`]
//! gives one view per replica, even while it moves between nodes. [`Control::with_stale_reads`] returns a
//! handle for stale reads from the local copy.
//!
//! Rows of the tables in `smr-keyspace` are read in `rows.rs` and changed with [`Control::update`].
//! [`Control::network`] returns the handle for the overlay's state: leases, keys and the range.
//! [`Runtime`] and [`EngineRelay`] declare what a node answers without the keyspace.
//!
//! Not here: changes to members, tokens, certificates and settings (`smr-cluster-admin`), HTTP and
//! roles (`smr-server`), running containers (`smr-agent`), storage (`smr-store`).
//!
//! Invariants: a request with an error in any document changes nothing; unchanged objects are not
//! written; a confidential value is stored only encrypted, and returned only masked unless
//! explicitly requested (`reveal`); a network or volume can be deleted only together with the
//! containers that use it.

mod actor;
mod alerts;
mod apply;
pub mod audit;
mod cluster;
mod control;
mod diff;
mod digests;
mod documents;
mod encryption;
mod endpoint_mode;
mod engine_relay;
mod error;
mod event_ring;
mod events;
mod explain;
mod finished_replicas;
mod generation_inputs;
mod gitops;
mod gitops_record;
mod hazards;
mod history;
mod images;
mod in_use;
mod ingress;
mod inventory;
mod kept_files;
pub mod log_lines;
mod lookup_impact;
mod lookups;
mod members;
mod neighbours;
mod network;
mod next_generation;
mod node_cache;
mod node_states;
mod node_volumes;
mod nodes;
mod normalize;
mod objects;
mod operations;
mod origin;
mod owners;
mod placement;
mod platforms;
mod pre_start;
mod projects;
mod propose;
mod pushed_images;
mod record;
mod reflector;
mod registries;
mod release;
mod replaced_mounts;
mod replicas;
mod report;
mod rollback;
mod rollouts;
mod rows;
mod runs;
mod runtime;
mod selector;
mod socket_roles;
mod steps;
mod stops;
mod stream;
mod take_overs;
mod templates;
mod update;
mod verdicts;
mod volumes;
mod watch;
mod withheld;
mod workers;

pub use actor::Actor;
pub use apply::{ApplyRequest, ComposeInput, Home, OrphanPolicy, Precondition};
pub use control::now;
pub use control::{Control, ObjectSnapshot, Options};
pub use engine_relay::{
    EngineRelay, PORT_TUNNEL_PATH, RelayBody, RelayChunks, RelayError, TUNNEL, TUNNEL_BODY_LENGTH,
    multiplexed_frame, read_whole, whole_frames,
};
pub use error::{ClusterError, Error, LinkProblem, TokenProblem};
pub use explain::ClusterView;
pub use generation_inputs::GenerationInputs;
pub use gitops::{PendingRequest, read_definitions};
pub use hazards::StoredHazard;
pub use history::KEPT_GENERATIONS;
pub use images::keepers::ImageToKeep;
pub use kept_files::{KeptArchive, MAX_KEPT_FILES_BYTES};
pub use neighbours::EngineAnswer;
pub use network::{
    HostReservations, LeaseError, Listening, NetworkHandle, NetworkState, OverlayNetwork,
    OwnAnnouncement, PendingPeers, RangeChangePlan,
};
pub use placement::{Assignments, Written};
pub use platforms::declared_platforms;
pub use projects::ProjectData;
pub use pushed_images::PushedImage;
pub use record::{DecryptedObject, Disclosure};
pub use reflector::{Change, Reflector, read};
pub use registries::{LookupFailure, Registries};
pub use replicas::ReplicaView;
pub use report::Report;
pub use rollouts::Rollouts;
pub use runtime::{
    AlertReceivers, Backups, ExecInput, ExecOutput, ExecSession, History, Images, LogChunk,
    NetworkControl, NodeState, Programs, ReplicaSample, ReplicaStreams, Repositories,
    ResourceUsage, Runtime, TakeOvers,
};
pub use selector::Selector;
pub use smr_placement::{
    AssignmentBatch, GroupName, RecordedImage, TagImages,
    release::{RollbackCause, is_rollback_unstored},
};
pub use smr_scheduler::{platform_arch, runs_natively};
pub use take_overs::{OpenedPorts, TakingOver};
pub use update::Transaction;
pub use volumes::ClaimError;
pub use volumes::{put_or_delete as store_volumes, view as volume_view};
pub use withheld::Withheld;
pub use workers::Manager;
