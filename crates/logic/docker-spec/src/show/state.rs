//! The state of a replica in Docker's terms.

use jiff::Timestamp;
use smr_model::{EngineState, ReplicaState, ReplicaStatus};

/// The state of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerState {
    /// Never started.
    Created,
    /// Waiting to be scheduled, or to be created on its node. Docker itself has no such state.
    Pending,
    /// The main process is running.
    Running,
    /// Frozen.
    Paused,
    /// Exited, and about to be started again.
    Restarting,
    /// Being removed.
    Removing,
    /// Exited, or lost with its node or engine.
    Exited,
    /// The engine could not remove it.
    Dead,
}

impl ContainerState {
    pub(super) const ALL: [Self; 8] = [
        Self::Created,
        Self::Pending,
        Self::Running,
        Self::Paused,
        Self::Restarting,
        Self::Removing,
        Self::Exited,
        Self::Dead,
    ];

    /// Derives the state from a replica's status.
    pub fn new(status: &ReplicaStatus) -> Self {
        let will_restart = matches!(
            status.state,
            ReplicaState::Dead | ReplicaState::Backoff | ReplicaState::Restarting
        ) || status.run.as_ref().is_some_and(|run| run.is_restart_due);
        match status.engine_state {
            Some(EngineState::Created) => Self::Created,
            _ if is_lost(status) => Self::Exited,
            Some(EngineState::Running) => Self::Running,
            Some(EngineState::Paused) => Self::Paused,
            Some(EngineState::Restarting) => Self::Restarting,
            Some(EngineState::Removing) => Self::Removing,
            Some(EngineState::Dead) => Self::Dead,
            _ if status.state == ReplicaState::Delete => Self::Removing,
            _ if will_restart => Self::Restarting,
            Some(EngineState::Exited) => Self::Exited,
            None if status.state.is_inactive() => Self::Exited,
            None => Self::Pending,
        }
    }

    /// Returns Docker's name of the state.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Pending => "pending",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Restarting => "restarting",
            Self::Removing => "removing",
            Self::Exited => "exited",
            Self::Dead => "dead",
        }
    }

    /// Returns whether `docker ps` lists the container without `--all`.
    pub fn is_running(self) -> bool {
        matches!(self, Self::Running | Self::Paused | Self::Restarting)
    }
}

/// Returns whether the replica has a container whose node or engine does not respond.
pub(super) fn is_lost(status: &ReplicaStatus) -> bool {
    let is_engine_down = status.engine_state.is_none() && !status.state.is_inactive();
    !status.container_id.is_empty() && (status.node_down || is_engine_down)
}

/// Returns the text of the `STATUS` column.
pub fn status_text(status: &ReplicaStatus, now: Timestamp) -> String {
    let since = |time: Option<Timestamp>| {
        human_duration(now.duration_since(time.unwrap_or(status.since)).as_secs())
    };
    let with_reason = |state: &str| match &status.reason {
        Some(reason) => {
            format!("{state} ({})", reason.message.split_whitespace().collect::<Vec<_>>().join(" "))
        }
        None => state.to_owned(),
    };
    let after_exit = |state: &str| {
        let code = status.exit_code.unwrap_or(0);
        format!("{state} ({code}) {} ago", since(status.container.finished_at))
    };
    match ContainerState::new(status) {
        ContainerState::Created => "Created".to_owned(),
        ContainerState::Pending => with_reason("Pending"),
        ContainerState::Running => match status.container.health.as_str() {
            "" => format!("Up {}", since(status.started_at)),
            "starting" => format!("Up {} (health: starting)", since(status.started_at)),
            health => format!("Up {} ({health})", since(status.started_at)),
        },
        ContainerState::Paused => format!("Up {} (Paused)", since(status.started_at)),
        ContainerState::Restarting => after_exit("Restarting"),
        ContainerState::Removing => "Removal In Progress".to_owned(),
        ContainerState::Exited if is_lost(status) => with_reason("Exited"),
        ContainerState::Exited => after_exit("Exited"),
        ContainerState::Dead => "Dead".to_owned(),
    }
}

/// Formats a duration with Docker's rounding.
pub(super) fn human_duration(seconds: i64) -> String {
    const DAY: i64 = 24;
    let (minutes, hours) = (seconds / 60, (seconds + 1800) / 3600);
    let (count, unit) = match seconds {
        ..1 => return "Less than a second".to_owned(),
        1 => return "1 second".to_owned(),
        2..60 => (seconds, "seconds"),
        60..120 => return "About a minute".to_owned(),
        120..3600 => (minutes, "minutes"),
        _ if hours == 1 => return "About an hour".to_owned(),
        _ if hours < 2 * DAY => (hours, "hours"),
        _ if hours < 14 * DAY => (hours / DAY, "days"),
        _ if hours < 60 * DAY => (hours / DAY / 7, "weeks"),
        _ if hours < 730 * DAY => (hours / DAY / 30, "months"),
        _ => (hours / DAY / 365, "years"),
    };
    format!("{count} {unit}")
}
