//! A simulated container engine whose operations take time, fail, or succeed while reporting
//! failure.

mod bridge;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use jiff::Timestamp;
use smr_endpoints::CLUSTER;
use smr_model::{EngineState, Mount, MountKind, ReasonCode, ReplicaKey};
use smr_reconcile::{Action, ActionError, ActionErrorKind, ObservedContainer, Outcome, Role};
use smr_replicas::{ContainerChange, ContainerEvent};

use self::bridge::Bridge;
use crate::{random::Random, time::Ms};

/// The name of the network that only the container's own node reaches.
pub(crate) const BRIDGE: &str = "bridge";

/// The addresses of a running container, by network name.
pub(crate) type Addresses = BTreeMap<String, String>;

/// The label of definitions with a readiness check, whose containers serve only after it succeeds.
pub(crate) const READINESS_LABEL: &str = "checked";

/// Our labels on a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Labels {
    pub(crate) node: u64,
    pub(crate) replica: ReplicaKey,
    pub(crate) generation: u64,
}

/// A container.
#[derive(Debug, Clone)]
pub(crate) struct Container {
    pub(crate) name: String,
    pub(crate) image: String,
    pub(crate) labels: Option<Labels>,
    pub(crate) observed: ObservedContainer,
    /// An address that is never reused.
    pub(crate) address: IpAddr,
    /// Whether the container has a readiness check that has not succeeded yet.
    pub(crate) awaits_check: bool,
    /// Its address on the bridge, while it runs.
    pub(crate) bridge_address: Option<Ipv4Addr>,
    /// Whether it has received its stop signal and is still running.
    pub(crate) is_stopping: bool,
}

impl Container {
    /// Returns its addresses, which are empty unless it runs.
    pub(crate) fn addresses(&self) -> Addresses {
        let Some(bridge) = self.bridge_address else { return Addresses::new() };
        [(CLUSTER.to_owned(), self.address.to_string()), (BRIDGE.to_owned(), bridge.to_string())]
            .into()
    }
}

/// A numbered engine operation.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) number: u64,
    pub(crate) what: EngineOp,
}

/// An engine operation, reduced to the fields that the simulator uses.
#[derive(Debug)]
pub(crate) enum EngineOp {
    Pull(String),
    Create {
        name: String,
        image: String,
        hash: String,
        generation: u64,
        mounts: Vec<Mount>,
        has_check: bool,
    },
    Start(String),
    /// Start a kept container unless it was started after this time.
    Resume(String, Option<Timestamp>),
    Stop(String),
    Rename {
        id: String,
        name: String,
        image: Option<String>,
    },
    Remove(Vec<String>),
    Check(String),
    Connect(std::collections::BTreeSet<u16>),
    /// No engine work: the action affects only the keyspace.
    Noop,
}

impl EngineOp {
    pub(crate) fn from_action(action: Action) -> Self {
        match action {
            Action::Pull { image, .. } => Self::Pull(image),
            Action::Create { spec, hash, generation, role, .. } => {
                debug_assert_eq!(role, Role::Main, "simulated definitions have no init containers");
                let has_check = spec.labels.contains_key(READINESS_LABEL);
                let (name, image, mounts) = (spec.name, spec.image, spec.mounts);
                Self::Create { name, image, hash, generation, mounts, has_check }
            }
            Action::Start { id, .. } | Action::RestartOld { id } => Self::Start(id),
            Action::Resume { id, last_start } => Self::Resume(id, last_start),
            Action::Update { id, name, .. } => Self::Rename { id, name, image: None },
            Action::Stop { id, .. } => Self::Stop(id),
            Action::RenameOld { id, name, image } => Self::Rename { id, name, image: Some(image) },
            Action::RestoreName { id, name } => Self::Rename { id, name, image: None },
            Action::RemoveOld { id, .. } => Self::Remove(vec![id]),
            Action::Remove { ids, .. } => Self::Remove(ids),
            Action::Readiness { id, .. } | Action::Liveness { id, .. } => Self::Check(id),
            Action::Connect { ports, .. } => Self::Connect(ports),
            Action::Claim { .. } | Action::RemoveVolumes { .. } => Self::Noop,
        }
    }

    /// Returns the containers that the operation affects.
    pub(crate) fn containers(&self) -> &[String] {
        match self {
            Self::Pull(_) | Self::Create { .. } | Self::Connect(_) | Self::Noop => &[],
            Self::Remove(ids) => ids,
            Self::Start(id)
            | Self::Resume(id, _)
            | Self::Stop(id)
            | Self::Rename { id, .. }
            | Self::Check(id) => std::slice::from_ref(id),
        }
    }
}

/// The engine of one node.
#[derive(Debug)]
pub(crate) struct Engine {
    node: u64,
    pub(crate) up: bool,
    pub(crate) slow: bool,
    /// The failure rate of operations, per thousand.
    pub(crate) failure_rate: u64,
    pub(crate) containers: BTreeMap<String, Container>,
    images: std::collections::BTreeSet<String>,
    /// The named volumes, each with a count of the containers started with it.
    pub(crate) volumes: BTreeMap<String, u64>,
    last_id: u64,
    /// Pending events for the agent, emitted only while the engine is up.
    pub(crate) events: Vec<ContainerEvent>,
    /// Whether the engine has gone down or come back since containers were last listed.
    pub(crate) needs_listing: bool,
    pub(crate) bridge: Bridge,
    /// The addresses of containers that died, until the ingress checks take them.
    pub(crate) died: Vec<Addresses>,
}

impl Engine {
    /// Creates an engine that already runs foreign containers, one with a name like ours.
    pub(crate) fn new(node: u64) -> Self {
        let mut engine = Self {
            node,
            up: true,
            slow: false,
            failure_rate: 0,
            containers: BTreeMap::new(),
            images: std::collections::BTreeSet::new(),
            volumes: BTreeMap::new(),
            last_id: 0,
            events: Vec::new(),
            needs_listing: true,
            bridge: Bridge::default(),
            died: Vec::new(),
        };
        for name in ["db", "app-zz-1"] {
            let id = engine.next_id();
            let seen = ObservedContainer { state: EngineState::Running, ..fresh(&id, "") };
            let image = "postgres:17".to_owned();
            let (name, address) = (name.to_owned(), engine.address());
            let container = Container {
                name,
                image,
                labels: None,
                observed: seen,
                address,
                awaits_check: false,
                bridge_address: None,
                is_stopping: false,
            };
            engine.containers.insert(id, container);
        }
        engine
    }

    /// Emits an event for one of our containers.
    fn publish(&mut self, time: Timestamp, id: &str, change: ContainerChange) {
        let labels = self.containers.get(id).and_then(|it| it.labels.as_ref());
        if let Some(labels) = labels.filter(|_| self.up) {
            let replica = Some(labels.replica.clone());
            let container = id.to_owned();
            self.events.push(ContainerEvent { container, replica, time, change });
        }
    }

    fn next_id(&mut self) -> String {
        self.last_id += 1;
        format!("c{}x{}", self.node, self.last_id)
    }

    /// Returns the address for the most recently allocated container ID.
    fn address(&self) -> IpAddr {
        let [.., high, low] = self.last_id.to_be_bytes();
        IpAddr::from([10, self.node as u8, high, low])
    }

    /// Returns how long an operation takes.
    pub(crate) fn duration(&self, op: &EngineOp, random: &mut Random) -> Ms {
        let base = match op {
            EngineOp::Pull(_) => random.between(100, 1500),
            EngineOp::Create { .. } => random.between(20, 200),
            EngineOp::Start(_) | EngineOp::Resume(..) => random.between(50, 400),
            EngineOp::Stop(_) | EngineOp::Remove(_) => random.between(50, 1500),
            EngineOp::Rename { .. } => random.between(5, 30),
            EngineOp::Check(_) => random.between(20, 500),
            EngineOp::Connect(_) | EngineOp::Noop => 1,
        };
        if self.slow { base * 10 } else { base }
    }

    /// Executes an operation at `now`. It may fail, or succeed and still report failure.
    pub(crate) fn execute(
        &mut self,
        now: Timestamp,
        key: &ReplicaKey,
        op: &EngineOp,
        random: &mut Random,
    ) -> Outcome {
        if let EngineOp::Stop(_) | EngineOp::Remove(_) = op {
            // The container now either exits or, if the call fails, turns out to have had no signal.
            let ids = op.containers();
            for (_, container) in self.containers.iter_mut().filter(|(id, _)| ids.contains(id)) {
                container.is_stopping = false;
            }
        }
        if !self.up {
            return failed(ActionErrorKind::Unavailable, ReasonCode::EngineUnavailable);
        }
        let fails = random.chance(self.failure_rate);
        if fails && random.chance(500) {
            return failed(ActionErrorKind::Refused, ReasonCode::EngineFailed);
        }
        let outcome = self.apply(now, key, op);
        if fails { failed(ActionErrorKind::Refused, ReasonCode::EngineFailed) } else { outcome }
    }

    fn apply(&mut self, now: Timestamp, key: &ReplicaKey, op: &EngineOp) -> Outcome {
        match op {
            EngineOp::Pull(image) if image.starts_with("missing") => {
                failed(ActionErrorKind::PullFailed, ReasonCode::ImagePullFailed)
            }
            EngineOp::Pull(image) => {
                self.images.insert(image.clone());
                Outcome::Done
            }
            EngineOp::Noop => Outcome::Done,
            EngineOp::Create { name, image, hash, generation, mounts, has_check } => {
                if self.containers.values().any(|it| it.name == *name) {
                    return failed(ActionErrorKind::Refused, ReasonCode::Conflict);
                }
                if !self.images.contains(image) {
                    return failed(ActionErrorKind::ImageMissing, ReasonCode::ImageMissing);
                }
                let mut required = mounts
                    .iter()
                    .filter(|mount| mount.must_exist && mount.kind == MountKind::Volume);
                if required.any(|mount| !self.volumes.contains_key(&mount.source)) {
                    return failed(ActionErrorKind::Refused, ReasonCode::VolumeMissing);
                }

                let id = self.next_id();
                for volume in mounts.iter().filter(|it| it.kind == MountKind::Volume) {
                    self.volumes.entry(volume.source.clone()).or_default();
                }
                let mounts = mounts.iter().map(|it| Mount { must_exist: false, ..it.clone() });
                let seen = ObservedContainer { mounts: mounts.collect(), ..fresh(&id, hash) };
                let labels =
                    Labels { node: self.node, replica: key.clone(), generation: *generation };
                let (name, image) = (name.clone(), image.clone());
                let container = Container {
                    name,
                    image,
                    labels: Some(labels),
                    observed: seen.clone(),
                    address: self.address(),
                    awaits_check: *has_check,
                    bridge_address: None,
                    is_stopping: false,
                };
                self.containers.insert(id, container);
                Outcome::Created(seen)
            }
            EngineOp::Start(id) => match self.containers.get_mut(id) {
                None => not_found(),
                Some(container) => {
                    self.bridge.connect(container);
                    container.observed.state = EngineState::Running;
                    container.observed.started_at = Some(now);
                    container.observed.finished_at = None;
                    container.observed.exit_code = None;
                    let mounts = container.observed.mounts.iter();
                    for volume in mounts.filter(|it| it.kind == MountKind::Volume) {
                        *self.volumes.entry(volume.source.clone()).or_default() += 1;
                    }
                    self.publish(now, id, ContainerChange::Started);
                    Outcome::Started
                }
            },
            EngineOp::Resume(id, last_start) => {
                if self.containers.get(id).is_some_and(|it| it.observed.started_at == *last_start) {
                    self.apply(now, key, &EngineOp::Start(id.clone()));
                }
                self.containers
                    .get(id)
                    .map_or_else(not_found, |it| Outcome::Resumed(it.observed.clone()))
            }
            EngineOp::Stop(id) => {
                self.exit(now, id, 0);
                Outcome::Stopped(self.containers.get(id).map(|it| it.observed.clone()))
            }
            EngineOp::Rename { id, name, image } => {
                if image.as_ref().is_some_and(|image| !self.images.contains(image)) {
                    return failed(ActionErrorKind::ImageMissing, ReasonCode::ImageMissing);
                }
                if self.containers.iter().any(|(other, it)| it.name == *name && other != id) {
                    return failed(ActionErrorKind::Refused, ReasonCode::Conflict);
                }
                match self.containers.get_mut(id) {
                    None => return not_found(),
                    Some(container) => container.name.clone_from(name),
                }
                Outcome::Done
            }
            EngineOp::Remove(ids) => {
                for id in ids {
                    self.exit(now, id, 0);
                    self.publish(now, id, ContainerChange::Removed);
                    self.containers.remove(id);
                }
                Outcome::Removed(ids.clone())
            }
            EngineOp::Connect(ports) => {
                Outcome::Connected(ports.iter().map(|port| (*port, true)).collect(), [].into())
            }
            EngineOp::Check(id) => match self.containers.get_mut(id) {
                None => not_found(),
                Some(it) if it.image.starts_with("unready") => {
                    failed(ActionErrorKind::CheckFailed, ReasonCode::ReadinessFailed)
                }
                Some(it) if it.observed.state == EngineState::Running => {
                    it.awaits_check = false;
                    Outcome::Done
                }
                Some(_) => failed(ActionErrorKind::CheckFailed, ReasonCode::ReadinessFailed),
            },
        }
    }

    /// Pauses or resumes the running containers of a replica.
    pub(crate) fn set_paused(&mut self, now: Timestamp, key: &ReplicaKey, is_paused: bool) {
        let (state, change) = if is_paused {
            (EngineState::Paused, ContainerChange::Paused)
        } else {
            (EngineState::Running, ContainerChange::Unpaused)
        };
        let changed =
            self.running(key).filter(|container| self.up && container.observed.state != state);
        for id in changed.map(|it| it.observed.id.clone()).collect::<Vec<_>>() {
            self.publish(now, &id, change);
            self.containers.entry(id).and_modify(|container| container.observed.state = state);
        }
    }

    /// Makes a container's main process exit.
    pub(crate) fn exit(&mut self, now: Timestamp, id: &str, code: i64) {
        if let Some(container) = self.containers.get_mut(id)
            && container.observed.is_running()
        {
            if code != 0 {
                self.died.push(container.addresses());
            }
            self.bridge.disconnect(container);
            container.observed.state = EngineState::Exited;
            container.observed.exit_code = Some(code);
            container.observed.finished_at = Some(now);
            self.publish(now, id, ContainerChange::Died(code));
        }
    }

    /// Kills all containers, as when the machine or the engine goes down.
    pub(crate) fn kill_all(&mut self, now: Timestamp) {
        for id in self.containers.keys().cloned().collect::<Vec<_>>() {
            self.exit(now, &id, 137);
        }
    }

    /// Restarts the foreign containers, as their restart policy would.
    pub(crate) fn start_foreign(&mut self) {
        for container in self.containers.values_mut().filter(|it| it.labels.is_none()) {
            container.observed.state = EngineState::Running;
        }
    }

    /// Returns the running containers of a replica.
    pub(crate) fn running(&self, key: &ReplicaKey) -> impl Iterator<Item = &Container> {
        self.containers.values().filter(move |it| {
            it.observed.is_running()
                && it.labels.as_ref().is_some_and(|labels| labels.replica == *key)
        })
    }

    /// Returns whether the foreign containers still exist.
    pub(crate) fn foreign_intact(&self) -> bool {
        self.containers.values().filter(|it| it.labels.is_none()).count() == 2
    }
}

fn fresh(id: &str, hash: &str) -> ObservedContainer {
    ObservedContainer {
        id: id.to_owned(),
        state: EngineState::Created,
        exit_code: None,
        oom_killed: false,
        started_at: None,
        finished_at: None,
        spec_hash: hash.to_owned(),
        mounts: Vec::new(),
        details: Box::default(),
    }
}

fn failed(kind: ActionErrorKind, code: ReasonCode) -> Outcome {
    Outcome::Failed(ActionError { kind, message: format!("{code}, simulated"), code })
}

fn not_found() -> Outcome {
    failed(ActionErrorKind::NotFound, ReasonCode::NotFound)
}
