//! The one answer to "does this replica work now?".
//!
//! A verdict says whether a generation became ready, and `ready` stays true for a container that has
//! since turned unhealthy. Waits, `status`, GitOps, alerts and the dashboard therefore show this answer,
//! and have no rules of their own.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Blame, EngineState, Reason, ReasonCode, ReplicaState, ReplicaStatus};

/// A program that starts before its database often crashes a few times. This many are no such start.
const CRASHES_TO_IMPAIR: u32 = 4;

/// Whether a replica works now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum Serving {
    /// It is starting, or waits for something: a node, a dependency, its health check or its port.
    Starting,
    /// Its last attempts have failed, and it has yet to show that the next one works.
    Retrying {
        /// How the last one has failed.
        reason: Reason,
    },
    /// It works.
    Yes,
    /// It has started, but does not do what its definition says.
    Impaired {
        /// What is wrong.
        reason: Reason,
    },
    /// It will not work without a user, although its node may keep trying.
    Failed {
        /// What is wrong.
        reason: Reason,
    },
    /// It is a job that has completed.
    Finished,
    /// It runs only when a user or its schedule starts it.
    Stopped,
    /// Its node or that node's engine does not respond, or the state is one of a newer version.
    #[serde(other)]
    Unknown,
}

impl Serving {
    /// Returns whether the replica works, or is not meant to run.
    pub fn is_as_wanted(&self) -> bool {
        match self {
            Self::Yes | Self::Finished | Self::Stopped => true,
            Self::Starting
            | Self::Retrying { .. }
            | Self::Impaired { .. }
            | Self::Failed { .. }
            | Self::Unknown => false,
        }
    }

    /// Returns what is wrong, if anything is.
    pub fn reason(&self) -> Option<&Reason> {
        match self {
            Self::Retrying { reason } | Self::Impaired { reason } | Self::Failed { reason } => {
                Some(reason)
            }
            Self::Starting | Self::Yes | Self::Finished | Self::Stopped | Self::Unknown => None,
        }
    }
}

impl ReplicaState {
    /// Returns whether the replica's own program has ended the last attempt to run it. Problems with
    /// the engine or with other replicas do not count.
    pub fn is_failed_attempt(self) -> bool {
        self.is_attempt_outcome() && self != Self::Completed
    }
}

impl ReplicaStatus {
    /// Decides whether the replica works now.
    pub fn serving_state(&self, now: Timestamp) -> Serving {
        match self.state {
            ReplicaState::Stopped | ReplicaState::Scheduled => return Serving::Stopped,
            ReplicaState::Completed => return self.completion(),
            _ => {}
        }
        if self.node_down || self.reason_with(&ReasonCode::EngineUnavailable).is_some() {
            return Serving::Unknown;
        }
        if self.has_failed() {
            return Serving::Failed { reason: self.state_reason() };
        }

        let crashing = self.crashing(now);
        let crash_loop = crashing.clone().filter(|_| self.quick_deaths >= CRASHES_TO_IMPAIR);
        if let Some(reason) = self.impairment().or(crash_loop) {
            return Serving::Impaired { reason };
        }

        let has_failed =
            self.state.is_failed_attempt() || self.state == ReplicaState::DaemonFailure;
        let failed_attempt = has_failed.then(|| self.state_reason());
        match failed_attempt.or(crashing) {
            Some(reason) => Serving::Retrying { reason },
            None if self.has_proven_itself() => Serving::Yes,
            None => Serving::Starting,
        }
    }

    /// Returns the answer that came with the status. A node of 0.6 sends none, and its client then asks
    /// the same function.
    pub fn reported_serving_state(&self, now: Timestamp) -> Serving {
        self.serving_state.clone().unwrap_or_else(|| self.serving_state(now))
    }

    /// Returns when the answer changes although the status does not.
    pub fn serving_state_expiry(&self, now: Timestamp) -> Option<Timestamp> {
        let (_, recovered_at) = self.recent_crashes(now)?;
        (self.state == ReplicaState::Running).then_some(recovered_at)
    }

    /// Returns whether a user has to act: the replica has failed or is in a crash loop, or the engine
    /// rejects its definition. This is the part of [`Self::serving_state`] that fails a generation.
    pub fn has_failed(&self) -> bool {
        match self.state {
            ReplicaState::Failed | ReplicaState::Backoff => true,
            ReplicaState::Running => self.is_not_listening() && self.has_unconfirmed_route(),
            ReplicaState::DaemonFailure => self.reason.as_ref().is_some_and(|reason| {
                // Other faults of a node may pass, but these need a change of its setup or a user's word.
                reason.code.blame() == Blame::Definition
                    || matches!(
                        reason.code,
                        ReasonCode::SecretsUnavailable | ReasonCode::EmptyStart
                    )
            }),
            _ => false,
        }
    }

    /// Exit code 0 is the success of a job, but a server that ends leaves its clients without an answer.
    /// The containers of `docker run` end whenever their user likes.
    fn completion(&self) -> Serving {
        // A migration often inherits `expose` from its service, so only what is published counts.
        let is_server =
            self.ports.iter().any(|port| !port.host.is_empty()) || !self.route_ports.is_empty();
        if !is_server || self.run.is_some() || self.exit_code != Some(0) {
            return Serving::Finished;
        }

        let message = format!(
            "it has ended with exit code 0, and serves nobody; `smrctl restart {}` starts it again; if it is a job, \
             remove its ports",
            self.key.object()
        );
        Serving::Impaired { reason: Reason::new(ReasonCode::Completed, message) }
    }

    /// Returns what is wrong with a container that runs.
    pub fn impairment(&self) -> Option<Reason> {
        // A backup pauses containers too, but gives no reason, and has its own time limit. The engine
        // calls every paused container unhealthy.
        let is_paused = self.engine_state == Some(EngineState::Paused);
        let unhealthy = || {
            (self.is_unhealthy() && !is_paused).then(|| {
                self.reason_with(&ReasonCode::Unhealthy)
                    .unwrap_or_else(|| Reason::new(ReasonCode::Unhealthy, "its health check fails"))
            })
        };
        let of_ready = |code: ReasonCode| self.reason_with(&code).filter(|_| self.ready);

        self.reason_with(&ReasonCode::Paused)
            .or_else(|| of_ready(ReasonCode::PortClosed))
            .or_else(unhealthy)
            .or_else(|| of_ready(ReasonCode::Misplaced))
    }

    fn crashing(&self, now: Timestamp) -> Option<Reason> {
        let (crashes, _) = self.recent_crashes(now)?;
        let message = match crashes.last()?.message.as_str() {
            "" => "it keeps crashing".to_owned(),
            cause => format!("it keeps crashing: {cause}"),
        };
        Some(Reason::new(ReasonCode::CrashLoop, message))
    }

    /// A first container gets clients and dependents before its image's check has passed or its routes
    /// accept connections, because nothing else could serve them. That does not show that it works.
    fn has_proven_itself(&self) -> bool {
        self.ready
            && self.state == ReplicaState::Running
            && self.reason_with(&ReasonCode::HealthStarting).is_none()
            && !self.is_not_listening()
            && !self.has_unconfirmed_route()
    }

    fn reason_with(&self, code: &ReasonCode) -> Option<Reason> {
        self.reason.as_ref().filter(|reason| reason.code == *code).cloned()
    }

    fn state_reason(&self) -> Reason {
        let unexplained = || {
            Reason::new(
                ReasonCode::Exited,
                format!("it is {}", crate::vocabulary::state(self.state.as_str())),
            )
        };
        self.reason.clone().unwrap_or_else(unexplained)
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use serde_json::json;

    use super::*;
    use crate::{PastContainer, ReplicaKey};

    const START: Timestamp = Timestamp::UNIX_EPOCH;

    fn running() -> ReplicaStatus {
        let status = ReplicaStatus::new(ReplicaKey::new("shop", "web", 1), "n1", 1, START);
        ReplicaStatus { state: ReplicaState::Running, ready: true, ..status }
    }

    #[test]
    fn a_replica_that_has_crashed_works_again_once_it_has_stayed_up() {
        let past = vec![PastContainer::default(); 2];
        let status = ReplicaStatus { quick_deaths: 2, past, ..running() };
        let recovered_at = START + SignedDuration::from_secs(30);

        assert!(matches!(status.serving_state(START), Serving::Retrying { .. }));
        assert_eq!(status.serving_state_expiry(START), Some(recovered_at));
        assert_eq!(status.serving_state(recovered_at), Serving::Yes);
        assert_eq!(status.serving_state_expiry(recovered_at), None);
    }

    #[test]
    fn a_start_that_the_engine_refuses_has_its_reason() {
        let reason = Reason::new(ReasonCode::EngineFailed, "not a shared mount");
        let status = ReplicaStatus {
            state: ReplicaState::DaemonFailure,
            reason: Some(reason.clone()),
            ready: false,
            ..running()
        };

        assert_eq!(status.serving_state(START), Serving::Retrying { reason });
    }

    #[test]
    fn a_completed_replica_is_a_job_unless_it_publishes_a_port() {
        let ended = |host: &str| {
            let port = crate::PortMapping { container: "80".into(), host: host.into(), mode: None };
            let (state, ports) = (ReplicaState::Completed, vec![port]);
            ReplicaStatus { state, ports, exit_code: Some(0), ..running() }.serving_state(START)
        };

        assert_eq!(ended(""), Serving::Finished);
        assert!(matches!(ended("8080"), Serving::Impaired { .. }));
    }

    #[test]
    fn a_client_takes_the_answer_of_its_node_and_works_it_out_if_there_is_none() {
        let received = |answer: serde_json::Value| {
            let mut status = json!(running());
            status["servingState"] = answer;
            serde_json::from_value::<ReplicaStatus>(status).unwrap().reported_serving_state(START)
        };

        assert_eq!(received(json!({"state": "starting"})), Serving::Starting);
        assert_eq!(received(json!({"state": "of_a_newer_version"})), Serving::Unknown);
        assert_eq!(received(json!(null)), Serving::Yes);
    }
}
