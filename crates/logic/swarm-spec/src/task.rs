//! The tasks of a service. A task is one attempt to run a replica, with at most one container.
//!
//! Tasks are not stored; they are derived from the replica's status. A replica's successive
//! containers on a node are numbered, and a task's id is derived from that number. The id therefore
//! stays the same while the task is pending, while it runs and after it has ended.

mod json;
pub mod logs;
#[cfg(test)]
mod tests;

use jiff::{SignedDuration, Timestamp};
use smr_model::{
    ContainerEnd, EngineState, ImageState, PastContainer, ReasonCode, ReplicaState, ReplicaStatus,
    Rollout, RolloutState,
    docker_names::{swarm_id, swarm_node_id},
    spec::ContainersSpec,
};

pub use self::json::{TaskContext, TaskNetwork};

/// The observed or desired state of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskState {
    /// The task has not been assigned to a node.
    Pending,
    /// Its node has not reported it yet.
    Assigned,
    /// Its node has accepted it but has not begun to start it.
    Accepted,
    /// Its image is being pulled, or its init container is running.
    Preparing,
    /// It is waiting for the restart delay to pass, or for its predecessor to stop.
    Ready,
    /// Its container is not ready yet.
    Starting,
    /// Its container is ready.
    Running,
    /// Its container exited with code 0.
    Complete,
    /// Its container was stopped.
    Shutdown,
    /// Its container exited with an error, or failed a check.
    Failed,
    /// The engine failed to create or start its container.
    Rejected,
    /// Its replica is being removed.
    Remove,
}

impl TaskState {
    /// Returns Swarm's name for the state.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Accepted => "accepted",
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Remove => "remove",
        }
    }
}

/// How a status relates to the replica's assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    /// The assigned node reported the status.
    Reported,
    /// The status was derived from the assignment, because no node has reported yet.
    Unreported,
    /// The replica has moved away from the node that reported the status.
    Moved,
    /// The replica is being removed.
    Removed,
}

/// One attempt to run a replica.
#[derive(Debug, Clone)]
pub struct Task<'a> {
    /// The id that clients see.
    pub id: String,
    /// The replica status that the task was derived from.
    pub status: &'a ReplicaStatus,
    /// The generation of the definition that the task runs.
    pub generation: u64,
    /// Whether the task is being replaced in an update. If so, `generation` is inferred from the
    /// rollout.
    pub is_replaced: bool,
    /// The observed state.
    pub state: TaskState,
    /// The desired state.
    pub desired: TaskState,
    /// The id of the task's container; empty if there is none or the status does not report it.
    pub container_id: &'a str,
    /// The task's sequence number among the replica's tasks on this node.
    pub number: u32,
    created: Timestamp,
    since: Timestamp,
    exit_code: Option<i64>,
    /// The reason for the task's state.
    message: &'a str,
    /// Whether `message` describes a problem, which is reported as the task's error.
    has_problem: bool,
}

/// Returns the id of the task that owns the container in `status`, or else of the newest task.
pub fn current_id(uid: &str, status: &ReplicaStatus) -> String {
    let tasks = replica_tasks(uid, status, Placement::Reported, None);
    let found = tasks.iter().find(|it| it.container_id == status.container_id);
    found.or(tasks.first()).map(|it| it.id.clone()).unwrap_or_default()
}

/// Returns the slot of a replica; 0 for a global service. The slots of a replicated job start at 0,
/// because the client's progress bar would otherwise never finish.
pub fn slot(spec: &ContainersSpec, index: u32) -> u32 {
    match spec.max_concurrent {
        _ if spec.is_global() => 0,
        Some(_) => index.saturating_sub(1),
        None => index,
    }
}

/// Returns the name of a task. As in Swarm, the node id takes the place of the slot if that is 0.
pub fn task_name(service: &str, slot: u32, node: &str, id: &str) -> String {
    match slot {
        0 => format!("{service}.{}.{id}", node_id(node)),
        slot => format!("{service}.{slot}.{id}"),
    }
}

/// Returns the id of the node with this name; empty if the name is empty.
pub fn node_id(name: &str) -> String {
    if name.is_empty() { String::new() } else { swarm_node_id(name) }
}

fn task_id(uid: &str, status: &ReplicaStatus, number: u32) -> String {
    swarm_id(&format!("{uid}/{}/{}/{number}", status.key.index, status.node_id))
}

fn is_backwards(rollout: &Rollout) -> bool {
    matches!(rollout.state, RolloutState::RollingBack | RolloutState::RolledBack)
}

/// Derives a replica's tasks from its status, newest first. `uid` identifies the replica's object.
pub fn replica_tasks<'a>(
    uid: &str,
    status: &'a ReplicaStatus,
    placement: Placement,
    rollout: Option<&Rollout>,
) -> Vec<Task<'a>> {
    let mut tasks: Vec<Task<'a>> = status.past.iter().map(|it| Task::past(status, it)).collect();
    let mut current = Task::current(status, placement);
    if placement == Placement::Reported {
        if let Some(replaced) = current.split_off_replaced(rollout) {
            tasks.push(replaced);
        }
        if let Some(ended) = current.split_off_ended() {
            tasks.push(ended);
        }
    }
    match placement {
        Placement::Removed => current.desired = TaskState::Remove,
        _ if placement == Placement::Moved || status.node_down => {
            current.desired = TaskState::Shutdown;
        }
        _ => {}
    }
    tasks.push(current);
    // Clients order the tasks of a slot by creation time, which is not recorded. Use the time of
    // the predecessor's last change instead.
    let mut created = tasks[0].since;
    for task in &mut tasks {
        (task.id, task.created) = (task_id(uid, status, task.number), created);
        let later = created.checked_add(SignedDuration::from_nanos(1)).unwrap_or(created);
        created = later.max(task.since);
    }
    tasks.reverse();
    tasks
}

impl<'a> Task<'a> {
    /// Returns the id that the task would have with the next sequence number. At the end of a
    /// start-first update, the status omits the container that is stopping, so its successor has
    /// the lower number until that container is removed.
    pub fn next_id(&self, uid: &str) -> String {
        task_id(uid, self.status, self.number.saturating_add(1))
    }

    /// Returns whether the task's container exists and has been started, so that it can have logs.
    pub fn has_output(&self) -> bool {
        !self.container_id.is_empty()
            && self.container_id == self.status.container_id
            && self.status.engine_state != Some(EngineState::Created)
    }

    fn past(status: &'a ReplicaStatus, past: &'a PastContainer) -> Self {
        let state = match past.end {
            ContainerEnd::Stopped => TaskState::Shutdown,
            ContainerEnd::Completed => TaskState::Complete,
            ContainerEnd::Failed => TaskState::Failed,
            ContainerEnd::Rejected => TaskState::Rejected,
        };
        Self {
            id: String::new(),
            status,
            generation: past.generation,
            is_replaced: false,
            state,
            desired: TaskState::Shutdown,
            container_id: &past.container_id,
            number: past.number,
            created: past.ended_at,
            since: past.ended_at,
            exit_code: past.exit_code,
            message: &past.message,
            has_problem: matches!(state, TaskState::Failed | TaskState::Rejected),
        }
    }

    fn current(status: &'a ReplicaStatus, placement: Placement) -> Self {
        use ReplicaState as S;
        use TaskState as T;
        let has_exited =
            matches!(status.engine_state, Some(EngineState::Exited | EngineState::Dead));
        let is_running = status.engine_state == Some(EngineState::Running);
        let (state, desired) = match status.state {
            S::Stopped => (T::Shutdown, T::Shutdown),
            _ if status.node.is_empty() => (T::Pending, T::Running),
            _ if placement == Placement::Unreported => (T::Assigned, T::Running),
            S::Created | S::Restarting | S::Clean | S::Prepare | S::DependsSolved => {
                (T::Accepted, T::Running)
            }
            S::Pending | S::Transfering | S::DependsChecking | S::DependsFailed => {
                (T::Accepted, T::Running)
            }
            S::Init => (T::Preparing, T::Running),
            S::Start if status.image_state == ImageState::Pulling => (T::Preparing, T::Running),
            // The status reports the new generation as soon as the node sees it, even while the
            // outdated container still runs. That container is not `ready`, so checking `ready`
            // avoids reporting it as a running task of the new generation.
            S::Running if status.ready || status.node_down => (T::Running, T::Running),
            S::Start | S::ReadinessCheck | S::ReadinessReady | S::ReadinessFailed | S::Running => {
                (T::Starting, T::Running)
            }
            S::Kill => (T::Running, T::Shutdown),
            S::Dead | S::Backoff if !has_exited => (T::Ready, T::Ready),
            S::Dead | S::Backoff if status.exit_code == Some(0) => (T::Complete, T::Shutdown),
            S::Dead | S::Backoff | S::Failed => (T::Failed, T::Shutdown),
            // Docker's client waits until a task is running.
            S::Scheduled => (T::Running, T::Running),
            S::Completed => (T::Complete, T::Shutdown),
            S::InitFailed => (T::Failed, T::Running),
            S::DaemonFailure => (T::Rejected, T::Running),
            S::Delete => (if is_running { T::Running } else { T::Shutdown }, T::Remove),
        };

        let is_waiting = matches!(status.state, S::Pending | S::Transfering | S::DependsChecking);
        let has_problem = state != T::Complete
            && (status.state.needs_attention()
                || status.node_down
                || is_waiting
                || matches!(state, T::Failed | T::Pending)
                || status.state == S::Kill);

        Self {
            id: String::new(),
            status,
            generation: status.generation,
            is_replaced: false,
            state,
            desired,
            container_id: if state == T::Ready { "" } else { &status.container_id },
            number: status.past.last().map_or(1, |last| last.number.saturating_add(1)),
            created: status.since,
            since: status.since,
            exit_code: status
                .exit_code
                .filter(|_| status.state.is_attempt_outcome() && state > T::Running),
            message: status.reason.as_ref().map_or("", |it| &it.message),
            has_problem,
        }
    }

    /// While a replica is being updated, its status describes two tasks. Returns the task with the
    /// outdated container, and turns `self` into its successor.
    fn split_off_replaced(&mut self, rollout: Option<&Rollout>) -> Option<Self> {
        use ReplicaState as S;
        let status = self.status;
        let is_stopping = matches!(status.state, S::Created | S::Clean | S::Restarting)
            && !status.container_id.is_empty();
        let is_serving = !status.ready
            && !status.node_down
            && (!status.serving.is_empty()
                || status.reason.as_ref().is_some_and(|it| it.code == ReasonCode::PreviousServes));
        if !is_stopping && !is_serving {
            return None;
        }
        let is_running = status.engine_state == Some(EngineState::Running);
        let started = status.started_at.unwrap_or(status.since);
        let is_before_start = matches!(self.state, TaskState::Accepted | TaskState::Preparing)
            || matches!(status.state, S::Running | S::DaemonFailure)
            || (status.state == S::Start && started < status.since);
        let is_shown = is_stopping || (is_running && is_before_start);
        let generation = match rollout {
            Some(it) if it.to == status.generation => it.from,
            Some(it) if it.from == status.generation && is_backwards(it) => it.to,
            _ => status.generation,
        };
        let replaced = Self {
            generation,
            is_replaced: true,
            state: if is_serving || is_running { TaskState::Running } else { TaskState::Shutdown },
            desired: if is_serving { TaskState::Running } else { TaskState::Shutdown },
            container_id: if is_shown { std::mem::take(&mut self.container_id) } else { "" },
            since: started.min(status.since),
            exit_code: None,
            message: "",
            has_problem: false,
            ..self.clone()
        };
        self.number = self.number.saturating_add(1);
        if is_stopping {
            (self.state, self.desired) = (TaskState::Ready, TaskState::Ready);
        }
        Some(replaced)
    }

    /// An exited container is kept until the restart delay has passed. Returns that container's
    /// task, and turns `self` into the next attempt.
    fn split_off_ended(&mut self) -> Option<Self> {
        let will_restart = matches!(self.status.state, ReplicaState::Dead | ReplicaState::Backoff);
        if !will_restart || self.state == TaskState::Ready {
            return None;
        }
        let ended = self.clone();
        (self.state, self.desired) = (TaskState::Ready, TaskState::Ready);
        (self.container_id, self.exit_code) = ("", None);
        self.has_problem = self.status.state == ReplicaState::Backoff;
        self.number = self.number.saturating_add(1);
        Some(ended)
    }
}
