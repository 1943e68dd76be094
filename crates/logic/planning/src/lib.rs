//! Plans applies, removals and rollbacks: rows and a request in, transactions and a report out.
//!
//! Start reading at [`Planner::plan_apply`] (`apply.rs`); `removal.rs` and `rollback.rs` have the other two
//! plans. A [`Planner`] reads through [`Rows`], encrypts through [`Cipher`], and is given the time. A plan is a
//! list of [`TxnPart`]s, each with the compares that guard it. `checks` has the rules that refuse a change,
//! `projects` what Compose projects add, `losses` what an apply takes away, and `stored` the readers of rows.
//!
//! Not here: parsing documents, asking registries and engines, committing and retrying, and the wording of an
//! [`Error`] (all `smr-control`); the order of a release's services (`smr-placement`).
//!
//! Invariants: the same rows, request and time give the same plan, apart from the nonces of its cipher;
//! unchanged objects are not written; a confidential value is stored only encrypted; a network or volume can
//! be deleted only together with the containers that use it.

mod actor;
mod apply;
mod checks;
mod credentials;
mod diff;
mod error;
mod images;
mod lookups;
mod losses;
mod planner;
mod projects;
mod removal;
mod rollback;
mod stored;
mod txn_part;

pub use actor::Actor;
pub use apply::{
    Answers, ApplyPlan, Attempt, Successors,
    endpoint_mode::format_addresses,
    objects::MAX_ATTEMPTS,
    one_offs::{OneOffPlan, TemporaryService},
    request::{ApplyRequest, ComposeInput, Home, OrphanPolicy, Precondition},
};
pub use checks::{
    ingress::Replacement,
    isolated_networks::{OverlayNetwork, pools},
    neighbours::containers,
    owners::recreation_warning,
};
pub use error::Error;
pub use images::{
    builds::Build,
    digests::{Resolved, images},
    pushed::{IMAGES, PushedImage, pushed_key},
};
pub use lookups::{Overrides, is_looked_up};
pub use planner::{CertificateFacts, Cipher, Planner, Rows};
pub use projects::{
    data::ProjectData,
    names::{deployment_named, is_from_stack},
    take_overs::{TakenOver, TakingOver, in_progress, ports::OpenedPorts},
};
pub use removal::Removal;
pub use rollback::{PreparedRollback, RollbackPlan, RollbackScope, SelectedRollback};
pub use stored::{
    ObjectSnapshot,
    history::{KEPT_GENERATIONS, summary},
    host_reservations::{HostReservations, Listening},
    inputs::GenerationInputs,
    network::NetworkState,
    node_states::NodeStates,
    nodes::KnownNodes,
    record::{DecryptedObject, Disclosure, StoredRecord, decrypt_json, to_value},
    replicas::{ReplicaRecords, ReplicaView, natural_order},
};
pub use txn_part::{MAX_PART_BYTES, OPS_PER_TXN, TxnPart};
