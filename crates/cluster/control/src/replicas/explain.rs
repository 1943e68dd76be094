//! Read-only scheduling: the scheduler's input, explanations of current placements, and plans for
//! new documents.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use jiff::Timestamp;
use smr_keyspace::{Change, list_together};
use smr_model::{
    Assignment, Definition, Kind, ObjectKey, ReasonCode, ReplicaKey, ReplicaState, ReplicaVolumes,
    Rollout, Spec, spec::ContainersSpec,
};
use smr_placement::{
    NODE_PREFIXES, Nodes, UnlocatedReplica, VolumeDirectory, VolumeNode, VolumePlacement,
};
use smr_planning::{Actor, ApplyRequest, DecryptedObject, GenerationInputs, natural_order};
use smr_reconcile::has_named_volumes;
use smr_scheduler::{Cluster, Decision, KeptContainer, Replica, Request, Workload};
use smr_state::Revision;
use smr_wire::{
    ApplyAction, ApplyResult, FilterRefusal, NodeVerdict, PlacedReplica, PlacementExplanation,
    PlacementPlan, PlanAction, PlannedReplica,
};

use crate::{
    Assignments, Error, ReplicasHandle, images::pushed::resolve_pushed, now,
    objects::documents::Documents,
};

/// Finished replicas as (replica, node, generation).
type FinishedReplicas = BTreeSet<(ReplicaKey, u64, u64)>;

/// A snapshot of the placement inputs at one revision.
#[derive(Debug, Clone)]
pub struct ClusterView {
    /// Revision of the keyspace this was read at.
    pub revision: Revision,
    /// The scheduler's input.
    pub cluster: Cluster,
    /// The `containers` objects behind the workloads.
    pub objects: BTreeMap<ObjectKey, Arc<DecryptedObject>>,
    /// Current assignments.
    pub assignments: Assignments,
    /// Names of nodes.
    pub names: BTreeMap<u64, String>,
    /// Locations of all volumes.
    pub volumes: VolumeDirectory,
    /// Members that may have volumes.
    pub members: Vec<VolumeNode>,
}

impl ClusterView {
    fn name(&self, node: Option<u64>) -> String {
        let Some(id) = node else { return String::new() };
        self.names.get(&id).cloned().unwrap_or_else(|| format!("node-{id}"))
    }
}

impl ReplicasHandle<'_> {
    /// Reads all placement inputs from the local copy. Unreadable objects are skipped.
    pub async fn cluster_view(self, now: Timestamp) -> Result<ClusterView, Error> {
        let revision = self.control.revision();
        let nodes = self.control.planner().scheduler_nodes()?;
        let first =
            nodes.iter().map(|node| node.id).min().unwrap_or_else(|| self.control.node_id());
        let loaded = self.control.objects().snapshot().await?.objects;
        let objects: BTreeMap<ObjectKey, Arc<DecryptedObject>> = loaded
            .iter()
            .map(|object| (object.key(), Arc::clone(object)))
            .filter(|(key, _)| *key == ObjectKey::new(Kind::Containers, &key.group, &key.name))
            .collect();

        let (_, assignments) = self.assignments().await?;
        let (_, rollouts) = self.control.releases().rollouts().await?;
        let (containers_on, done) = self.data_nodes().await?;
        let located = self.control.data().replica_volumes()?;
        let (volumes, members) = self.volume_directory(&loaded, &located)?;

        let mut workloads = Vec::with_capacity(objects.len());
        for (key, object) in &objects {
            let rollout = rollouts.get(&key.service());
            let mut replicas = Vec::new();
            let locate =
                |replica: &ReplicaKey, definition: &Definition, to: Option<&Assignment>| {
                    let is_usable = |id| nodes.iter().any(|it| it.id == id && it.keeps_replicas());
                    let unlocated = UnlocatedReplica {
                        key: replica,
                        definition,
                        home: if object.home == 0 { first } else { object.home },
                        search: to.and_then(|it| it.search.as_ref()),
                        node: to.and_then(|it| it.node).filter(|node| is_usable(*node)),
                        pinned_to: None,
                    };
                    volumes.place(unlocated, &members, revision, now)
                };

            for (replica, (assignment, _)) in assignments_of(&assignments, key) {
                let rollout = rollout.map(|(rollout, _)| rollout);
                let previous = self.previous_definition(object, assignment, rollout).await?;
                let definition = previous.as_ref().unwrap_or(&object.definition);
                let data_on = smr_reconcile::data_on(located.get(replica), definition, || {
                    containers_on.get(replica).copied()
                });
                let found = match data_on {
                    Some(_) => VolumePlacement { data_on, ..VolumePlacement::default() },
                    None => locate(replica, definition, Some(assignment)),
                };

                let previous = previous.as_ref().and_then(containers).map(Request::from_spec);
                // The leader's reason tells what it saw in the replica's status.
                let code = assignment.reason.as_ref().map(|it| it.code.clone());
                let is_kept = containers(definition).is_some_and(|it| it.keep_container);
                replicas.push(Replica {
                    index: replica.index,
                    node: assignment.node,
                    is_ready: code == Some(ReasonCode::MoveQueued),
                    kept: code.filter(|_| is_kept).map(|_| KeptContainer::Stopped),
                    changed: previous.is_none() && !is_current(assignment, object),
                    misplaced: assignment.is_misplaced(),
                    old_request: previous.map(Box::new),
                    data_on: found.data_on,
                    blocked_reason: found.blocked_reason,
                    creates_volumes: found.creates_volumes,
                    done: assignment.node.is_some_and(|node| {
                        done.contains(&(replica.clone(), node, assignment.generation))
                    }),
                    ..Replica::default()
                });
            }

            add_located(&mut replicas, key, &object.definition, &located);
            let Some(spec) = containers(&object.definition) else { continue };
            let count = if spec.is_global() { 0 } else { spec.replica_count() };
            let count = if has_named_volumes(&object.definition) { count } else { 0 };
            add_missing(&mut replicas, key, count, |it| locate(it, &object.definition, None));

            let home = if object.home == 0 { first } else { object.home };
            workloads.extend(self.workload(&object.definition, &object.inputs, home, replicas));
        }

        let names = self.control.nodes().node_names()?;
        let cluster = Cluster { now, nodes, workloads };
        Ok(ClusterView { revision, cluster, objects, assignments, names, volumes, members })
    }

    /// Returns the volume directory and the members that may hold volumes.
    fn volume_directory(
        self,
        objects: &[Arc<DecryptedObject>],
        located: &BTreeMap<ReplicaKey, ReplicaVolumes>,
    ) -> Result<(VolumeDirectory, Vec<VolumeNode>), Error> {
        let mut directory = VolumeDirectory::default();
        for object in objects {
            let key = object.key();
            if key.kind == Kind::Volume {
                directory.set_object(key, Some(object.definition.clone()));
            }
        }
        for (id, list) in self.control.data().node_volumes()? {
            directory.set_list(id, Some(list));
        }
        for (replica, volumes) in located {
            directory.set_record(replica, None, Some(volumes));
        }
        let mut nodes = Nodes::default();
        let (_, kvs) = list_together(&NODE_PREFIXES, |query| self.control.store().range(query))?;
        for Change { path, written } in kvs.iter().map(Change::from) {
            nodes.apply(path, written);
        }
        Ok((directory, nodes.volume_nodes()))
    }

    /// Explains the placement of an object's replicas. `name` is a `containers` object or the
    /// generated name of one replica.
    pub async fn explain_placement(
        self,
        group: &str,
        name: &str,
    ) -> Result<PlacementExplanation, Error> {
        self.control.barrier().await?;
        let view = self.cluster_view(now()).await?;
        let decisions = smr_scheduler::schedule(&view.cluster).decisions;

        let key = ObjectKey::new(Kind::Containers, group, name);
        let is_object = view.objects.contains_key(&key);
        let mut wanted: Vec<(&ReplicaKey, &Decision)> = decisions
            .iter()
            .filter(|(replica, _)| {
                if is_object {
                    replica.object() == key
                } else {
                    replica.group == group && replica.generated_name() == name
                }
            })
            .collect();
        wanted.sort_by(|(a, _), (b, _)| natural_order(a, b));
        if wanted.is_empty() && !is_object {
            return Err(match self.find_replica(group, name).await {
                Err(error) => error,
                Ok(_) => Error::NoObject { key },
            });
        }

        let placed = |(replica, decision): &(&ReplicaKey, &Decision)| PlacedReplica {
            name: replica.generated_name(),
            node_id: decision.node(),
            node: view.name(decision.node()),
            reason: decision
                .reason()
                .map(|reason| self.control.data().with_ways_to_data(replica, reason)),
        };
        let replicas = wanted.iter().map(placed).collect();

        let about = wanted.iter().find(|(_, it)| it.reason().is_some()).or(wanted.first());
        let key = about.map_or(key, |(replica, _)| replica.object());
        let mut explanation = PlacementExplanation {
            revision: view.revision,
            stale: self.control.is_stale(),
            replicas,
            about: about.map(|(replica, _)| replica.generated_name()).unwrap_or_default(),
            rule: String::new(),
            nodes: Vec::new(),
            key: key.clone(),
        };

        let found = about.and_then(|(replica, _)| smr_scheduler::explain(&view.cluster, replica));
        let Some(found) = found else { return Ok(explanation) };
        let count_on = |id: u64| {
            let assigned = assignments_of(&view.assignments, &key);
            assigned.filter(|(_, (assignment, _))| assignment.node == Some(id)).count()
        };
        explanation.rule = found.rule;
        explanation.nodes = found
            .nodes
            .into_iter()
            .map(|node| NodeVerdict {
                replicas: u32::try_from(count_on(node.id)).unwrap_or(u32::MAX),
                id: node.id,
                name: node.name,
                chosen: node.chosen,
                fits: node.refused.is_empty(),
                refusals: node
                    .refused
                    .into_iter()
                    .map(|it| FilterRefusal { filter: it.filter, message: it.message })
                    .collect(),
                score: node.score,
            })
            .collect();
        Ok(explanation)
    }

    /// Returns where replicas would be placed if the documents were applied at this node. Validates
    /// like `apply` but writes nothing.
    pub async fn plan(
        self,
        body: &str,
        source: &str,
        actor: &Actor,
    ) -> Result<PlacementPlan, Error> {
        let Documents { mut definitions, warnings } = Documents::read(body, source)?;
        let mounts = smr_model::DirectoryMount::from_comments(body);
        let is_service = |key: &ObjectKey| mounts.iter().any(|it| it.group == key.group);
        self.control.projects().fit_to_data(&mut definitions, &mounts, &is_service, false).await?;
        let request =
            ApplyRequest { dry_run: true, ..ApplyRequest::parsed(definitions.clone(), Vec::new()) };
        let results =
            self.control.objects().propose(request, Default::default(), actor).await?.results;

        let mut view = self.cluster_view(now()).await?;
        for definition in definitions.iter().filter(|it| it.kind() == Kind::Volume) {
            view.volumes.set_object(definition.key(), Some(definition.clone()));
        }
        // A plan does not start volume searches: use each node's last reported list.
        view.members.iter_mut().for_each(|member| member.is_up = false);

        let pushed = self.control.images().pushed_images()?;
        for (definition, result) in definitions.iter().zip(&results) {
            // The modes of its ports depend on the stored object.
            let normalized = self.control.planner().normalized(definition, None)?;
            // A plan asks no registry, so it knows the platforms of stored and pushed images only.
            let stored = view.objects.get(&result.key).map(|it| &it.inputs);
            let mut resolved = resolve_pushed(&normalized, stored, &pushed);
            self.control.images().allow_emulation(&normalized, stored, &mut resolved)?;
            let mut inputs = stored.cloned().unwrap_or_default();
            inputs.learn(&resolved);
            self.replace_workload(&mut view, &normalized, &inputs, result);
        }

        let replicas = planned_replicas(&view, &results);
        let revision = view.revision;
        Ok(PlacementPlan { revision, stale: self.control.is_stale(), replicas, warnings })
    }

    /// Replaces an object's workload in the view with `definition`.
    fn replace_workload(
        self,
        view: &mut ClusterView,
        definition: &Definition,
        inputs: &GenerationInputs,
        result: &ApplyResult,
    ) {
        let key = &result.key;
        if result.action == ApplyAction::Unchanged {
            return;
        }
        let is_target = |it: &Workload| it.group == key.group && it.name == key.name;
        let (mut replicas, mut home) = (Vec::new(), self.control.node_id());
        if let Some(index) = view.cluster.workloads.iter().position(is_target) {
            let before = view.cluster.workloads.swap_remove(index);
            replicas = before.replicas;
            // An update keeps the home node as long as that node exists.
            if view.cluster.nodes.iter().any(|node| node.id == before.home) {
                home = before.home;
            }
        }
        let before = view.objects.get(key).map(|it| it.inputs.generation_images(&it.definition));
        let is_global = containers(definition).is_some_and(ContainersSpec::is_global);
        let starts_new_image = !is_global
            && before.is_some_and(|it| it.differs_from(&inputs.generation_images(definition)));
        for replica in &mut replicas {
            replica.starts_new_image = starts_new_image;
            replica.changed = true;
            replica.old_request = None;
        }
        let known: BTreeSet<u32> = replicas.iter().map(|it| it.index).collect();
        let count = match containers(definition) {
            Some(spec) if !spec.is_global() && has_named_volumes(definition) => {
                spec.replica_count()
            }
            _ => 0,
        };
        for index in (1..=count).filter(|index| !known.contains(index)) {
            let replica = ReplicaKey::new(&key.group, &key.name, index);
            let unlocated = UnlocatedReplica {
                key: &replica,
                definition,
                home,
                search: None,
                node: None,
                pinned_to: None,
            };
            let VolumePlacement { data_on, blocked_reason: hold, creates_volumes: makes, .. } =
                view.volumes.place(unlocated, &view.members, view.revision, view.cluster.now);
            replicas.push(Replica {
                index,
                data_on,
                blocked_reason: hold,
                creates_volumes: makes,
                ..Replica::default()
            });
        }
        view.cluster.workloads.extend(self.workload(definition, inputs, home, replicas));
    }

    fn workload(
        self,
        definition: &Definition,
        inputs: &GenerationInputs,
        home: u64,
        replicas: Vec<Replica>,
    ) -> Option<Workload> {
        let (meta, spec) = (&definition.meta, containers(definition)?);
        let workload = Workload::new(&meta.group, &meta.name, &meta.labels, home, spec)
            .with_max_moves(Some(0))
            .with_replicas(replicas)
            .with_image_platforms(inputs.common_platforms(definition));
        let release = smr_keyspace::RELEASES.key(&meta.group);
        let is_in_project = self.control.has_row(&release).unwrap_or(false);
        let workload = if is_in_project { workload.in_project(spec) } else { workload };
        Some(workload.withholding(
            spec.backup_target().filter(|it| !self.control.nodes().allows_workers(it)),
        ))
    }

    /// Returns the definition of a replica that the rollout has not reached yet, or `None` if the
    /// replica has, or is about to get, the current one.
    async fn previous_definition(
        self,
        object: &DecryptedObject,
        assignment: &Assignment,
        rollout: Option<&Rollout>,
    ) -> Result<Option<Definition>, Error> {
        let has_rollout = rollout.is_some_and(|rollout| rollout.uid == object.uid);
        if !has_rollout || is_current(assignment, object) || assignment.uid != object.uid {
            return Ok(None);
        }
        let previous =
            self.control.objects().object_at(&object.key(), assignment.generation).await?;
        Ok(previous.map(|it| it.definition))
    }

    /// Returns the node that has each replica's container, and the set of finished replicas.
    async fn data_nodes(self) -> Result<(BTreeMap<ReplicaKey, u64>, FinishedReplicas), Error> {
        let (_, statuses) = self.statuses().await?;
        let ended = statuses.iter().filter(|status| {
            matches!(status.state, ReplicaState::Completed | ReplicaState::Failed)
        });
        let ended =
            ended.map(|status| (status.key.clone(), status.node_id, status.generation)).collect();
        let with_container = statuses.into_iter().filter(|status| status.engine_state.is_some());
        Ok((with_container.map(|status| (status.key, status.node_id)).collect(), ended))
    }
}

fn containers(definition: &Definition) -> Option<&ContainersSpec> {
    match &definition.spec {
        Spec::Containers(spec, _) => Some(spec),
        _ => None,
    }
}

fn is_current(assignment: &Assignment, object: &DecryptedObject) -> bool {
    assignment.uid == object.uid && assignment.generation == object.generation
}

/// Returns the assignments of one object's replicas.
fn assignments_of<'a>(
    assignments: &'a Assignments,
    key: &ObjectKey,
) -> impl Iterator<Item = (&'a ReplicaKey, &'a (Assignment, Revision))> + use<'a> {
    let from = ReplicaKey::new(&key.group, &key.name, 0);
    let to = ReplicaKey::new(&key.group, &key.name, u32::MAX);
    assignments.range(from..=to)
}

/// Adds the replicas of an object that have data but no assignment.
fn add_located(
    replicas: &mut Vec<Replica>,
    key: &ObjectKey,
    definition: &Definition,
    located: &BTreeMap<ReplicaKey, ReplicaVolumes>,
) {
    let from = ReplicaKey::new(&key.group, &key.name, 0);
    let to = ReplicaKey::new(&key.group, &key.name, u32::MAX);
    for (replica, known) in located.range(from..=to) {
        if replicas.iter().all(|it| it.index != replica.index) {
            let data_on = smr_reconcile::data_on(Some(known), definition, || None);
            replicas.push(Replica { index: replica.index, data_on, ..Replica::default() });
        }
    }
}

/// Adds those of an object's first `count` replicas that are still missing, each with the place of
/// its volumes.
fn add_missing(
    replicas: &mut Vec<Replica>,
    key: &ObjectKey,
    count: u32,
    locate: impl Fn(&ReplicaKey) -> VolumePlacement,
) {
    let is_new = |index: &u32| replicas.iter().all(|it| it.index != *index);
    let missing: Vec<u32> = (1..=count).filter(is_new).collect();
    for index in missing {
        let VolumePlacement { data_on, blocked_reason, creates_volumes, .. } =
            locate(&ReplicaKey::new(&key.group, &key.name, index));
        replicas.push(Replica {
            index,
            data_on,
            blocked_reason,
            creates_volumes,
            ..Replica::default()
        });
    }
}

/// Schedules a view that has the planned workloads, and says what would become of each replica.
fn planned_replicas(view: &ClusterView, results: &[ApplyResult]) -> Vec<PlannedReplica> {
    let results: BTreeMap<&ObjectKey, &ApplyResult> =
        results.iter().map(|result| (&result.key, result)).collect();
    let decisions = smr_scheduler::schedule(&view.cluster).decisions;

    let mut replicas = Vec::new();
    let all_replicas: BTreeSet<&ReplicaKey> =
        decisions.keys().chain(view.assignments.keys()).collect();
    for replica in all_replicas {
        let key = replica.object();
        let result = results.get(&key).copied();
        let before = view.assignments.get(replica).and_then(|(assignment, _)| assignment.node);
        let is_new = !view.assignments.contains_key(replica);
        let decision = decisions.get(replica);
        let node = decision.and_then(Decision::node);

        let action = match decision {
            None => PlanAction::Remove,
            Some(_) if is_new => PlanAction::Create,
            Some(_) if node != before => PlanAction::Move,
            _ if result.is_some_and(|it| it.action != ApplyAction::Unchanged) => PlanAction::Change,
            _ => PlanAction::Keep,
        };
        // Include replicas of other objects only if the documents would move them.
        if result.is_none() && action != PlanAction::Move {
            continue;
        }

        replicas.push(PlannedReplica {
            name: replica.generated_name(),
            action,
            node_id: node,
            node: view.name(node),
            from: view.name(before),
            reason: decision.and_then(Decision::reason).cloned(),
            key,
        });
    }

    replicas.sort_by(|a, b| {
        smr_model::natural_cmp(&a.key.group, &b.key.group)
            .then_with(|| smr_model::natural_cmp(&a.name, &b.name))
    });
    replicas
}
