//! Reads the records from which one service's tasks are derived. The client's progress bars poll
//! five times a second, so the records of other services are not decoded.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use smr_control::DecryptedObject;
use smr_keyspace::{ROLLOUTS, STATUSES};
use smr_model::{
    ReplicaState, ReplicaStatus, Rollout, Spec,
    spec::{ContainersSpec, RestartPolicy},
};
use smr_swarm_spec::{
    service::{current_spec, is_equivalent, is_job, job_iteration, running_generation},
    task::{self, Placement, Task, TaskContext, TaskNetwork, TaskState},
};

use crate::{DockerApi, call::Call, networks::Network, reply::Failure, swarm_objects::SwarmObject};

/// A service with its replicas, from the local copy.
pub(super) struct ServiceTasks {
    pub(super) service: SwarmObject,
    pub(super) is_job: bool,
    rollout: Option<Rollout>,
    history_limit: usize,
    statuses: Vec<(ReplicaStatus, Placement)>,
    /// The revision of each status, by replica index and node.
    revisions: BTreeMap<(u32, u64), u64>,
    /// The generations that tasks refer to, if they are still in the history.
    generations: BTreeMap<u64, Arc<DecryptedObject>>,
    /// The generations whose containers need no update.
    up_to_date: BTreeSet<u64>,
}

fn spec_of(object: &DecryptedObject) -> &ContainersSpec {
    match &object.definition.spec {
        Spec::Containers(spec, _) => spec,
        _ => unreachable!("services are `containers` objects"),
    }
}

impl ServiceTasks {
    pub(super) async fn read(api: &DockerApi, service: SwarmObject) -> Result<Self, Failure> {
        let (control, object) = (&api.control, Arc::clone(&service.object));
        let key = object.key();
        let rollout = control.row(&ROLLOUTS.key((&key.group, &key.name))).ok().flatten();
        let mut read = Self {
            service,
            is_job: spec_of(&object).restart != RestartPolicy::Always
                && is_job(&current_spec(&object.definition)),
            rollout: rollout.filter(|it| it.uid == object.uid),
            history_limit: api.task_history_limit()?,
            statuses: Vec::new(),
            revisions: BTreeMap::new(),
            generations: BTreeMap::new(),
            up_to_date: BTreeSet::new(),
        };
        read.read_statuses(api)?;

        let wanted =
            running_generation(&object.definition, object.generation, read.rollout.as_ref());
        let mut used = BTreeSet::from([wanted]);
        used.extend(read.rollout.iter().flat_map(|it| [it.from, it.to]));
        for (status, _) in &read.statuses {
            used.extend(status.past.iter().map(|it| it.generation).chain([status.generation]));
        }
        for generation in used.into_iter().filter(|it| *it < object.generation) {
            let found = control
                .objects()
                .object_at(&key, generation)
                .await?
                .filter(|it| it.uid == object.uid);
            read.generations.extend(found.map(|it| (generation, Arc::new(it))));
        }
        read.generations.insert(object.generation, Arc::clone(&object));
        let wanted = Arc::clone(read.object_at(wanted));
        let needs_no_update = |it: &&Arc<DecryptedObject>| {
            it.inputs.changed_at == wanted.inputs.changed_at
                && is_equivalent(&it.definition, &wanted.definition)
        };
        read.up_to_date =
            read.generations.values().filter(needs_no_update).map(|it| it.generation).collect();
        Ok(read)
    }

    fn read_statuses(&mut self, api: &DockerApi) -> Result<(), Failure> {
        let (object, control) = (&self.service.object, &api.control);
        let meta = &object.definition.meta;
        let (_, views) = control.replicas().replica_views(Some(&meta.group), Some(&meta.name))?;
        let mut nodes = BTreeMap::new();
        for view in views {
            let placement = match &view.assignment {
                // The leader has not yet noticed that the service was removed and created again.
                Some(assignment) if assignment.uid != object.uid => continue,
                Some(_) if view.is_reported => Placement::Reported,
                Some(_) => Placement::Unreported,
                None => Placement::Removed,
            };
            nodes.insert(view.status.key.index, view.status.node_id);
            self.statuses.push((view.status, placement));
        }
        // A view contains only the status from the assigned node. A lost node's status remains in
        // the keyspace until that node returns.
        let meta = &self.service.object.definition.meta;
        for kv in &control.scan(STATUSES.of_service(&meta.group, &meta.name).query())?.kvs {
            let Some((key, node)) = smr_keyspace::Change::from(kv).key(&STATUSES) else { continue };
            self.revisions.insert((key.index, node), kv.mod_revision);
            if nodes.get(&key.index).is_some_and(|assigned| *assigned != node)
                && let Ok(status) = STATUSES.decode(kv)
            {
                self.statuses.push((status, Placement::Moved));
            }
        }
        Ok(())
    }

    /// Returns all tasks. As in Swarm, tasks that are queued by `maxConcurrent` are not listed.
    pub(super) fn tasks(&self) -> impl Iterator<Item = Task<'_>> + Send {
        let object = &self.service.object;
        let has_queue =
            spec_of(object).max_concurrent.is_some() && spec_of(object).dependencies.is_empty();
        self.statuses.iter().flat_map(move |(status, placement)| {
            let tasks = task::replica_tasks(&object.uid, status, *placement, self.rollout.as_ref());
            tasks
                .into_iter()
                .skip(usize::from(has_queue && status.state == ReplicaState::DependsChecking))
                .take(self.history_limit)
        })
    }

    /// Returns a task as the filter `_up-to-date` lists it, by which the `docker` command follows an
    /// update. That takes a global service for converged once all listed tasks run, so the tasks that
    /// the update has not reached yet are listed as pending.
    pub(super) fn as_progress<'t>(&self, mut task: Task<'t>) -> Option<Task<'t>> {
        if !task.is_replaced && self.up_to_date.contains(&task.generation) {
            return Some(task);
        }
        let is_global = self.slot(&task) == 0 && !self.is_job;
        let is_waiting = task.desired == TaskState::Running && !task.status.node_down;
        task.state = TaskState::Pending;
        (is_global && is_waiting).then_some(task)
    }

    pub(super) fn slot(&self, task: &Task<'_>) -> u32 {
        task::slot(self.spec_at(self.service.object.generation), task.status.key.index)
    }

    pub(super) fn spec_at(&self, generation: u64) -> &ContainersSpec {
        spec_of(self.object_at(generation))
    }

    /// Returns the object at a generation, or at the next one that is known.
    fn object_at(&self, generation: u64) -> &Arc<DecryptedObject> {
        self.generations.range(generation..).next().map_or(&self.service.object, |(_, it)| it)
    }
}

/// Writes the tasks of one response, and builds what they have in common only once.
pub(super) struct TaskWriter<'a> {
    call: &'a Call,
    /// All networks, and the prefix length of the overlay's subnets.
    networks: Option<(Vec<Network>, u8)>,
    /// The `TaskTemplate` and the networks, keyed by generation and service id.
    templates: BTreeMap<(u64, String), (String, Vec<TaskNetwork>)>,
}

impl<'a> TaskWriter<'a> {
    pub(super) fn new(call: &'a Call) -> Self {
        Self { call, networks: None, templates: BTreeMap::new() }
    }

    pub(super) async fn write(
        &mut self,
        service: &ServiceTasks,
        task: &Task<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let object = service.object_at(task.generation);
        let joined = &spec_of(object).networks;
        if !joined.is_empty() && self.networks.is_none() {
            let config = self.call.control().network().state()?.config;
            self.networks =
                Some((self.call.api.networks().await?, config.map_or(24, |it| it.subnet_len())));
        }
        let (spec, networks) =
            match self.templates.entry((object.generation, service.service.id.clone())) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let spec = current_spec(&object.definition);
                    let describe = |name: &String| {
                        let (networks, subnet_len) = self.networks.as_ref()?;
                        let network = networks.iter().rfind(|it| it.reference.name == *name)?;
                        Some(TaskNetwork {
                            id: network.id.clone(),
                            name: network.name.clone(),
                            engine_name: name.clone(),
                            driver: network.details.driver.clone(),
                            labels: network.details.labels.clone(),
                            created: network.details.created,
                            prefix_len: if network.details.spans_nodes { *subnet_len } else { 16 },
                        })
                    };
                    let networks = joined.iter().filter_map(|it| describe(&it.name)).collect();
                    entry.insert((spec["TaskTemplate"].to_string(), networks))
                }
            };
        let revision = service.revisions.get(&(task.status.key.index, task.status.node_id));
        let context = TaskContext {
            service_id: &service.service.id,
            slot: service.slot(task),
            revision: revision.copied().unwrap_or(object.revision),
            job_iteration: service.is_job.then(|| job_iteration(&object.definition)),
            networks,
        };
        task.write_json(&context, spec, out);
        Ok(())
    }
}
