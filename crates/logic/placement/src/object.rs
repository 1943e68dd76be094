//! The cached state of one `containers` object and its replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::Timestamp;
use smr_model::{
    Assignment, DataLayout, Definition, GenerationStatus, GoDuration, MemberReport, MemberRole,
    Reason, ReasonCode, ReplicaState, ReplicaStatus, ReplicaVolumes, Rollout, Spec,
    StoppedReplicas, VolumeSearch, is_in_place_change,
    spec::{ContainersSpec, FailureAction, Probe, UpdatePolicy},
};
use smr_reconcile::{data_on, has_named_volumes, shares_volumes};
use smr_scheduler::{KeptContainer, Request, Workload};
use smr_state::Revision;

use crate::{
    GenerationImages, Nodes,
    rollout::{RolloutReplicaStatus, generation_of_new, is_equivalent_generation},
};

/// The parts of a stored object that placement needs.
#[derive(Debug, Clone)]
pub struct AppliedObject {
    /// The applied definition.
    pub definition: Definition,
    /// Unique id that distinguishes objects which had the same key at different times.
    pub uid: String,
    /// Generation of the definition.
    pub generation: u64,
    /// Revision of its record.
    pub revision: Revision,
    /// Node that it was applied at; 0 stands for the first member.
    pub home: u64,
    /// The last generation at which an input other than the definition changed.
    pub inputs_generation: u64,
    /// Its images.
    pub images: GenerationImages,
    /// Whether a user asked for this generation as a rollback.
    pub is_rollback: bool,
    /// Why this generation was stored.
    pub cause: GenerationCause,
}

/// Why a generation was stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GenerationCause {
    /// The definition or one of its inputs changed.
    Change,
    /// A user restarted all replicas.
    Restart,
    /// A user or the leader returned to an earlier release.
    Rollback,
}

/// Default timeout of a readiness check.
const DEFAULT_READINESS_TIMEOUT: Duration = Duration::from_secs(30);
/// Docker's default for both the interval and the timeout of a health check.
const DEFAULT_HEALTHCHECK_TIME: Duration = Duration::from_secs(30);
/// Docker's default for the number of failed health checks that make a container unhealthy.
const DEFAULT_HEALTHCHECK_RETRIES: u32 = 3;

/// The state of one object, or of its leftovers after deletion.
#[derive(Debug, Default)]
pub(crate) struct Object {
    /// The desired state.
    pub(crate) desired: DesiredState,
    /// Assignments by index, with their revisions.
    pub(crate) assignments: BTreeMap<u32, (Assignment, Revision)>,
    /// The rollout with its revision.
    pub(crate) rollout: Option<(Rollout, Revision)>,
    /// Statuses by index and node.
    pub(crate) statuses: BTreeMap<u32, BTreeMap<u64, ObservedStatus>>,
    /// Volume locations by index.
    pub(crate) locations: BTreeMap<u32, ReplicaVolumes>,
    /// Volume searches for unassigned replicas, by index.
    pub(crate) searches: BTreeMap<u32, VolumeSearch>,
    /// Volumes that replicas have not used yet, by index.
    pub(crate) unused_volumes: BTreeMap<u32, Vec<String>>,
    /// Why replicas do not get their next generation yet, by index.
    pub(crate) blocked_reasons: BTreeMap<u32, Reason>,
    /// Loaded previous generations; `None` for those no longer kept.
    pub(crate) previous: BTreeMap<u64, Option<PreviousGeneration>>,
    /// The controller's last writes, to recognize them when the watch delivers them.
    pub(crate) written: BTreeMap<u32, Option<Assignment>>,
    pub(crate) written_rollout: Option<Rollout>,
    /// Whether a rollout is in progress, so that status changes matter.
    pub(crate) is_rolling: bool,
    /// Whether a replica is assigned to a drained node, so that status changes may let it move.
    pub(crate) is_draining: bool,
    /// Whether the release of its project holds the current generation back.
    pub(crate) is_held: bool,
    /// The member that its rollout waits for, as a message.
    pub(crate) member_wait: Option<String>,
    pub(crate) stops: StoppedReplicas,
    /// The latest verdict on the current generation, and the one that is stored.
    pub(crate) verdict: GenerationStatus,
    pub(crate) stored_verdict: Option<GenerationStatus>,
}

/// The desired state of an object.
#[derive(Debug, Default)]
pub(crate) enum DesiredState {
    /// It does not exist.
    #[default]
    Absent,
    /// It exists but is unreadable, so nothing is changed.
    Unreadable,
    /// It exists with this definition.
    Present(Box<CurrentGeneration>),
}

/// The parts of the current definition that placement needs.
#[derive(Debug)]
pub(crate) struct CurrentGeneration {
    pub(crate) definition: Definition,
    /// The last generation at which an input other than the definition changed.
    pub(crate) inputs_generation: u64,
    pub(crate) images: GenerationImages,
    pub(crate) uid: String,
    pub(crate) generation: u64,
    pub(crate) revision: Revision,
    pub(crate) home: u64,
    pub(crate) policy: UpdatePolicy,
    /// Whether a user asked for this generation as a rollback.
    pub(crate) is_rollback: bool,
    pub(crate) cause: GenerationCause,
    /// Whether it is a change without a readiness check or a route.
    pub(crate) is_unchecked: bool,
    /// How long its readiness checks may take.
    pub(crate) readiness_timeout: Duration,
    /// Highest index; `None` if indexes are node ids.
    pub(crate) replicas: Option<u32>,
    /// Whether replicas are pinned to the node that has their data.
    pub(crate) is_pinned: bool,
    /// Whether it has named volumes, which are searched for before their first use.
    pub(crate) has_named_volumes: bool,
    pub(crate) layout: DataLayout,
}

/// The parts of a previous definition that placement needs.
#[derive(Debug, Clone)]
pub(crate) struct PreviousGeneration {
    pub(crate) definition: Definition,
    pub(crate) request: Request,
    pub(crate) images: GenerationImages,
    /// Whether it has the same inputs as the current generation, and differs only in the replica
    /// count or by an in-place change.
    pub(crate) is_equivalent: bool,
    /// Whether its definition and home node equal the current ones, so that only other inputs
    /// differ.
    pub(crate) has_equal_definition: bool,
}

/// The parts of a replica status that placement needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ObservedStatus {
    pub(crate) rollout: RolloutReplicaStatus,
    pub(crate) member: MemberReport,
    pub(crate) is_primary: bool,
    /// When it entered its state, by the clock of its node.
    entered: Timestamp,
    pub(crate) has_container: bool,
    /// Whether its container has run, or has failed to start, and now waits for a user.
    pub(crate) is_idle: bool,
    /// Whether its node cannot run its image.
    pub(crate) is_wrong_platform: bool,
    /// Whether the engine responds, and fails to pull, create or start it, or it lacks its network.
    pub(crate) cannot_start: bool,
    /// Whether it is ready or has completed, and belongs to the object that is stored now.
    pub(crate) has_started: bool,
    /// The container, if it is a kept one.
    pub(crate) kept: Option<KeptContainer>,
    /// What a user has to act on, if anything.
    pub(crate) failure: Option<String>,
    pub(crate) has_unconfirmed_route: bool,
    is_at_rest: bool,
    is_kept: bool,
    /// The error, if the engine has refused the container or its image, or a dependency has failed.
    pub(crate) refusal: Option<String>,
}

impl Object {
    /// Returns whether the engine of this node fails to start a replica.
    pub(crate) fn cannot_start(&self, index: u32, node: u64) -> bool {
        self.statuses.get(&index).and_then(|it| it.get(&node)).is_some_and(|it| it.cannot_start)
    }

    /// Returns whether nothing is left of the object.
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self.desired, DesiredState::Absent)
            && self.assignments.is_empty()
            && self.rollout.is_none()
            && self.statuses.is_empty()
            && self.locations.is_empty()
            && self.stored_verdict.is_none()
    }

    /// Returns its assignments, without those of a deleted object with its name.
    pub(crate) fn own_assignments(&self) -> impl Iterator<Item = (&u32, &(Assignment, Revision))> {
        let uid = self.current().map(|current| &current.uid);
        self.assignments.iter().filter(move |(_, (assignment, _))| Some(&assignment.uid) == uid)
    }

    /// Returns a replica's status on the node that it is assigned to.
    pub(crate) fn assigned_status(&self, index: u32) -> Option<&ObservedStatus> {
        self.statuses.get(&index)?.get(&self.assignments.get(&index)?.0.node?)
    }

    /// Returns the current definition.
    pub(crate) fn current(&self) -> Option<&CurrentGeneration> {
        match &self.desired {
            DesiredState::Present(current) => Some(current),
            DesiredState::Absent | DesiredState::Unreadable => None,
        }
    }

    /// Returns the non-current generations that are assigned or referenced by the rollout.
    pub(crate) fn previous_generations(&self) -> Vec<u64> {
        let Some(current) = self.current() else { return Vec::new() };
        let assigned = self.assignments.values().map(|(it, _)| it);
        let assigned = assigned.filter(|it| it.uid == current.uid).map(|it| it.generation);
        let rollout =
            self.rollout.iter().flat_map(|(it, _)| [it.from, it.to].into_iter().chain(it.restored));
        let mut all: Vec<u64> =
            assigned.chain(rollout).filter(|it| *it != current.generation).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Returns the node that a replica's data pins it to under the given generation. A replica that
    /// the rollout has not reached may have other volumes than the current definition. `removals` has
    /// the volumes that nodes have yet to delete.
    pub(crate) fn data_on(
        &self,
        index: u32,
        generation: u64,
        removals: &BTreeSet<(u64, String)>,
    ) -> Option<u64> {
        let definition = self.definition(generation)?;
        let known = self.locations.get(&index);
        // Older versions wrote no location record, so fall back to the container's node. Skip this
        // if the replica is known not to have used its volumes: the container is then from a
        // previous definition or never started.
        let is_unused = !self.assigned_unused_volumes(index).is_empty();
        let container_on = || self.container_on(index, definition, removals).filter(|_| !is_unused);
        data_on(known, definition, container_on)
    }

    /// Returns whether a replica has paused its rollout, and is still not ready. Its previous container may serve, but
    /// cannot move. A replica with data does not count, because the release may have migrated that.
    pub(crate) fn has_failed_release(&self, index: u32) -> bool {
        let has_failed = self.rollout.as_ref().is_some_and(|(rollout, _)| {
            rollout.state == smr_model::RolloutState::Paused && rollout.failed.contains(&index)
        });
        has_failed
            && !self.locations.contains_key(&index)
            && self.assigned_status(index).is_none_or(|it| !it.rollout.ready)
    }

    /// Adds to the reason that a replica stays on a lost or drained node which mount keeps it there.
    pub(crate) fn naming_pin(&self, reason: &Reason, index: u32, generation: u64) -> Reason {
        let codes = [ReasonCode::NodeUnavailable, ReasonCode::NodeDrained, ReasonCode::NodeStopped];
        let pin = || {
            let known = self.locations.get(&index).filter(|_| codes.contains(&reason.code))?;
            smr_reconcile::pinning_volume(known, self.definition(generation)?)
        };
        let Some(pin) = pin() else { return reason.clone() };
        let why = if pin.facts.is_held {
            ", which it still writes to while smr or the engine is stopped"
        } else {
            ""
        };
        Reason::new(reason.code.clone(), format!("{} (`{}`{why})", reason.message, pin.mount_point))
    }

    /// Returns the volumes that a replica has not used, according to its assignment.
    pub(crate) fn assigned_unused_volumes(&self, index: u32) -> &[String] {
        let unused = self.assignments.get(&index).map(|(it, _)| it.unused_volumes.as_slice());
        unused.unwrap_or_default()
    }

    /// Returns whether the scheduler may add a replica on its own that gets a previous definition's
    /// volumes. This happens when a node returns while a change to `global` is paused.
    pub(crate) fn may_add_replica_with_volumes(&self) -> bool {
        self.current().is_some_and(|current| current.replicas.is_none())
            && self.previous.values().flatten().any(|it| !it.is_equivalent)
    }

    /// Returns the definition of a generation, or the current one if that generation is not kept.
    pub(crate) fn definition(&self, generation: u64) -> Option<&Definition> {
        let previous = self.previous.get(&generation).and_then(Option::as_ref);
        let current = self.current()?;
        Some(match previous {
            Some(previous) if generation != current.generation => &previous.definition,
            _ => &current.definition,
        })
    }

    /// Returns the policy of an automatic rollback, which is that of the definition that failed.
    pub(crate) fn rollback_policy(&self) -> Option<UpdatePolicy> {
        let rollout = self.rollout.as_ref().map(|(it, _)| it).filter(|it| it.restored.is_some());
        let failed = rollout.map_or(self.current()?.generation, |it| it.to);
        let Spec::Containers(spec, _) = &self.definition(failed)?.spec else { return None };
        Some(rollback_policy(spec))
    }

    /// Returns a node that has a container of the replica with some of the definition's volumes,
    /// preferring the assigned node.
    ///
    /// A node that has yet to carry out a removal may still report the container of a deleted object
    /// of this name. It counts only if this object's replica is assigned to it.
    fn container_on(
        &self,
        index: u32,
        definition: &Definition,
        removals: &BTreeSet<(u64, String)>,
    ) -> Option<u64> {
        let statuses = self.statuses.get(&index)?;
        let assigned = self.assignments.get(&index).and_then(|(it, _)| it.node);
        let current = self.current();
        let has_volumes = |generation: u64| match (self.previous.get(&generation), current) {
            (Some(Some(previous)), _) => shares_volumes(&previous.definition, definition),
            (_, Some(current)) if current.generation == generation => {
                shares_volumes(&current.definition, definition)
            }
            _ => true,
        };
        let is_leftover = |id: u64| {
            removals.iter().any(|(node, _)| *node == id)
                && !self.own_assignments().any(|(at, (it, _))| *at == index && it.node == Some(id))
        };
        let has_match = |id: &u64| {
            let observed = statuses.get(id).filter(|observed| observed.has_container);
            observed.is_some_and(|observed| has_volumes(observed.rollout.generation))
                && !is_leftover(*id)
        };
        assigned.filter(has_match).or_else(|| statuses.keys().copied().find(has_match))
    }

    /// Returns what a replica reserves if it keeps a stopped container on this node, or has finished
    /// its part of a job with `maxConcurrent`. Neither must prevent others from running.
    pub(crate) fn idle_request(&self, index: u32, node: u64) -> Option<Request> {
        let current = self.current()?;
        let Spec::Containers(spec, _) = &current.definition.spec else { return None };
        let status = self.statuses.get(&index)?.get(&node)?;
        let is_finished_part = spec.max_concurrent.is_some() && status.is_at_rest;
        let is_idle = status.is_idle && (spec.keep_container || is_finished_part);
        is_idle.then(|| Request::from_spec(spec).into_idle())
    }

    /// Returns whether a replica has finished on a node at this generation. A kept container
    /// outlives generations.
    pub(crate) fn is_done(&self, index: u32, node: u64, generation: u64) -> bool {
        let observed = self.statuses.get(&index).and_then(|statuses| statuses.get(&node));
        observed
            .is_some_and(|it| it.is_done() && (it.is_kept || it.rollout.generation == generation))
    }
}

impl Object {
    /// Returns the generations that have the containers of the current one, and all kept generations.
    pub(crate) fn retained_generations(&self) -> (BTreeSet<u64>, BTreeSet<u64>) {
        let retained = self.previous.iter().filter_map(|(id, it)| Some((*id, it.as_ref()?)));
        let mut equivalent: BTreeSet<u64> =
            retained.clone().filter(|(_, it)| it.is_equivalent).map(|(id, _)| id).collect();
        let current = self.current().map(|it| it.generation);
        // The copy that an automatic rollback has stored has the containers of its original.
        if let Some((rollout, _)) = &self.rollout
            && rollout.restored.is_some_and(|it| Some(it) == current || equivalent.contains(&it))
        {
            equivalent.insert(rollout.from);
        }
        (equivalent, retained.map(|(id, _)| id).chain(current).collect())
    }

    /// Returns whether a previous generation has the current definition. A changed secret alone
    /// never moves a replica.
    pub(crate) fn has_equal_definition(&self, generation: u64) -> bool {
        self.previous
            .get(&generation)
            .and_then(Option::as_ref)
            .is_some_and(|it| it.has_equal_definition)
    }

    pub(crate) fn request(&self, generation: u64) -> Option<Request> {
        self.previous.get(&generation)?.as_ref().map(|previous| previous.request.clone())
    }

    /// Returns the generation for a replica without an assignment. `record` replaces the stored rollout.
    pub(crate) fn generation_of_new(&self, record: Option<&Rollout>) -> u64 {
        let Some(current) = self.current() else { return 0 };
        let (_, retained) = self.retained_generations();
        let record = record.or(self.rollout.as_ref().map(|(record, _)| record));

        // While the new generation is held, added replicas must not run it either.
        let held = record.filter(|record| self.is_held && !record.state.is_terminal());
        if let Some(held) = held.filter(|record| retained.contains(&record.from)) {
            return held.from;
        }
        generation_of_new(&current.uid, current.generation, &current.policy, &retained, record)
    }
}

impl PreviousGeneration {
    /// Summarizes a previous definition relative to the current one.
    pub(crate) fn new(previous: AppliedObject, current: &CurrentGeneration) -> Option<Self> {
        let Spec::Containers(spec, _) = &previous.definition.spec else { return None };
        let request = Request::from_spec(spec);
        let other = (&current.definition, current.inputs_generation);
        let is_equivalent =
            is_equivalent_generation((&previous.definition, previous.inputs_generation), other);
        // A kept container would lose its files if a rename or a new limit moved it.
        let is_equal = (previous.definition == current.definition && previous.home == current.home)
            || is_in_place_change(&previous.definition, &current.definition);
        // Replicas that never left the release that a user returns to need no update.
        let is_restored = current.is_rollback
            && is_equal
            && previous.inputs_generation == current.inputs_generation;
        Some(Self {
            request,
            is_equivalent: is_equivalent || is_restored,
            has_equal_definition: is_equal,
            images: previous.images,
            definition: previous.definition,
        })
    }
}

impl CurrentGeneration {
    pub(crate) fn new(object: AppliedObject) -> Option<Self> {
        let Spec::Containers(spec, _) = &object.definition.spec else { return None };
        let policy = if object.is_rollback {
            UpdatePolicy { canary: None, ..rollback_policy(spec) }
        } else {
            spec.update.clone().unwrap_or_default()
        };
        let is_pinned = Self::build(&object.definition, object.home, spec).is_pinned();
        Some(Self {
            policy,
            is_rollback: object.is_rollback,
            cause: object.cause,
            is_unchecked: object.cause == GenerationCause::Change && !spec.has_readiness_signal(),
            readiness_timeout: readiness_timeout(spec),
            replicas: (!spec.is_global()).then(|| spec.replica_count()),
            is_pinned,
            has_named_volumes: has_named_volumes(&object.definition),
            layout: DataLayout::new(spec),
            uid: object.uid,
            generation: object.generation,
            revision: object.revision,
            home: object.home,
            inputs_generation: object.inputs_generation,
            images: object.images,
            definition: object.definition,
        })
    }

    /// Returns whether this index is within the replica count.
    pub(crate) fn wants(&self, index: u32) -> bool {
        self.replicas.is_none_or(|replicas| index <= replicas)
    }

    /// Returns all possible replica indexes.
    pub(crate) fn indexes(&self, nodes: &Nodes) -> Vec<u32> {
        match self.replicas {
            Some(replicas) => (1..=replicas).collect(),
            None => nodes.members.keys().filter_map(|id| u32::try_from(*id).ok()).collect(),
        }
    }

    pub(crate) fn backup_target(&self) -> Option<smr_model::ObjectKey> {
        let Spec::Containers(spec, _) = &self.definition.spec else { return None };
        spec.backup_target()
    }

    /// Returns the scheduler's workload, without replicas.
    pub(crate) fn workload(&self, first: u64, is_in_project: bool) -> Option<Workload> {
        let Spec::Containers(spec, _) = &self.definition.spec else { return None };
        let home = if self.home == 0 { first } else { self.home };
        let workload = Self::build(&self.definition, home, spec);
        Some(if is_in_project { workload.in_project(spec) } else { workload })
    }

    fn build(definition: &Definition, home: u64, spec: &ContainersSpec) -> Workload {
        let meta = &definition.meta;
        Workload::new(&meta.group, &meta.name, &meta.labels, home, spec)
    }
}

impl ObservedStatus {
    /// Summarizes a status received at `now`. Uses the leader's clock, because node clocks differ.
    /// A status from the initial load (`is_initial_load`) uses its own timestamp, capped at `now`.
    pub(crate) fn new(
        status: &ReplicaStatus,
        before: Option<&Self>,
        now: Timestamp,
        is_initial_load: bool,
    ) -> Self {
        let state = rollout_state(status);
        let unchanged = before.filter(|it| {
            let it = &it.rollout;
            it.state == state && it.ready == status.ready && it.generation == status.generation
        });
        // Keep the timestamp if only the generation changed: a failure from before the update must
        // not count against it.
        let unchanged = unchanged.or_else(|| {
            let is_same =
                |it: &&Self| it.rollout.state == state && it.rollout.ready == status.ready;
            before.filter(is_same).filter(|it| it.entered == status.since)
        });
        let since = match unchanged {
            Some(before) => before.rollout.since,
            None if is_initial_load => status.since.min(now),
            None => now,
        };

        let reason = status.reason.as_ref().filter(|_| state.is_attempt_outcome());
        let reason = reason.map(|reason| reason.message.clone());
        let (generation, ready) = (status.generation, status.ready);
        let rollout = RolloutReplicaStatus { generation, state, since, ready, reason };

        // While the engine is unreachable, the status has no engine state but keeps the id.
        let has_container = status.engine_state.is_some() || !status.container_id.is_empty();
        let has_ended = status.exit_code.is_some() || status.state == ReplicaState::Failed;
        let is_idle = status.state.is_inactive() && has_ended;
        let refusal = status.reason.as_ref().filter(|reason| is_refusal(state, reason));
        Self {
            rollout,
            member: MemberReport { since, ..status.into() },
            is_primary: status.role.is_some_and(MemberRole::is_primary),
            entered: status.since,
            has_container,
            is_idle,
            is_wrong_platform: status
                .reason
                .as_ref()
                .is_some_and(|it| it.code == ReasonCode::WrongPlatform),
            cannot_start: status.reason.as_ref().is_some_and(|it| match status.state {
                ReplicaState::DaemonFailure => it.code != ReasonCode::EngineUnavailable,
                ReplicaState::Pending => it.code == ReasonCode::MissingObject && !has_container,
                _ => false,
            }),
            has_started: (ready && state == ReplicaState::Running)
                || state == ReplicaState::Completed,
            kept: match &status.run {
                Some(run) if run.is_left_behind => Some(KeptContainer::Stopped),
                Some(_) if has_container => Some(KeptContainer::Created),
                _ => None,
            },
            failure: status.has_failed().then(|| describe_failure(status)),
            has_unconfirmed_route: status.has_unconfirmed_route(),
            is_at_rest: status.is_at_rest(),
            is_kept: status.run.is_some(),
            refusal: refusal.map(|reason| reason.message.clone()),
        }
    }

    /// Returns the status that a rollout of `definition` judges. A container that cannot be
    /// started yet is retried until the deadline, because a paused rollout would wait for a user.
    /// It fails at once if that rolls the release back, and for Swarm clients, which expect it.
    pub(crate) fn for_rollout(&self, current: &CurrentGeneration) -> RolloutReplicaStatus {
        let annotations = &current.definition.meta.annotations;
        let fails_at_once = annotations.contains_key(smr_model::annotations::SWARM_ID)
            || current.policy.on_failure == Some(FailureAction::Rollback);
        match self.refusal.clone().filter(|_| fails_at_once) {
            None => self.rollout.clone(),
            reason => RolloutReplicaStatus { state: ReplicaState::Failed, reason, ..self.rollout },
        }
    }

    /// Returns whether the replica has finished, or keeps a container that is not running.
    pub(crate) fn is_done(&self) -> bool {
        self.is_at_rest
    }
}

/// Returns whether the engine or a failed dependency has prevented the start.
fn is_refusal(state: ReplicaState, reason: &Reason) -> bool {
    matches!(
        (state, &reason.code),
        (
            ReplicaState::DaemonFailure,
            ReasonCode::EngineRefused
                | ReasonCode::EmptyStart
                | ReasonCode::ImagePullFailed
                | ReasonCode::ImageMissing
        ) | (ReplicaState::DependsFailed, ReasonCode::DependencyFailed)
    )
}

fn describe_failure(status: &ReplicaStatus) -> String {
    let reason = status.reason.as_ref().map(|reason| format!(": {}", reason.message));
    format!(
        "is {}{}",
        smr_model::vocabulary::state(status.state.as_str()),
        reason.unwrap_or_default()
    )
}

/// Returns the policy of a rollback. If a rollback fails, it pauses: rolling it back would return
/// to the release that was given up.
fn rollback_policy(spec: &ContainersSpec) -> UpdatePolicy {
    let mut policy = spec.rollback.as_ref().or(spec.update.as_ref()).cloned().unwrap_or_default();
    policy.on_failure.take_if(|it| *it == FailureAction::Rollback);
    policy
}

/// Returns how long the readiness checks may take. A check that follows the engine's health check
/// also gets the start period and the retries, after which the engine has given its verdict.
fn readiness_timeout(spec: &ContainersSpec) -> Duration {
    let health = spec.healthcheck.as_ref().map_or(Duration::ZERO, |check| {
        let time = |time: Option<GoDuration>| time.map_or(DEFAULT_HEALTHCHECK_TIME, |it| it.0);
        let attempt = time(check.interval).saturating_add(time(check.timeout));
        let attempts = attempt.saturating_mul(check.retries.unwrap_or(DEFAULT_HEALTHCHECK_RETRIES));
        attempts.saturating_add(check.start_period.map_or(Duration::ZERO, |it| it.0))
    });
    let timeout = |probe: &Probe| match probe.timeout {
        Some(timeout) => timeout.0,
        None if probe.healthcheck => health.max(DEFAULT_READINESS_TIMEOUT),
        None => DEFAULT_READINESS_TIMEOUT,
    };
    spec.readiness.iter().map(timeout).fold(Duration::ZERO, Duration::saturating_add)
}

/// Returns the replica's state for the purposes of a rollout.
fn rollout_state(status: &ReplicaStatus) -> ReplicaState {
    match status.state {
        ReplicaState::ReadinessReady => ReplicaState::Running,
        // An exit caused by a host or engine shutdown says nothing about the definition.
        ReplicaState::Dead if status.interrupted => ReplicaState::Restarting,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use smr_model::ReplicaKey;

    use super::*;

    #[test]
    fn a_container_still_counts_while_its_engine_is_unreachable() {
        let now = Timestamp::UNIX_EPOCH;
        let mut status = ReplicaStatus::new(ReplicaKey::new("g", "db", 1), "n", 1, now);
        assert!(!ObservedStatus::new(&status, None, now, false).has_container);
        status.container_id = "abc".to_owned();
        assert!(ObservedStatus::new(&status, None, now, false).has_container);
    }

    #[test]
    fn the_start_period_and_the_retries_of_a_health_check_extend_the_deadline() {
        let seconds = |spec: serde_json::Value| {
            readiness_timeout(&serde_json::from_value(spec).unwrap()).as_secs()
        };
        let (probe, check) = (
            serde_json::json!([{"name": "healthy", "healthcheck": true}]),
            serde_json::json!({"startPeriod": "10m", "interval": "5s", "timeout": "1s", "retries": 4}),
        );
        assert_eq!(seconds(serde_json::json!({"image": "i", "readiness": probe})), 30);
        assert_eq!(
            seconds(serde_json::json!({"image": "i", "readiness": probe, "healthcheck": check})),
            624
        );
    }

    #[test]
    fn an_exit_caused_by_the_host_is_not_a_rollout_failure() {
        let now = Timestamp::UNIX_EPOCH;
        let mut status = ReplicaStatus::new(ReplicaKey::new("g", "web", 1), "n", 1, now);
        status.state = ReplicaState::Dead;
        assert_eq!(
            ObservedStatus::new(&status, None, now, false).rollout.state,
            ReplicaState::Dead
        );
        status.interrupted = true;
        assert_eq!(
            ObservedStatus::new(&status, None, now, false).rollout.state,
            ReplicaState::Restarting
        );
    }

    #[test]
    fn a_replica_that_was_dead_before_a_change_is_not_blamed_on_it() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut status = ReplicaStatus::new(ReplicaKey::new("g", "web", 1), "n", 1, at(10));
        (status.state, status.generation) = (ReplicaState::Dead, 2);
        let before = ObservedStatus::new(&status, None, at(11), false);
        assert_eq!(before.rollout.since, at(11));
        status.generation = 3;
        let changed = ObservedStatus::new(&status, Some(&before), at(20), false);
        assert_eq!((changed.rollout.generation, changed.rollout.since), (3, at(11)));
        status.since = at(29);
        let again = ObservedStatus::new(&status, Some(&changed), at(30), false);
        assert_eq!(again.rollout.since, at(11), "nothing of what matters changed");
        status.state = ReplicaState::Running;
        let up = ObservedStatus::new(&status, Some(&again), at(40), false);
        (status.state, status.since) = (ReplicaState::Dead, at(50));
        assert_eq!(ObservedStatus::new(&status, Some(&up), at(51), false).rollout.since, at(51));
    }
}
