//! One view of each replica, from its assignment and statuses, even while it moves between nodes.

use std::{
    cmp::{Ordering, Reverse},
    collections::BTreeMap,
};

use smr_keyspace::{ASSIGNMENTS, STATUSES, decode};
use smr_model::{
    Assignment, Reason, ReasonCode, ReplicaKey, ReplicaState, ReplicaStatus, natural_cmp,
};
use smr_state::{KeyValue, Revision};

use crate::{Error, NodeStates, Planner};

impl Planner<'_> {
    /// Returns one view per matching replica, in natural order. Reads the local copy.
    pub fn replica_views(
        &self,
        group: Option<&str>,
        name: Option<&str>,
    ) -> Result<(Revision, Vec<ReplicaView>), Error> {
        // Read at a single revision, so that statuses and assignments are consistent.
        let revision = self.rows.revision();
        let found = self.replica_records(group, name, revision)?;
        let nodes = self.node_states()?;
        let mut views: Vec<ReplicaView> =
            found.iter().filter_map(|(key, records)| records.merge(key, &nodes)).collect();
        views.sort_by(|a, b| natural_order(&a.status.key, &b.status.key));
        Ok((revision, views))
    }

    /// Reads the stored records of the matching replicas.
    pub fn replica_records(
        &self,
        group: Option<&str>,
        name: Option<&str>,
        at: Revision,
    ) -> Result<BTreeMap<ReplicaKey, ReplicaRecords>, Error> {
        let mut found: BTreeMap<ReplicaKey, ReplicaRecords> = BTreeMap::new();
        for span in [STATUSES.matching(group, name), ASSIGNMENTS.matching(group, name)] {
            for kv in self.scan(span.query().at(at))?.kvs {
                ReplicaRecords::put(&mut found, &kv)?;
            }
        }
        found.retain(|key, _| {
            group.is_none_or(|group| group == key.group) && name.is_none_or(|name| name == key.name)
        });
        Ok(found)
    }
}

/// The view of one replica: the status from its node, or one derived from its assignment until the
/// node reports.
#[derive(Debug, Clone, PartialEq)]
pub struct ReplicaView {
    /// The effective status.
    pub status: ReplicaStatus,
    /// Its assignment; `None` if it is being removed.
    pub assignment: Option<Assignment>,
    /// Whether the status comes from a node.
    pub is_reported: bool,
}

impl ReplicaView {
    /// Returns the generation that the replica should run.
    pub fn wanted_generation(&self) -> u64 {
        self.assignment.as_ref().map_or(self.status.generation, |wanted| wanted.generation)
    }
}

/// The stored records of one replica.
#[derive(Debug, Default)]
pub struct ReplicaRecords {
    /// Statuses by node id. Boxed, because there is usually one, and the map allocates room for eleven.
    statuses: BTreeMap<u64, Box<ReplicaStatus>>,
    assignment: Option<Assignment>,
}

impl ReplicaRecords {
    /// Applies a put. Returns the replica and whether its view may have changed, or `None` for an
    /// unrelated key.
    pub fn put(
        known: &mut BTreeMap<ReplicaKey, Self>,
        kv: &KeyValue,
    ) -> Result<Option<(ReplicaKey, bool)>, Error> {
        if let Some(replica) = ASSIGNMENTS.key_of(kv) {
            let assignment = decode(kv)?;
            known.entry(replica.clone()).or_default().assignment = Some(assignment);
            return Ok(Some((replica, true)));
        }
        let Some((replica, node)) = STATUSES.key_of(kv) else { return Ok(None) };
        let status = decode(kv)?;
        let records = known.entry(replica.clone()).or_default();
        records.statuses.insert(node, Box::new(status));
        Ok(Some((replica, records.uses_status_of(node))))
    }

    /// Applies a delete. Returns the same as [`ReplicaRecords::put`].
    pub fn remove(
        known: &mut BTreeMap<ReplicaKey, Self>,
        path: &str,
    ) -> Option<(ReplicaKey, bool)> {
        let (replica, node) = match ASSIGNMENTS.parse(path) {
            Some(replica) => (replica, None),
            None => STATUSES.parse(path).map(|(replica, node)| (replica, Some(node)))?,
        };
        let records = known.entry(replica.clone()).or_default();
        let visible = match node {
            Some(node) => {
                records.statuses.remove(&node);
                records.uses_status_of(node)
            }
            None => records.assignment.take().is_some(),
        };
        if records.statuses.is_empty() && records.assignment.is_none() {
            known.remove(&replica);
        }
        Some((replica, visible))
    }

    /// Returns whether the view uses this node's status.
    fn uses_status_of(&self, node: u64) -> bool {
        self.assignment.as_ref().is_none_or(|assignment| assignment.node == Some(node))
    }

    /// Returns whether the view needs the name of a node that has not reported a status yet.
    pub fn needs_name(&self) -> bool {
        let node = self.assignment.as_ref().and_then(|assignment| assignment.node);
        node.is_some_and(|id| !self.statuses.contains_key(&id))
    }

    /// Returns whether no node can run the replica.
    pub fn has_no_node(&self) -> bool {
        self.assignment.as_ref().is_some_and(|assignment| assignment.node.is_none())
    }

    /// Returns whether the replica is assigned to this node.
    pub fn is_on(&self, node: u64) -> bool {
        self.assignment.as_ref().is_some_and(|assignment| assignment.node == Some(node))
    }

    /// Merges the records into one view; `None` if there are no records.
    pub fn merge(&self, key: &ReplicaKey, nodes: &NodeStates) -> Option<ReplicaView> {
        let view = |status, is_reported| {
            Some(ReplicaView { status, assignment: self.assignment.clone(), is_reported })
        };
        let Some(wanted) = &self.assignment else {
            // The replica is being removed. Prefer a node that still has its container.
            let last = self.statuses.values().max_by_key(|status| {
                (status.engine_state.is_some(), status.since, Reverse(status.node_id))
            })?;
            return view(ReplicaStatus::clone(last), true);
        };
        if let Some(status) = wanted.node.and_then(|id| self.statuses.get(&id)) {
            let mut status = ReplicaStatus::clone(status);
            // Only the leader knows why a replica stays on an unsuitable node.
            let is_misplaced =
                wanted.reason.as_ref().is_some_and(|it| it.code == ReasonCode::Misplaced);
            if status.reason.is_none()
                || (is_misplaced && status.ready && status.impairment().is_none())
            {
                status.reason.clone_from(&wanted.reason);
            }
            return view(nodes.mark_if_down(status, wanted.reason.as_ref()), true);
        }
        let mut status = match wanted.node {
            Some(id) => ReplicaStatus::new(key.clone(), nodes.name(id), id, wanted.since),
            None => ReplicaStatus::new(key.clone(), "", 0, wanted.since),
        };
        status.generation = wanted.generation;
        status.reason.clone_from(&wanted.reason);
        if wanted.node.is_none() && nodes.is_stopped(key) {
            status.state = ReplicaState::Stopped;
        } else if wanted.node.is_none() {
            status.state = ReplicaState::Pending;
            status
                .reason
                .get_or_insert_with(|| Reason::new(ReasonCode::NoNode, "no eligible node"));
        }
        view(nodes.mark_if_down(status, wanted.reason.as_ref()), false)
    }
}

/// Orders replicas by group, name and number.
pub fn natural_order(a: &ReplicaKey, b: &ReplicaKey) -> Ordering {
    natural_cmp(&a.group, &b.group)
        .then_with(|| natural_cmp(&a.name, &b.name))
        .then_with(|| a.index.cmp(&b.index))
}
