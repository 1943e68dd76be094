//! The object API over the keyspace, which all frontends and controllers share. It waits for read barriers,
//! asks registries and engines, has `smr-planning` plan a change, and commits it.
//!
//! Start reading at [`Control`]. It has the keyspace itself: rows, [`Control::update`] and barriers. Each other
//! folder is a subject, with a handle that offers only its operations, such as [`Control::objects`]. An apply
//! begins in `objects/apply.rs`. [`Runtime`] and [`EngineRelay`] declare what a node answers without the keyspace.
//!
//! Not here: what a change may do and what it writes (`smr-planning`), changes to members, tokens, certificates
//! and settings (`smr-cluster-admin`), HTTP and roles (`smr-server`), running containers (`smr-agent`), storage
//! (`smr-store`), and what only one controller needs, which is in that controller.
//!
//! Invariants: a request with an error in any document changes nothing; a plan is committed only if the rows
//! that it depends on are unchanged; a confidential value is returned only masked unless it is explicitly
//! requested (`reveal`).

mod control;
mod data;
mod error;
mod events;
mod images;
mod keyspace;
mod network;
mod nodes;
mod objects;
mod projects;
mod releases;
mod replicas;
mod runtime;

pub use control::{Control, Options, now};
pub use data::{
    DataHandle,
    volumes::{ClaimError, store_volumes, volume_view},
};
pub use error::{
    Error,
    cluster::{ClusterError, LinkProblem, TokenProblem},
};
pub use events::{EventsHandle, audit};
pub use images::{
    ImagesHandle,
    keepers::ImageToKeep,
    platforms::declared_platforms,
    registries::{LookupFailure, Registries},
};
pub use keyspace::{
    planner::DataCipher,
    reflector::{Change, Reflector, read},
    update::Transaction,
};
pub use network::{
    LeaseError, NetworkHandle,
    keys::{OwnAnnouncement, PendingPeers},
    range::RangeChangePlan,
};
pub use nodes::{
    NodesHandle,
    engine_relay::{
        EngineRelay, PORT_TUNNEL_PATH, RelayBody, RelayChunks, RelayError, TUNNEL,
        TUNNEL_BODY_LENGTH, multiplexed_frame, read_whole, whole_frames,
    },
    neighbours::EngineAnswer,
    workers::Manager,
};
pub use objects::{
    ObjectsHandle,
    hazards::StoredHazard,
    request::{decode_apply, with_query},
    selector::Selector,
    withheld::Withheld,
};
pub use projects::{
    ProjectsHandle,
    gitops::{PendingRequest, read_definitions},
};
pub use releases::{ReleasesHandle, rollouts::Rollouts};
pub use replicas::{
    ReplicasHandle,
    explain::ClusterView,
    kept_files::{KeptArchive, MAX_KEPT_FILES_BYTES},
    log_lines,
    placement::{Assignments, Written},
    report::Report,
};
pub use runtime::{
    AlertReceivers, Backups, ExecInput, ExecOutput, ExecSession, History, Images, LogChunk,
    NetworkControl, NodeState, Programs, ReplicaSample, ReplicaStreams, Repositories,
    ResourceUsage, Runtime, TakeOvers,
};
pub use smr_placement::{
    AssignmentBatch, RecordedImage, TagImages,
    release::{RollbackCause, is_rollback_unstored},
};
pub use smr_planning::{
    Actor, ApplyRequest, ComposeInput, DecryptedObject, Disclosure, GenerationInputs, Home,
    HostReservations, KEPT_GENERATIONS, Listening, NetworkState, ObjectSnapshot, OpenedPorts,
    OrphanPolicy, OverlayNetwork, Precondition, ProjectData, PushedImage, ReplicaView, TakingOver,
    TemporaryService,
};
pub use smr_scheduler::{platform_arch, runs_natively};
