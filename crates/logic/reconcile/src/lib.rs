//! The replica planner: pure functions of desired state, observed state and time.
//!
//! Start reading at [`plan`], which compares one replica's desired and observed state and returns
//! the next status and action. [`render`] turns a definition into container specs, [`dependencies`]
//! decides whether a replica may start, and [`handover`] decides which node runs a replica that
//! moves. Rollouts are the leader's job (`smr-placement`).
//!
//! The crate uses no clock, engine, store or randomness. Time is an argument, and planning twice on
//! the same state does not produce a second action.
//!
//! # How it works
//!
//! **A generation** (`smr-planning`, `stored/inputs.rs`) consists of a definition, the objects it looks up,
//! the digests of its images, and the last restart of all replicas.
//!
//! **Handover** ([`handover`]): the assigned node runs the replica. With stop-first, it waits
//! (`transfering`) while another node that is not down has a container of the replica, which that
//! node then removes. With start-first, it starts immediately, and the other node removes its
//! container once the new one is ready. A replica without an assignment is removed.
//!
//! At startup an agent adopts existing containers immediately, but waits up to 3 s for current
//! cluster state before it creates any. This lets a returning node first remove replicas that were
//! reassigned. Without a quorum it continues with its local state.

mod access;
mod backoff;
mod backup_target;
mod container_details;
mod dependencies;
mod desired;
mod empty_start;
mod handover;
mod health_output;
mod objects;
mod observed_container;
mod one_off;
mod pin_notes;
mod plan;
mod render;
mod role;
mod sole_writer;
mod spread;
mod variables;
mod volume_names;
mod volumes;
mod writable_copies;
mod writers;

pub use access::{Access, Cause, ContainerKind, DataFacts, Restriction, Sources, access};
pub use backoff::{crash_delay, recovery_period, retry_delay};
pub use backup_target::{BackupTarget, backup_target};
pub use container_details::ContainerDetails;
pub use dependencies::{
    DependencyState, Peer, Peers, dependencies, is_dependency_on, is_job, last_admitted,
    starting_dependencies,
};
pub use desired::{Desired, ReplicaView};
pub use empty_start::{Start, paths_overlap};
pub use handover::{
    OtherNode, RemoteStatus, ReplicaRole, handover, handover_order, has_container, replacement_mode,
};
pub use health_output::describe_failed_check;
pub use objects::Objects;
pub use observed_container::ObservedContainer;
pub use one_off::OneOff;
pub use pin_notes::{DeployFacts, claim_note, deploy_notes, is_in_stack, project_notes};
pub use plan::{
    Action, ActionError, ActionErrorKind, ActionKind, ContainerSlot, DesiredReplica, KeptReplica,
    Outcome, PREVIOUS_SUFFIX, Plan, PlannerState, RenderedTarget, Replica, fixed_part, is_previous,
    needs_relist, plan, record_outcome,
};
pub use render::{NodeFacts, Probe, ProbeCheck, Rendered, container_name, mask_commands, render};
pub use role::Role;
pub use sole_writer::{
    QUORUM_TIMEOUT, failover_delay, failover_volumes, stop_time, written_shares,
};
pub use spread::local_indexes;
pub use volume_names::{
    NamedVolume, has_named_volumes, has_per_node_volumes, has_read_volumes, named_volumes,
    read_volumes,
};
pub use volumes::{
    MovableMounts, VolumeLocations, VolumeSettings, changed_mount_point, data_on,
    displaced_volumes, image_volume, is_mounted_by, is_same_service, pinning_volume,
    pinning_volumes, service_image_volume, service_of, shares_volumes,
};
pub use writable_copies::mark_writable_copies;
pub use writers::{Hold, SHARED_LABEL, Writer, hold_name, may_be_twins, written_sources};
