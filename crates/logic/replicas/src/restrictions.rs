//! Collects the facts for [`smr_reconcile::access`], and knows the one-off containers that obey it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use smr_model::{Mask, Mount, ReplicaKey};
use smr_reconcile::{
    Access, Cause, ContainerKind, DataFacts, Replica, Restriction, Sources, access,
};

use crate::{Controller, Quorum, Records, node_state::NodeState};

/// Where restrictions on the node's volumes come from, in the order in which they are shown.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    /// A replica's volume records. They outlast the process and the object.
    Restore(ReplicaKey),
    /// An operation of this process.
    Operation(ReplicaKey),
    /// The node's copies and fences.
    Copies,
}

/// The restrictions on the node's volumes.
#[derive(Default)]
pub(crate) struct Restrictions {
    by_origin: BTreeMap<Origin, Vec<Restriction>>,
    /// The same in one list, which all replicas share.
    all: Arc<[Restriction]>,
}

/// The container of a job's run or of `smrctl run`, from just before its start until it has exited.
#[derive(Debug, Clone)]
pub struct OneOffContainer {
    /// The replica that it belongs to.
    pub replica: ReplicaKey,
    /// Its mounts.
    pub mounts: Vec<Mount>,
    /// Whether the engine may not list it as running yet.
    pub is_starting: bool,
}

impl Restrictions {
    /// Replaces those of one origin. Returns whether they have changed.
    fn set(&mut self, origin: Origin, restrictions: Vec<Restriction>) -> bool {
        let has_changed = self.by_origin.remove(&origin).unwrap_or_default() != restrictions;
        if !restrictions.is_empty() {
            self.by_origin.insert(origin, restrictions);
        }
        if has_changed {
            self.all = self.by_origin.values().flatten().cloned().collect();
        }
        has_changed
    }
}

impl<R: Records> NodeState<R> {
    /// Reads all volume records again.
    pub(crate) fn note_all_restores(&mut self) {
        let restricted = self.restrictions.all.iter().filter_map(|it| it.replica.as_ref());
        let replicas: Vec<_> = self.cluster.locations.keys().chain(restricted).cloned().collect();
        for key in &replicas {
            self.note_restore(key);
        }
    }

    /// Follows a change of a replica's volume records. Returns whether a restore has begun or ended.
    pub(crate) fn note_restore(&mut self, key: &ReplicaKey) -> bool {
        let recorded = self.cluster.locations.get(key).into_iter().flat_map(|it| &it.volumes);
        let incomplete =
            recorded.filter(|volume| volume.node == self.node_id && volume.facts.is_incoming);
        let sources: BTreeSet<String> = incomplete.map(|it| it.source.clone()).collect();
        let restriction = sources.first().cloned().map(|source| Restriction {
            cause: Cause::IncompleteRestore(key.clone(), source),
            replica: Some(key.clone()),
            sources: Sources::Mounted(sources),
        });
        self.restrictions.set(Origin::Restore(key.clone()), restriction.into_iter().collect())
    }

    /// Updates what restricts a replica, once its desired state is current.
    pub(crate) fn refresh_access(&mut self, key: &ReplicaKey) {
        self.note_sole_writer(key);
        let facts = self.data_facts(key);
        if facts.of_replica.iter().any(|cause| matches!(cause, Cause::OtherWriter(_))) {
            self.waiting_for_writers.insert(key.clone());
        } else {
            self.waiting_for_writers.remove(key);
        }
        if let Some(entry) = self.entries.get_mut(key) {
            entry.replica.has_stopping_one_offs = facts.of_replica.contains(&Cause::ReplicaLeft)
                && self.one_offs.values().any(|container| container.replica == *key);
            entry.replica.data = facts;
        }
    }

    fn data_facts(&self, key: &ReplicaKey) -> DataFacts {
        let quorum = match self.quorum {
            Quorum::Confirmed => None,
            Quorum::Unconfirmed => Some(Cause::QuorumUnconfirmed),
            Quorum::Lost => Some(Cause::QuorumLost),
        };
        let causes = [
            self.project_restores.contains_key(&key.group).then_some(Cause::ProjectRestore),
            quorum.filter(|_| self.sole_writers.contains(key)),
            self.has_left(key).then_some(Cause::ReplicaLeft),
            self.competing_writer(key).map(Cause::OtherWriter),
        ];
        DataFacts {
            of_node: Arc::clone(&self.restrictions.all),
            of_replica: causes.into_iter().flatten().collect(),
        }
    }

    /// Returns whether a successor may write to the replica's data: on another node, or after a rename.
    fn has_left(&self, key: &ReplicaKey) -> bool {
        let is_wanted = self.entries.get(key).is_some_and(|entry| {
            entry.replica.wanted.is_some() && !entry.replica.status.is_left_behind()
        });
        if is_wanted || !self.cluster.locations.contains_key(key) {
            return false;
        }
        let assigned = self.cluster.assignments.get(key).and_then(|it| it.node);
        let is_reassigned = assigned.is_some_and(|node| node != self.node_id);
        let locations = self.volume_locations(key);
        locations.is_removed
            || locations.elsewhere.is_some()
            || (is_reassigned && !self.failover_volumes(key).is_empty())
    }
}

impl<R: Records> Controller<R> {
    /// Returns what a container of a replica may do with these mounts, as of the last
    /// [`reconcile`](Self::reconcile).
    pub fn access(&self, key: &ReplicaKey, mounts: &[Mount], kind: ContainerKind) -> Access {
        let mounts: Vec<&Mount> = mounts.iter().collect();
        match self.replica(key) {
            Some(replica) => replica.access_to(&mounts, kind),
            None => access(&mounts, key, kind, &self.state.data_facts(key)),
        }
    }

    /// Returns a replica of this node.
    pub fn replica(&self, key: &ReplicaKey) -> Option<&Replica> {
        self.state.entries.get(key).map(|it| &it.replica)
    }

    /// Returns the confidential values of a replica of this node.
    pub fn mask(&self, key: &ReplicaKey) -> Option<&Mask> {
        self.state.entries.get(key).map(|it| &it.mask)
    }

    /// Sets the restrictions that follow from the node's copies and fences.
    pub fn restrict_copies(&mut self, restrictions: Vec<Restriction>) {
        self.restrict(Origin::Copies, restrictions);
    }

    /// Restricts a replica, and all that mount one of these sources, for an operation on its data.
    pub fn restrict_for_operation(&mut self, key: &ReplicaKey, sources: Sources, cause: Cause) {
        let restriction = Restriction { cause, replica: Some(key.clone()), sources };
        self.restrict(Origin::Operation(key.clone()), vec![restriction]);
    }

    /// Undoes [`restrict_for_operation`](Self::restrict_for_operation).
    pub fn end_operation(&mut self, key: &ReplicaKey) {
        self.restrict(Origin::Operation(key.clone()), Vec::new());
    }

    fn restrict(&mut self, origin: Origin, restrictions: Vec<Restriction>) {
        if self.state.restrictions.set(origin, restrictions) {
            self.dirty.extend(self.state.entries.keys().cloned());
        }
    }

    /// Returns whether the containers with these sources comply with their restrictions: none is being started or
    /// replaced, and none runs that must stop.
    pub fn is_at_rest(&self, sources: &Sources) -> bool {
        let must_stop = |access| matches!(access, Access::MustStop(_));
        let is_one_off_busy =
            |OneOffContainer { replica, mounts, is_starting }: &OneOffContainer| {
                *is_starting || must_stop(self.access(replica, mounts, ContainerKind::OneOff))
            };
        !self.replicas_using(sources).any(is_busy)
            && !self.one_offs_using(sources).any(is_one_off_busy)
    }

    /// Like [`is_at_rest`](Self::is_at_rest), for the containers of one replica.
    pub fn is_replica_at_rest(&self, key: &ReplicaKey) -> bool {
        self.replica(key).is_none_or(|replica| !is_busy(replica))
    }

    /// Returns whether a replica with these sources is being started, or has yet to become ready.
    pub fn is_starting(&self, sources: &Sources) -> bool {
        self.replicas_using(sources)
            .any(|replica| replica.is_changing() || replica.status.is_starting())
    }

    /// Returns the longest grace period of the replicas with these sources.
    pub fn longest_stop(&self, sources: &Sources) -> Duration {
        self.replicas_using(sources).filter_map(|it| it.last_stop_timeout).max().unwrap_or_default()
    }

    fn replicas_using(&self, sources: &Sources) -> impl Iterator<Item = &Replica> {
        let all = self.state.entries.values().map(|it| &it.replica);
        all.filter(|replica| replica.mounts().any(|mount| sources.covers(mount)))
    }

    /// Returns the one-off containers with these sources.
    pub fn one_offs_using(&self, sources: &Sources) -> impl Iterator<Item = &OneOffContainer> {
        let all = self.state.one_offs.values();
        all.filter(|container| container.mounts.iter().any(|mount| sources.covers(mount)))
    }

    /// Records the one-off container with this id. Its owner asks for [`access`](Self::access) before the
    /// start, and stops it when that says so.
    pub fn track_one_off(&mut self, id: &str, container: OneOffContainer) {
        self.dirty.insert(container.replica.clone());
        self.state.one_offs.insert(id.to_owned(), container);
    }

    /// Forgets a one-off container that no longer runs.
    pub fn one_off_ended(&mut self, id: &str) {
        if let Some(container) = self.state.one_offs.remove(id) {
            self.one_off_addresses(&container.replica, id, None);
        }
    }
}

fn is_busy(replica: &Replica) -> bool {
    let must_stop = matches!(replica.access(ContainerKind::Replica), Access::MustStop(_));
    replica.is_changing() || (replica.has_running_container() && must_stop)
}
