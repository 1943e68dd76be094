//! Starts the restore of a project, and brings the parts whose node is down to another.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::{ASSIGNMENTS, LOCATIONS};
use smr_model::{
    CopiedVolume, DataSet, DataTask, JobKey, JobRun, ProjectPart, ReplicaKey, RestoreMode, Task,
    VolumeOrigin,
};

use super::{project_backups::check_count, switch::Relocation};
use crate::{
    plan::{Plan, PlanError, Result, refused, unless_refused},
    rows::PlacedSet,
};

/// The most nodes that are tried for the parts of one lost node. Each try schedules the whole cluster.
const MAX_TRIED: usize = 32;

/// A request to restore several replicas of a project together.
#[derive(Debug, Clone, Default)]
pub struct ProjectRestoreRequest {
    /// The name of the backup, or `latest`.
    pub name: String,
    /// The id of each replica's snapshot.
    pub snapshots: BTreeMap<ReplicaKey, String>,
    /// The group whose repositories are read; the project's own when empty.
    pub from: String,
    /// The node for the parts whose own is down; the scheduler's choice by default.
    pub node: Option<u64>,
    /// Whether the present data is replaced without snapshots of it.
    pub skips_save: bool,
    /// What the restore starts from.
    pub mode: RestoreMode,
}

/// By the node that is down, its parts as one set, and the node that gets them.
type Moves = BTreeMap<u64, (DataSet, u64)>;

impl Plan<'_> {
    /// Stores a run for each part. A dump of a database that is in no volume gets none, because only a
    /// running replica can load it. Neither do the single files of a replica that has no node to go to.
    pub fn request_project_restore(
        &mut self,
        group: &str,
        request: &ProjectRestoreRequest,
    ) -> Result<Vec<(JobKey, JobRun)>> {
        check_count(group, request.snapshots.len())?;
        self.refuse_during_project_runs(group, |task| {
            task.relocates() || matches!(task, Task::Restore { .. } | Task::RestoreInto { .. })
        })?;
        let mut nodes = BTreeMap::new();
        for replica in request.snapshots.keys() {
            if !self.is_left_out(replica)? {
                nodes.insert(replica.clone(), self.present_node(replica)?);
            }
        }
        let replicas: Vec<ReplicaKey> = nodes.keys().cloned().collect();
        let Some(first) = replicas.first() else {
            return refused(
                format!("no part of that backup is in a volume of `{group}`"),
                format!("restore each service, as `{group}/SERVICE`"),
            );
        };

        let moves = self.choose_nodes(&nodes, request.node)?;
        for node in nodes.values_mut() {
            *node = moves.get(&*node).map_or(*node, |(_, to)| *to);
        }
        self.keep_newer_data(&nodes)?;
        let relocations = self.relocations_of_parts(&moves)?;
        self.store_relocations(relocations)?;

        let part = ProjectPart {
            name: ProjectPart::name_at(self.now),
            with: ProjectPart::list(&replicas),
            restores: request.name.clone(),
            ..ProjectPart::default()
        };
        let mut started = Vec::new();
        for (replica, &node) in &nodes {
            let from =
                (!request.from.is_empty()).then(|| format!("{}/{}", request.from, replica.name));
            let task = DataTask {
                node,
                from: from.unwrap_or_default(),
                snapshot: request.snapshots[replica].clone(),
                skips_save: request.skips_save,
                mode: request.mode,
                ..DataTask::default()
            };
            let template = JobRun { part: Some(Box::new(part.clone())), ..JobRun::default() };
            let (job, mut run) = self.add_run_like(replica, task, template)?;
            run.progress.node = self.node_name(node);
            started.push((job, run));
        }
        let action = format!("restore of the project's backup {} requested", request.name);
        self.actor_event("operation_started", first, &action);
        Ok(started)
    }

    fn is_left_out(&self, replica: &ReplicaKey) -> Result<bool> {
        if !self.has_no_volume(replica)? {
            return Ok(false);
        }
        let Some(assignment) = self.read(&ASSIGNMENTS.key(replica))? else {
            return self.is_dumped(replica);
        };
        let is_placed = assignment.node.map(|node| self.is_up(node)).transpose()? == Some(true);
        Ok(self.is_dumped(replica)? || !is_placed)
    }

    /// Returns whether a replica neither has a volume to write to, nor will get one.
    pub(super) fn has_no_volume(&self, replica: &ReplicaKey) -> Result<bool> {
        let defined = self.defined_replica(replica)?;
        let Some(spec) = defined.as_ref().and_then(|it| it.spec()) else { return Ok(false) };
        let has_volume = spec.volumes.iter().any(|it| !it.read_only && it.may_hold_data());
        let has_other_data = spec.has_writable_files() || self.is_dumped(replica)?;
        Ok(!has_volume && has_other_data && self.saved_volumes(replica)?.is_empty())
    }

    /// Returns the node that has a replica's data, or would get it.
    fn present_node(&mut self, replica: &ReplicaKey) -> Result<u64> {
        let name = replica.generated_name();
        let Some(assignment) = self.read(&ASSIGNMENTS.key(replica))? else {
            return refused(format!("{name} is scaled away"), "scale it up");
        };
        let volumes = self.guard(&LOCATIONS.key(replica))?.unwrap_or_default().volumes;
        let node = volumes.iter().max_by_key(|it| it.since).map(|it| it.node).or(assignment.node);
        node.map_or_else(|| refused(format!("{name} has no node"), "`smrctl ps` shows why"), Ok)
    }

    /// Parts that were on one node stay together.
    fn choose_nodes(
        &self,
        nodes: &BTreeMap<ReplicaKey, u64>,
        wanted: Option<u64>,
    ) -> Result<Moves> {
        let mut lost: BTreeMap<u64, DataSet> = BTreeMap::new();
        for (replica, &node) in nodes {
            if self.is_up(node)? {
                continue;
            }
            let set = lost.entry(node).or_default();
            set.members.push(self.defined_replica(replica)?.ok_or(PlanError::Conflict)?.member);
            let known = self.read(&LOCATIONS.key(replica))?.unwrap_or_default();
            for volume in known.volumes.into_iter().filter(|it| it.node == node) {
                let is_directory = volume.kind == VolumeOrigin::Bind;
                set.volumes.push(CopiedVolume { source: volume.source, is_directory });
            }
        }

        let mut moves = Moves::new();
        for (node, set) in lost {
            let placed = PlacedSet { node, set };
            let to = self.choose_node(&placed, wanted, &moves)?;
            moves.insert(node, (placed.set, to));
        }
        Ok(moves)
    }

    fn choose_node(&self, placed: &PlacedSet, wanted: Option<u64>, moves: &Moves) -> Result<u64> {
        let cluster = self.cluster.ok_or(PlanError::NeedsCluster)?;
        let copies = self.copies()?;
        let overlaps = |other: &DataSet| other.sources().any(|source| placed.set.overlaps(source));
        let planned: Vec<(ReplicaKey, u64)> = (moves.values())
            .flat_map(|(set, to)| set.members.iter().map(move |it| (it.key.clone(), *to)))
            .collect();
        let mut candidates = self.ranked_targets(placed, cluster, &copies, &planned)?;
        // A copy may be newer than the snapshot, so only a user can give it up.
        candidates
            .retain(|node| !copies.iter().any(|it| it.node == *node && overlaps(&it.copy.set)));

        let hint = "choose another node with `--node`";
        let check = |node: u64| -> Result {
            let name = self.node_name(node);
            if !self.is_up(node)? {
                return refused(format!("{name} is down"), hint);
            }
            if moves.values().any(|(set, to)| *to == node && overlaps(set)) {
                let message = format!("{name} would get two volumes of one name");
                return refused(message, "leave out `--node`, or restore one service at a time");
            }
            self.refuse_if_data(&placed.set, node, hint)?;
            placed.set.sources().try_for_each(|it| self.refuse_if_being_removed(node, it))?;
            self.check_placement(&placed.set, node, cluster)
        };
        let mut first_refusal = None;
        for node in wanted.map_or(candidates, |node| vec![node]).into_iter().take(MAX_TRIED) {
            match check(node) {
                Ok(()) => return Ok(node),
                Err(refusal) => drop(first_refusal.get_or_insert(refusal)),
            }
        }
        let message = format!(
            "{} is down, and every other node is unavailable or has a copy of its data",
            self.node_name(placed.node)
        );
        let hint = "`smrctl volume failover` uses a standby, and `--node` replaces a copy";
        first_refusal.map_or_else(|| refused(message, hint), Err)
    }

    /// Turns what may be newer than the snapshots into diverged copies, except on the nodes that get them.
    fn keep_newer_data(&mut self, nodes: &BTreeMap<ReplicaKey, u64>) -> Result {
        let mut seen = BTreeSet::new();
        for (replica, &node) in nodes {
            // A set that cannot be copied can still be restored.
            if let Some(placed) = unless_refused(self.placed_set(replica))?.flatten()
                && seen.insert(placed.first().clone())
            {
                self.leave_restored(&placed, node)?;
            }
        }
        for stored in self.copies()? {
            if nodes.iter().any(|(it, node)| stored.node == *node && stored.copy.set.has(it)) {
                self.forget_copy(&stored)?;
            }
        }
        Ok(())
    }

    /// Returns the records that bring the parts, and all that share their volumes, to their new nodes.
    /// Those of the parts are incomplete until the restore has filled them.
    fn relocations_of_parts(&self, moves: &Moves) -> Result<Vec<Relocation>> {
        let mut relocations = Vec::new();
        for (user, before) in self.locations()?.iter() {
            let mut after = before.clone();
            for volume in &mut after.volumes {
                if let Some((set, to)) = moves.get(&volume.node)
                    && set.has_source(&volume.source)
                {
                    self.relocate(volume, *to);
                    volume.facts.is_incoming = set.has(user);
                }
            }
            if after == *before {
                continue;
            }
            let mut left = after.volumes.iter().filter(|it| moves.contains_key(&it.node));
            if let Some(volume) = left.find(|it| it.kind != VolumeOrigin::Image) {
                let name = format!("{}/{}", user.group, user.generated_name());
                return refused(
                    format!(
                        "{name} shares a volume with the backup, but also has `{}` on a node that is down",
                        volume.source
                    ),
                    format!(
                        "to give that up, run `smrctl volume forget {name} --volume {}`",
                        smr_model::shell_word(&volume.source)
                    ),
                );
            }
            relocations.push(Relocation { replica: user.clone(), before: before.clone(), after });
        }
        Ok(relocations)
    }
}
