//! Chooses and checks the node for a copy. It must be able to run the set, since it may have to.

use std::{cmp::Reverse, collections::BTreeMap};

use smr_keyspace::{COPIES, NODES, OBJECTS, RELEASES};
use smr_model::{CopyState, DataLayout, DataSet, Feature, ReplicaKey, VolumeCopy};
use smr_reconcile::pinning_volumes;
use smr_scheduler::{Cluster, Scheduler};

use crate::{
    plan::{Plan, PlanError, Result, refused},
    rows::{PlacedSet, StoredCopy},
};

/// The most nodes that are tried for one copy. Each try schedules the whole cluster.
pub(super) const MAX_TRIED: usize = 32;

impl Plan<'_> {
    /// Returns the best node that fits, or only tries `wanted`.
    pub(super) fn choose_target(&self, placed: &PlacedSet, wanted: Option<u64>) -> Result<u64> {
        let cluster = self.cluster.ok_or(PlanError::NeedsCluster)?;
        let copies = self.copies()?;
        let nodes = match wanted {
            Some(node) => vec![node],
            None => self.ranked_targets(placed, cluster, &copies, &[])?,
        };
        let mut first_refusal = None;
        for node in nodes.into_iter().take(MAX_TRIED) {
            let checked = self.check_overwrites(placed, node, &copies);
            match checked.and_then(|()| self.check_placement(&placed.set, node, cluster)) {
                Ok(()) => return Ok(node),
                Err(refusal) => drop(first_refusal.get_or_insert(refusal)),
            }
        }
        first_refusal
            .map_or_else(|| refused("no other node accepts replicas", "see `smrctl node ls`"), Err)
    }

    /// Prefers the same architecture, then a standby or an earlier copy to start from, then few members of
    /// the same cluster, then much of the project's other data, then little load. `planned` has the
    /// replicas that the same decision brings to other nodes.
    pub(super) fn ranked_targets(
        &self,
        placed: &PlacedSet,
        cluster: &Cluster,
        copies: &[StoredCopy],
        planned: &[(ReplicaKey, u64)],
    ) -> Result<Vec<u64>> {
        let shares = self.project_shares(placed, copies, planned)?;
        let architecture = |node| self.read(&NODES.key(node)).ok().flatten().map(|it| it.arch);
        let others = cluster.nodes.iter().filter(|node| node.accepts() && node.id != placed.node);
        let mut nodes: Vec<u64> = others.map(|it| it.id).collect();
        nodes.sort_by_cached_key(|&node| {
            let there = || copies.iter().filter(|stored| stored.node == node);
            let base = there().find(|stored| stored.first == *placed.first());
            let is_standby = base.map(|stored| stored.copy.state == CopyState::Standby);
            // Over the standby of a service that has joined the set, a first copy needs twice the room.
            let needs_journal = base.is_none()
                && there()
                    .any(|it| it.copy.state == CopyState::Standby && placed.set.has(&it.first));
            let replicas = cluster.workloads.iter().flat_map(|it| &it.replicas);
            let load = replicas.filter(|replica| replica.node == Some(node)).count()
                + there().filter(|stored| stored.copy.state.receives()).count();
            let (members, gathered) = shares.get(&node).copied().unwrap_or_default();
            let is_foreign = architecture(node) != architecture(placed.node);
            (is_foreign, Reverse(is_standby), needs_journal, members, Reverse(gathered), load, node)
        });
        Ok(nodes)
    }

    /// Counts by node the data and the standbys of the other replicas of a set's Compose project: first of
    /// those that look like members of its cluster, and then of the rest.
    fn project_shares(
        &self,
        placed: &PlacedSet,
        copies: &[StoredCopy],
        planned: &[(ReplicaKey, u64)],
    ) -> Result<BTreeMap<u64, (u32, u32)>> {
        let (mut shares, first) = (BTreeMap::<u64, (u32, u32)>::new(), placed.first());
        if !self.row_exists(&RELEASES.key(&first.group))? {
            return Ok(shares);
        }
        let layout_of = |replica: &ReplicaKey| {
            let defined = self.defined_replica(replica).ok().flatten()?;
            defined.spec().map(DataLayout::new)
        };
        let Some(own) = layout_of(first) else { return Ok(shares) };

        let locations = self.locations()?;
        let data = locations.iter().filter_map(|(replica, known)| {
            Some((replica, known.volumes.iter().max_by_key(|it| it.since)?.node))
        });
        let data = data.chain(planned.iter().map(|(replica, node)| (replica, *node)));
        let received = copies.iter().filter(|it| it.copy.state.receives());

        for (replica, node) in data.chain(received.map(|it| (&it.first, it.node))) {
            if replica.group != first.group || placed.set.has(replica) {
                continue;
            }
            let Some(theirs) = layout_of(replica) else { continue };
            let (members, others) = shares.entry(node).or_default();

            if replica.name == first.name || own.looks_like_member_with(&theirs) {
                *members += 1;
            } else if !own.has_separate_volumes() && !theirs.has_separate_volumes() {
                *others += 1;
            }
        }
        Ok(shares)
    }

    pub(super) fn check_overwrites(
        &self,
        placed: &PlacedSet,
        node: u64,
        copies: &[StoredCopy],
    ) -> Result {
        self.refuse_if_data(&placed.set, node, "choose another node")?;
        placed.set.sources().try_for_each(|source| self.refuse_if_being_removed(node, source))?;
        for stored in copies.iter().filter(|stored| stored.node == node) {
            let StoredCopy { first, copy, .. } = stored;
            let is_in_the_way = if first == placed.first() {
                !may_be_overwritten(copy) || self.has_other_data(copy, placed)?
            } else if self.is_part_of(stored, placed)? {
                false
            } else {
                let mut former = copy.former_volumes.iter().flatten();
                // The two would share a journal.
                copy.renamed_from.as_ref() == Some(placed.first())
                    || copy.set.sources().any(|source| placed.set.overlaps(source))
                    || former.any(|it| placed.set.overlaps(&it.source))
            };
            if is_in_the_way {
                let name = self.node_name(node);
                let source = copy.set.sources().next().unwrap_or_default();
                return refused(
                    format!(
                        "{name} has a copy of `{source}` that is {}, and is never overwritten",
                        copy.state.as_str()
                    ),
                    format!(
                        "choose another node; if nothing in that copy is needed, `smrctl volume discard {} {name}` deletes it",
                        smr_model::shell_word(source)
                    ),
                );
            }
        }
        Ok(())
    }

    /// Returns whether a copy is from before its replica joined this set, and so is a base for the set's copy.
    fn is_part_of(&self, stored: &StoredCopy, placed: &PlacedSet) -> Result<bool> {
        let StoredCopy { first, copy, .. } = stored;
        // After a move, another member may be the first, and a standby lacks the volumes of earlier releases.
        let is_own = copy.state == CopyState::Old && copy.set.has(placed.first());
        Ok(placed.set.has(first)
            && may_be_overwritten(copy)
            && (is_own || copy.set.sources().all(|source| placed.set.has_source(source)))
            && !self.has_other_data(copy, placed)?
            && !self.is_working_on(first)?)
    }

    /// A receiver refuses files that its copy does not own. When sets join or part, those that another
    /// copy has received pass to this one. A standby among those stays until this one is complete.
    fn inherit_files(&mut self, copy: &mut VolumeCopy, placed: &PlacedSet, node: u64) -> Result {
        // An older node would neither use a journal for that, nor end such a standby after a move.
        let spares_standbys = self.all_nodes_have(Feature::SafeDefaults)?;
        for other in self.copies()? {
            if other.node != node || other.first == *placed.first() {
                continue;
            }
            let is_part = self.is_part_of(&other, placed)?;
            let joint = StoredCopy { first: placed.first().clone(), node, copy: copy.clone() };
            if is_part && !(spares_standbys && other.has_joined(&joint)) {
                self.forget_copy(&other)?;
                for source in other.copy.owned.iter().filter(|it| !placed.set.has_source(it)) {
                    if let Some(id) = other.copy.ids.get(source)
                        && !copy.owned.contains(source)
                    {
                        copy.owned.push(source.clone());
                        copy.ids.insert(source.clone(), id.clone());
                    }
                }
            }

            for source in other.copy.owned.iter().filter(|it| placed.set.has_source(it)) {
                let id = self.volume_data(placed.node, source)?.map(|it| it.id);
                let is_left_over = !other.copy.set.has_source(source)
                    && id.is_some_and(|id| other.copy.ids.get(source) == Some(&id));
                let is_taken = is_part && other.copy.set.has_source(source);
                if (is_taken || is_left_over) && !copy.owned.contains(source) {
                    copy.owned.push(source.clone());
                }
            }
        }
        Ok(())
    }

    /// Refuses if a replica has its data where this set's volumes are on `node`.
    pub(super) fn refuse_if_data(&self, set: &DataSet, node: u64, hint: &str) -> Result {
        for (replica, known) in self.locations()?.iter() {
            for volume in known
                .volumes
                .iter()
                .filter(|volume| volume.node == node && set.overlaps(&volume.source))
            {
                let pins = self
                    .assigned_replica(replica)?
                    .map(|found| pinning_volumes(known, &found.definition));
                let only_reads = pins.is_some_and(|pins| pins.contains(&(volume, false)));
                if !only_reads {
                    let name = self.node_name(node);
                    return refused(
                        format!(
                            "`{}` on {name} is the data of {}",
                            volume.source,
                            replica.generated_name()
                        ),
                        hint,
                    );
                }
            }
        }
        Ok(())
    }

    /// Asks the scheduler whether the set could run on `node` if its data were there.
    pub(super) fn check_placement(&self, set: &DataSet, node: u64, cluster: &Cluster) -> Result {
        let mut cluster = cluster.clone();
        for workload in &mut cluster.workloads {
            for replica in &mut workload.replicas {
                if set.has(&ReplicaKey::new(&workload.group, &workload.name, replica.index)) {
                    replica.data_on = Some(node);
                }
            }
        }
        let mut scheduler = Scheduler::from_cluster(&cluster);
        scheduler.settle(cluster.now);
        for member in &set.members {
            let verdicts = scheduler.explain(&member.key).into_iter().flat_map(|it| it.nodes);
            let refusals = verdicts.filter(|verdict| verdict.id == node).flat_map(|it| it.refused);
            let reasons: Vec<String> = refusals.map(|it| it.message).collect();
            if !reasons.is_empty() {
                return refused(
                    format!(
                        "{} cannot run on {}, which {}",
                        member.key.generated_name(),
                        self.node_name(node),
                        reasons.join("; ")
                    ),
                    "choose another node, or change its placement",
                );
            }
        }
        Ok(())
    }

    /// Records that a node receives a set. A standby stays one, so that its updates remain atomic.
    pub(super) fn begin_copy(&mut self, placed: &PlacedSet, node: u64, state: CopyState) -> Result {
        // A removal of the set's volumes would miss a copy that is recorded after it.
        self.require(OBJECTS.key(placed.first().object()).exists());
        let row = COPIES.key((placed.first(), node));
        let set = placed.set.clone();
        let mut copy = match self.guard(&row)? {
            Some(before) if !may_be_overwritten(&before) => return Err(PlanError::Conflict),
            Some(before) if before.state.is_updated() && before.set.volumes == set.volumes => {
                before.with_set(set)
            }
            Some(before) if before.state == CopyState::Standby => before.with_set(set),
            before => VolumeCopy::begun(state, set, before, self.now),
        };
        self.inherit_files(&mut copy, placed, node)?;
        self.record_ids(&mut copy, placed.node)?;
        self.put(&row, &copy);
        Ok(())
    }
}

fn may_be_overwritten(copy: &VolumeCopy) -> bool {
    copy.accepts_passes() || copy.state == CopyState::Old
}
