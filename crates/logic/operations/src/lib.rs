//! Moves, standbys, backups and restores, and the runs that they are stored as.
//!
//! A [`Plan`] reads the keyspace and collects one transaction. With it, `cluster/` decides for users
//! and the leader, and `node/` for the node that does the work. That node steps through a [`Machine`].
//! The agent and the simulator only execute.
//!
//! To follow a move, read [`Plan::check_move`], [`Move`], [`Fences`], and then [`Duty::SettleCopy`].
//!
//! Out of scope: copying files (`smr-copier`, restic), and due times (`smr-jobs`).
//!
//! Invariants: no replica starts on a recorded copy or on half restored files. A move switches only after its
//! sender has reported a last pass, and that sender starts nothing until it knows that the run has ended.
//! Data that is lost, doubted or of another id overwrites no copy.

mod cluster;
mod failure;
mod machine;
mod node;
mod plan;
mod problems;
mod project_files;
mod rows;
mod set;
#[cfg(test)]
mod tests;

pub use crate::{
    cluster::{
        AsideTask, CheckedMove, DataReport, Decision, Duty, LocalEvidence, ProjectRestoreRequest,
        SnapshotRequest, StartedContainer, StopTime, StoredAside,
    },
    failure::{Failure, Quote},
    machine::{AllowedUsers, Clock, CopyCommand, Machine, OperationStep, TimeLimit},
    node::{
        BackupCommand, Destination, Fence, Fences, Move, NOT_STARTED, Opening, PassRequest,
        Restore, RestoreCommand, Review, RunResult, StandbyUpdate, StartVerdict, VolumeBackup,
    },
    plan::{Changes, Plan, PlanError, Records, StoredObject},
    problems::DataProblem,
    rows::{RunKey, StoredCopy, data_job_key, job_run_key, job_state_key},
};
