//! Requests to start and stop a kept container (`keepContainer`), and how far its node has got with
//! them.
//!
//! A flag such as "should run" cannot say that a short command must run once: it would run again
//! after every exit. So starts are numbered, and the node reports the last one that it carried out.

use std::{ops::Not, time::Duration};

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Definition, ReplicaStatus, Spec, annotations::DOCKER_REQUEST, spec::ContainersSpec};

/// What should happen to the current run of a kept container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StartIntent {
    /// It runs, and the restart policy applies.
    #[default]
    Run,
    /// It is not restarted when it exits.
    NoRestart,
    /// It is stopped.
    Stop,
}

/// Overrides of the definition's stop settings, for one request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StopOptions {
    /// The stop signal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal: Option<String>,
    /// The grace period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Duration>,
}

/// The requested state of a kept container. Stored separately from the definition, so that an
/// apply neither starts nor stops it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StartState {
    /// Number of starts and restarts requested so far.
    pub starts: u64,
    /// What should happen after the last of them.
    pub intent: StartIntent,
    /// How to stop the container for the last request.
    pub stop: StopOptions,
}

/// A user's request about a kept container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartRequest {
    /// Start it unless it is running.
    Start,
    /// Stop it if it is running, then start it.
    Restart(StopOptions),
    /// Stop it.
    Stop(StopOptions),
    /// Do not restart it when it exits.
    NoRestart,
}

/// The runs of a kept container, as its node reports them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(rename = "RunStatus")]
pub struct StartStatus {
    /// Number of the last start request that was handled; absent if none was on this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub starts: Option<u64>,
    /// Generation of the last restart of all replicas that was handled.
    pub restart: u64,
    /// Start of the last run, exactly as the engine reports it. It identifies the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub started_at: Option<Timestamp>,
    /// Whether that run has not ended yet.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_up: bool,
    /// Whether the restart policy is about to start the next run.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_restart_due: bool,
    /// Whether the node knows that it must not restart the container.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_last: bool,
    /// Whether the replica has moved to another node and left this container behind.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_left_behind: bool,
    /// Number of runs that have ended on this node.
    pub exits: u64,
    /// Exit code of the last of them.
    pub exit_code: i64,
    /// The engine's error if the last requested start failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub start_error: String,
    /// The last generation whose in-place changes were attempted.
    pub generation: u64,
    /// Digest of the name, networks and limits that the container has.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub settings: String,
    /// The engine's error if the last in-place change failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub update_error: String,
}

impl StartStatus {
    /// Returns whether the container is running or about to be restarted.
    pub fn is_active(&self) -> bool {
        self.is_up || self.is_restart_due
    }
}

impl StartState {
    /// Returns whether a start has not been handled yet. Without `manualStart`, the first start
    /// needs no request.
    pub fn has_pending_start(&self, is_manual: bool, status: Option<&StartStatus>) -> bool {
        (self.starts > 0 || !is_manual) && status.and_then(|it| it.starts) != Some(self.starts)
    }

    /// Returns the state after a request.
    #[must_use]
    pub fn after(
        &self,
        request: &StartRequest,
        is_manual: bool,
        status: Option<&StartStatus>,
    ) -> Self {
        let start = |stop| Self { starts: self.starts + 1, intent: StartIntent::Run, stop };
        let is_started =
            self.has_pending_start(is_manual, status) || status.is_some_and(StartStatus::is_active);
        match request {
            StartRequest::Start if is_started && self.intent != StartIntent::Stop => self.clone(),
            StartRequest::Start => start(self.stop.clone()),
            StartRequest::Restart(stop) => start(stop.clone()),
            StartRequest::Stop(stop) => {
                Self { starts: self.starts, intent: StartIntent::Stop, stop: stop.clone() }
            }
            StartRequest::NoRestart if self.intent == StartIntent::Stop => self.clone(),
            StartRequest::NoRestart => Self { intent: StartIntent::NoRestart, ..self.clone() },
        }
    }

    /// Returns whether a replica has exited for good, in the sense of `removeWhenDone`. A failed
    /// start counts, and so does [`StartIntent::Stop`]; a container that was never started does not.
    pub fn is_done(&self, is_manual: bool, status: &ReplicaStatus) -> bool {
        let has_ended = status.state.is_inactive() && status.state != crate::ReplicaState::Stopped;
        let Some(run) = &status.run else { return has_ended };
        (has_ended || (self.intent != StartIntent::Run && run.exits > 0))
            && !run.is_active()
            && !run.is_left_behind
            && !self.has_pending_start(is_manual, Some(run))
    }
}

/// Returns whether two definitions keep their containers and differ only in what is changed in
/// place.
pub fn is_in_place_change(old: &Definition, new: &Definition) -> bool {
    let fixed_part = |definition: &Definition| {
        let mut definition = definition.clone();
        // It records such changes too.
        definition.meta.annotations.remove(DOCKER_REQUEST);
        let Spec::Containers(spec, _) = &mut definition.spec else { return None };
        let ContainersSpec { engine_name, networks, restart, restart_attempts, .. } = &mut **spec;
        (*engine_name, *networks, *restart, *restart_attempts) = Default::default();
        (spec.cpus, spec.cpu_reservation, spec.memory, spec.memory_reservation) =
            Default::default();
        spec.engine.clear_limits();
        spec.keep_container.then_some(definition)
    };
    let is_kept = matches!(&new.spec, Spec::Containers(spec, _) if spec.keep_container);
    is_kept && old != new && fixed_part(old) == fixed_part(new)
}
