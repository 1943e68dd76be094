//! Spreads replicas again when the node that they left in a failover or a shutdown is back.
//!
//! Otherwise one reboot of the second of two nodes would leave all replicas on the first, and its loss would
//! take the whole service. A replica returns only if no client notices: it starts first, one at a time.

use std::collections::BTreeSet;

use jiff::Timestamp;
use smr_model::{
    Assignment, ReplicaKey, ServiceKey, Spec,
    spec::{Reschedule, UpdateOrder},
};
use smr_reconcile::handover_order;

use crate::{AssignmentBatch, Controller, Nodes, object::Object};

impl Controller {
    /// Returns at most one replica of each service that has changed, or of all if nodes have.
    pub(crate) fn return_replicas(
        &mut self,
        changed: Option<&BTreeSet<ServiceKey>>,
        now: Timestamp,
        batch: &mut AssignmentBatch,
    ) {
        let objects: Vec<_> = match changed {
            Some(names) => names.iter().filter_map(|it| self.objects.get_key_value(it)).collect(),
            None => self.objects.iter().collect(),
        };
        let mut moved = Vec::new();
        for (name, object) in objects {
            let mut displaced = object
                .own_assignments()
                .filter_map(|(index, (it, _))| Some((*index, it.displaced_from?)))
                .peekable();
            // The assignments that this batch writes are not in the cache yet.
            if displaced.peek().is_none()
                || batch.has_writes_for(name)
                || !can_move_without_downtime(object)
            {
                continue;
            }
            if displaced.any(|(index, node)| {
                self.scheduler
                    .return_replica(&ReplicaKey::new(&name.group, &name.name, index), node)
            }) {
                moved.push(name.clone());
            }
        }

        for name in moved {
            let generations = self.generations(&name);
            self.assign(&name, &generations, "because that node is back", now, batch);
        }
    }
}

/// Returns the node to which a replica may return once it is assigned to `node`.
pub(crate) fn displaced_from(
    nodes: &Nodes,
    previous: &Assignment,
    node: Option<u64>,
) -> Option<u64> {
    match previous.node {
        Some(from) if node != Some(from) => {
            (nodes.is_down(from) || nodes.settings(from).stops_all).then_some(from)
        }
        _ => previous.displaced_from.filter(|from| node != Some(*from)),
    }
}

/// Returns whether a service updates start-first, and all of its assigned replicas are ready.
fn can_move_without_downtime(object: &Object) -> bool {
    let Some(Spec::Containers(spec, _)) = object.current().map(|it| &it.definition.spec) else {
        return false;
    };
    let is_ready = |index: &u32| object.assigned_status(*index).is_some_and(|it| it.rollout.ready);
    let mut assigned = object.own_assignments().filter(|(_, (it, _))| it.node.is_some());

    handover_order(spec) == UpdateOrder::StartFirst
        && spec.reschedule != Reschedule::Never
        // Members are on separate nodes anyway, so a move would only disturb their set.
        && !object.has_members()
        && !object.is_rolling
        && !object.is_held
        && assigned.all(|(index, _)| is_ready(index))
}
