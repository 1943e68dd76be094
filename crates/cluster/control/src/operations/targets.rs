//! Chooses and checks the node for a copy. It must be able to run the set, since it may have to.

use std::cmp::Reverse;

use smr_copies::{CopyState, VolumeCopy};
use smr_keyspace::{COPIES, NODES};
use smr_scheduler::Scheduler;

use super::copies::{PlacedSet, StoredCopy, refused};
use crate::{ClusterView, Control, Error, Transaction, now};

/// The most nodes that are tried for one copy. Each try schedules the whole cluster.
const MAX_TRIED: usize = 32;

impl Control {
    /// Returns the first of the best nodes that fits, or only tries `wanted`.
    pub(super) async fn choose_target(
        &self,
        placed: &PlacedSet,
        wanted: Option<u64>,
    ) -> Result<u64, Error> {
        let (view, copies) = (self.cluster_view(now()).await?, self.copies()?);
        let arch = |node| self.row(&NODES.key(node)).ok().flatten().map(|it| it.arch);
        let mut nodes: Vec<u64> =
            view.cluster.nodes.iter().filter(|it| it.accepts()).map(|it| it.id).collect();
        nodes.retain(|it| *it != placed.node);
        nodes.sort_by_cached_key(|&node| {
            let own = copies.iter().find(|it| it.node == node && it.first == *placed.first());
            let replicas = view.assignments.values().filter(|it| it.0.node == Some(node)).count();
            let received =
                copies.iter().filter(|it| it.node == node && it.copy.state.receives()).count();
            let base = own.map(|it| it.copy.state == CopyState::Standby);
            (arch(node) != arch(placed.node), Reverse(base), replicas + received, node)
        });
        let mut first_refusal = None;
        for node in wanted.map_or(nodes, |it| vec![it]).into_iter().take(MAX_TRIED) {
            match self.check_target(placed, node, &copies, &view) {
                Ok(()) => return Ok(node),
                Err(refusal) => drop(first_refusal.get_or_insert(refusal)),
            }
        }
        Err(first_refusal.unwrap_or_else(|| {
            refused("no other node accepts replicas".to_owned(), "see `smrctl node ls`")
        }))
    }

    fn check_target(
        &self,
        placed: &PlacedSet,
        node: u64,
        copies: &[StoredCopy],
        view: &ClusterView,
    ) -> Result<(), Error> {
        let (set, name) = (&placed.set, self.name_of(node));
        if let Some((other, source)) = self.data_within(set, node)? {
            let message = format!("`{source}` on {name} is the data of {}", other.generated_name());
            return Err(refused(message, "choose another node"));
        }
        let is_in_the_way = |it: &&StoredCopy| {
            let is_own = it.first == *placed.first();
            let is_base = it.copy.state.receives() || it.copy.state == CopyState::Old;
            it.node == node
                && if is_own { !is_base } else { it.copy.set.sources().any(|it| set.overlaps(it)) }
        };
        if let Some(StoredCopy { copy, .. }) = copies.iter().find(is_in_the_way) {
            let source = copy.set.sources().next().unwrap_or_default();
            let message = format!(
                "{name} has a copy of `{source}` that is {}, and is never overwritten",
                copy.state.as_str()
            );
            return Err(refused(
                message,
                &format!("`smrctl volume discard {source} {name}` deletes it"),
            ));
        }
        let mut cluster = view.cluster.clone();
        for workload in &mut cluster.workloads {
            for replica in &mut workload.replicas {
                let key =
                    smr_model::ReplicaKey::new(&workload.group, &workload.name, replica.index);
                replica.data_on = if set.has(&key) { Some(node) } else { replica.data_on };
            }
        }
        let mut scheduler = Scheduler::from_cluster(&cluster);
        scheduler.settle(cluster.now);
        for member in &set.members {
            let verdicts = scheduler.explain(&member.key).into_iter().flat_map(|it| it.nodes);
            let refusals = verdicts.filter(|it| it.id == node).flat_map(|it| it.refused);
            let why: Vec<String> = refusals.map(|it| it.message).collect();
            if !why.is_empty() {
                let message = format!(
                    "{} cannot run on {name}, which {}",
                    member.key.generated_name(),
                    why.join("; ")
                );
                return Err(refused(message, "choose another node, or change its placement"));
            }
        }
        Ok(())
    }

    /// Records that a node receives a set. A standby stays one, so that its updates remain atomic.
    pub(super) fn begin_copy(
        tx: &mut Transaction,
        placed: &PlacedSet,
        node: u64,
        state: CopyState,
    ) -> Result<(), Error> {
        let (key, set) = (COPIES.key((placed.first(), node)), placed.set.clone());
        let copy = match tx.get(&key)? {
            Some(it) if !it.state.receives() && it.state != CopyState::Old => {
                return Err(tx.retry());
            }
            Some(it) if it.state.is_updated() && it.set.volumes == set.volumes => {
                VolumeCopy { set, ..it }
            }
            before => VolumeCopy::begun(state, set, before, now()),
        };
        tx.put(&key, &copy);
        Ok(())
    }
}
