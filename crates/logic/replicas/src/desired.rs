//! Computes the desired state of a replica on this node.

use std::{borrow::Cow, sync::Arc};

use smr_model::{
    EngineSpec, Kind, ObjectKey, Reason, ReasonCode, ReplicaKey, Spec, annotations,
    spec::{Condition, Dependency, RestartPolicy},
};
use smr_reconcile::{
    DependencyState, Desired, DesiredReplica, KeptReplica, NodeFacts, Rendered, RenderedTarget,
    ReplicaView, VolumeLocations, container_name, dependencies, fixed_part, is_dependency_on,
    is_job, last_admitted, render, starting_dependencies,
};
use smr_swarm_spec::service as swarm;

use crate::{
    ObjectView, Records, generation::GenerationObjects, image, node_state::NodeState,
    replica_entry::Rendering,
};

impl<R: Records> NodeState<R> {
    /// Updates the desired state and volume locations in a replica's slot, if it has one.
    pub(crate) fn refresh_desired(&mut self, records: &R, key: &ReplicaKey) {
        let desired = self.desired(records, key);
        let locations = self.volume_locations(key);
        let is_stopped = self.is_stopped(key);
        let stops_after_others = desired.is_none() && self.stops_after_others(key);
        if let Some(entry) = self.entries.get_mut(key) {
            entry.replica.wanted = desired;
            entry.replica.is_stopped = is_stopped;
            entry.replica.stops_after_others = stops_after_others;
            entry.replica.locations =
                VolumeLocations { aliases: entry.mask.aliases().clone(), ..locations };
        }
        self.follow_namespaces(key);
        self.refresh_access(key);
    }

    /// Returns this node's view of a replica's volume locations.
    pub(crate) fn volume_locations(&self, key: &ReplicaKey) -> VolumeLocations {
        let owner = key.object();
        let volumes = self.cluster.volumes(key);
        let of_replica = |uid: &str| {
            let assigned = self.cluster.assignments.get(key).filter(|it| it.uid == uid)?;
            self.version(&owner, uid, assigned.generation).map(R::view)
        };
        let definition =
            self.object(&owner).map(|object| of_replica(object.uid).unwrap_or(object).definition);
        let name = |node| self.cluster.name(node);
        let mut locations = VolumeLocations::new(self.node_id, volumes, definition, name);
        locations.is_removed &= !self.unreadable.contains(&owner);
        locations
    }

    /// Returns whether the replica is assigned to this node.
    pub(crate) fn is_assigned(&self, key: &ReplicaKey) -> bool {
        let Some(object) = self.object(&key.object()) else { return false };
        let assignment = self.cluster.assignments.get(key);
        assignment.is_some_and(|a| a.node == Some(self.node_id) && a.uid == object.uid)
    }

    /// Returns a desired state that leaves the replica untouched, for when the real one is unknown.
    fn unchanged(&self, key: &ReplicaKey, reason: Reason) -> Option<DesiredReplica> {
        Some(self.entries.get(key)?.replica.unchanged(reason))
    }

    /// Loads the definition of a generation unless it is current or already cached.
    fn load_generation(&mut self, records: &R, owner: &ObjectKey, generation: u64) {
        let is_current = self.object(owner).is_some_and(|it| it.generation == generation);
        let id = (owner.clone(), generation);
        // An outline becomes the full definition when a replica of it is assigned to this node.
        let is_cached =
            self.previous_generations.get(&id).is_some_and(|it| !R::view(it).is_outline);
        if is_current || is_cached {
            return;
        }
        if let Some(object) = records.at_generation(owner, generation) {
            self.previous_generations.insert(id, object);
        }
    }

    /// Returns an object at a generation, if it is current or cached.
    fn version(&self, owner: &ObjectKey, uid: &str, generation: u64) -> Option<&R::Object> {
        let current = self.objects.get(owner).filter(|it| R::view(it).generation == generation);
        let found =
            current.or_else(|| self.previous_generations.get(&(owner.clone(), generation)))?;
        (R::view(found).uid == uid).then_some(found)
    }

    fn desired(&mut self, records: &R, key: &ReplicaKey) -> Option<DesiredReplica> {
        let owner = key.object();
        if self.unreadable.contains(&owner) {
            return self.unchanged(key, unreadable_object(&owner));
        }

        let uid = self.object(&owner)?.uid.to_owned();
        let assignment = self.cluster.assignments.get(key).filter(|a| a.uid == uid).cloned();
        if let Some(assignment) = &assignment {
            self.load_generation(records, &owner, assignment.generation);
        }
        let assigned = assignment
            .as_ref()
            .and_then(|it| R::view(self.version(&owner, &uid, it.generation)?).containers());

        let view = ReplicaView {
            me: self.node_id,
            key,
            current: self.object(&owner)?.containers()?,
            assignment: assignment.as_ref(),
            assigned,
            others: &self.cluster.remote_statuses(key),
            volumes: &self.cluster.volumes(key),
            runs_here: self.entries.get(key).is_some_and(|entry| entry.replica.is_running()),
            has_written_files: self.with_written_files.contains(key),
        };
        let (generation, order, transfer) =
            match Desired::compute(&view, |node| self.cluster.name(node)) {
                Desired::Absent => return None,
                Desired::Unchanged(reason) => return self.unchanged(key, reason),
                Desired::LeftBehind(reason) => {
                    let moved_as = Some(container_name(key, view.current));
                    let kept = Some(KeptReplica { moved_as, ..KeptReplica::default() });
                    return Some(DesiredReplica { kept, ..self.unchanged(key, reason)? });
                }
                Desired::Present { generation, order, transfer } => (generation, order, transfer),
            };

        let depends = assigned.map(|spec| spec.dependencies.clone()).unwrap_or_default();
        let max_concurrent = assigned.and_then(|spec| spec.max_concurrent);
        let kept = assigned.filter(|spec| spec.keep_container).map(|spec| KeptReplica {
            state: self.runs.get(key).cloned().unwrap_or_default(),
            is_manual: spec.manual_start,
            restart: self.version(&owner, &uid, generation).map_or(0, |it| R::view(it).restart),
            moved_as: None,
        });
        let target = self.target(records, key, &uid, generation)?;
        if let Ok(target) = &target {
            self.record_needs(target);
        }

        // Steps keep their order when they are repeated.
        let is_step = self.object(&owner)?.definition.step_of().is_some();
        let has_started = !is_step && assignment.as_ref().is_some_and(|it| it.has_started);
        let state = self.dependency_state(key, &depends, max_concurrent, generation, has_started);
        if let Some(entry) = self.entries.get_mut(key) {
            entry.dependency_groups = depends.iter().map(|d| d.group.clone()).collect();
            entry.dependency_groups.extend(max_concurrent.map(|_| key.group.clone()));
        }

        Some(DesiredReplica {
            generation,
            transfer,
            missing: target.as_ref().ok().and_then(|target| self.missing_reason(target)),
            disconnected: target
                .as_ref()
                .ok()
                .and_then(|target| self.disconnect_reason(key, target)),
            lost_namespace: None,
            target,
            order,
            restart_token: self.restarts.get(key).cloned().unwrap_or_default(),
            kept,
            runs_once: self.runs_once(key),
            dependencies: state,
            dependency_names: depends.iter().map(|d| format!("{}.{}", d.group, d.name)).collect(),
        })
    }

    /// Returns whether a replica waits for its dependencies, or for earlier replicas of its job. The
    /// inputs are the same for all replicas of an object and generation, and are cached for them.
    /// Once the release has started, only dependencies that are starting themselves count.
    fn dependency_state(
        &mut self,
        key: &ReplicaKey,
        depends: &[Dependency],
        max_concurrent: Option<u32>,
        generation: u64,
        has_started: bool,
    ) -> DependencyState {
        if depends.is_empty() && max_concurrent.is_none() {
            return DependencyState::Solved;
        }
        let id = (key.object(), generation, has_started);
        let (state, last) = self.dependency_states.get(&id).cloned().unwrap_or_else(|| {
            let last = max_concurrent.map_or(u32::MAX, |limit| last_admitted(key, limit, self));
            let check = if has_started { starting_dependencies } else { dependencies };
            (check(key, depends, self), last)
        });
        self.dependency_states.insert(id, (state.clone(), last));

        let may_start = matches!(state, DependencyState::Solved | DependencyState::Starting { .. });
        if may_start && key.index > last { DependencyState::queued() } else { state }
    }

    /// Returns whether a replica whose container has exited is a job: declared as one, or awaited by others.
    fn runs_once(&self, key: &ReplicaKey) -> bool {
        // The search takes all objects, and the answer matters only for this kind of exit.
        let main = self.entries.get(key).and_then(|entry| entry.replica.main.as_ref());
        let object = self.object(&key.object()).filter(|_| main.is_some_and(|it| it.has_exited()));
        let Some(object) = object else { return false };
        let Some(spec) = object.containers().filter(|it| it.restart == RestartPolicy::OnFailure)
        else {
            return false;
        };

        let is_declared = object.definition.meta.annotations.contains_key(annotations::JOB)
            || swarm::is_job(&swarm::current_spec(object.definition));
        let awaits_it = |dependency: &Dependency| match dependency.condition {
            _ if !is_dependency_on(dependency, key) => false,
            Condition::Completed => true,
            Condition::Ready => is_job(spec),
            Condition::Started => false,
        };

        let others = self.objects.values().filter_map(|other| R::view(other).containers());
        is_declared || others.flat_map(|other| &other.dependencies).any(awaits_it)
    }

    /// Returns the rendered replica, cached until one of its inputs changes.
    fn target(
        &mut self,
        records: &R,
        key: &ReplicaKey,
        uid: &str,
        generation: u64,
    ) -> Option<Result<Arc<RenderedTarget>, Reason>> {
        let cached = self.entries.get(key).and_then(|entry| entry.rendering.as_ref());
        if let Some(cached) = cached
            && cached.uid == uid
            && cached.generation == generation
        {
            return Some(cached.target.clone());
        }

        let object = self.version(&key.object(), uid, generation)?;
        if R::view(object).is_outline {
            return Some(Err(unreadable_object(&key.object())));
        }
        let objects = match GenerationObjects::for_object(self, records, object) {
            Ok(objects) => objects,
            Err(reason) => return Some(Err(reason)),
        };

        let object = R::view(object);
        let node = NodeFacts { is_origin: object.applied_at == self.node_id, ..self.node.clone() };
        let (rendered, used) = render(key, object.definition, &objects, &node, object.updated);
        // Rendering treats an unreadable object, such as a volume, as absent, which would yield a
        // different container.
        let is_outline = |key| self.object(key).is_some_and(|it| it.is_outline);
        let unreadable = used.iter().find(|key| self.unreadable.contains(key) || is_outline(key));
        let rendered = match (unreadable, objects.missing(&used)) {
            (Some(unreadable), _) => Err(unreadable_object(unreadable)),
            (None, Some(missing)) => Err(missing),
            (None, None) => rendered,
        };

        let ObjectView { restart, images, .. } = object;
        // A kept container survives a restart of all replicas.
        let restart = object.containers().is_none_or(|it| !it.keep_container).then_some(restart);
        let mut unpinned_hash = None;
        let target = rendered.map(|mut rendered| {
            crate::swarm_health::supervise(&mut rendered, object.definition);
            let unpinned = (!images.is_empty()).then(|| digests(records, &rendered, restart).0);
            unpinned_hash = unpinned.filter(|_| image::pin(&mut rendered, images));
            let (main_hash, init_hash) = digests(records, &rendered, restart);
            rendered.mask.distinguish_paths(|path| {
                records.fingerprint(&EngineSpec { name: path.to_owned(), ..EngineSpec::default() })
            });
            if let Some(entry) = self.entries.get(key) {
                rendered.mask.inherit(&entry.mask);
            }
            objects.use_stored_files(&mut rendered, object.definition);
            Arc::new(RenderedTarget { rendered, main_hash, init_hash })
        });

        if let Some(entry) = self.entries.get_mut(key) {
            if let Ok(target) = &target {
                entry.mask.clone_from(&target.rendered.mask);
                entry.replica.last_stop_timeout = Some(target.rendered.stop_timeout);
            }
            // The user may have fixed the credentials or pull policy, which are not part of the
            // digest.
            if entry.rendering.is_some() {
                entry.replica.reset_backoff();
            }
            let uid = uid.to_owned();
            let target = target.clone();
            entry.rendering = Some(Rendering { uid, generation, used, target, unpinned_hash });
        }
        Some(target)
    }

    /// Evicts the cached generations of a changed object that no replica is assigned. Otherwise each
    /// release would leave one.
    pub(crate) fn evict_generations(&mut self, object: &ObjectKey) {
        let uid = self.objects.get(object).map(|object| R::view(object).uid);
        let is_assigned = |generation| {
            let mut assignments = self.cluster.assigned(&object.group, &object.name);
            assignments.any(|(_, it)| it.generation == generation)
        };
        self.previous_generations.retain(|(key, generation), cached| {
            key != object || (Some(R::view(cached).uid) == uid && is_assigned(*generation))
        });
    }

    /// Records the volumes that this node must create and the overlay networks it needs a subnet
    /// in.
    fn record_needs(&mut self, target: &RenderedTarget) {
        for key in &target.rendered.needs {
            if key.kind == Kind::Volume && !self.needed_volumes.0.contains(key) {
                self.needed_volumes.0.insert(key.clone());
                self.needed_volumes.1 = true;
            }
            let spec = self.objects.get(key).map(|object| &R::view(object).definition.spec);
            if matches!(spec, Some(Spec::Network(it)) if it.is_overlay())
                && !self.needed_networks.0.contains(&key.name)
            {
                self.needed_networks.0.insert(key.name.clone());
                self.needed_networks.1 = true;
            }
        }
    }

    /// Returns the reason that the running container is disconnected from a network, if it is.
    fn disconnect_reason(&self, key: &ReplicaKey, target: &RenderedTarget) -> Option<Reason> {
        let lost = target.rendered.needs.iter().find(|object| self.lost_bridges.contains(*object));
        let lost = lost.map(|object| format!("the bridge of `{object}` is missing on the host"));
        let disconnected = || self.entries.get(key)?.disconnected.clone();
        let why = lost.or_else(disconnected)?;
        Some(Reason::new(ReasonCode::NetworkLost, format!("{why}; reconnecting")))
    }

    /// Returns the reason that a required network or volume is missing, if one is.
    fn missing_reason(&self, target: &RenderedTarget) -> Option<Reason> {
        target.rendered.needs.iter().find_map(|object| match self.infrastructure.get(object) {
            Some(Ok(())) => None,
            Some(Err(why)) => Some(Reason::new(
                ReasonCode::MissingObject,
                format!("`{object}` is not ready: {why}"),
            )),
            None => {
                Some(Reason::new(ReasonCode::MissingObject, format!("`{object}` is being created")))
            }
        })
    }
}

fn unreadable_object(key: &ObjectKey) -> Reason {
    Reason::new(ReasonCode::UnreadableObject, format!("the stored object `{key}` cannot be read"))
}

/// Returns the digests of the main and the init container.
///
/// Changing the init container must recreate the main one, so the main digest includes the init
/// digest. Both include `restart`, the generation of the last restart of all replicas. It is `None`
/// for a kept container, whose digest leaves out what is changed in place.
fn digests<R: Records>(records: &R, rendered: &Rendered, restart: Option<u64>) -> (String, String) {
    let is_kept = restart.is_none();
    let restart = restart.map_or_else(|| "kept".to_owned(), |it| it.to_string());
    let fingerprint = |spec: &EngineSpec, init: &str| {
        let mut spec = if is_kept { Cow::Owned(fixed_part(spec)) } else { Cow::Borrowed(spec) };
        for (name, value) in [("init container", init), ("restart of all", &restart)] {
            if !matches!(value, "" | "0") {
                spec.to_mut().labels.insert(name.to_owned(), value.to_owned());
            }
        }
        records.fingerprint(&spec)
    };
    let init_hash = rendered.init.as_ref().map(|init| fingerprint(init, "")).unwrap_or_default();
    (fingerprint(&rendered.main, &init_hash), init_hash)
}
