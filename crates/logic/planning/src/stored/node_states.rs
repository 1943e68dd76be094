//! The node information needed for replica views: names, and which nodes are down.

use std::{collections::BTreeMap, sync::Arc};

use smr_keyspace::STOPS;
use smr_model::{
    Health, ObjectKey, Reason, ReasonCode, ReplicaKey, ReplicaStatus, StoppedReplicas,
};

use crate::{Error, Planner};

/// Names and health of all known nodes.
#[derive(Debug, Clone, Default)]
pub struct NodeStates {
    names: BTreeMap<u64, String>,
    /// The leader's message for each node that is down.
    down: BTreeMap<u64, String>,
    /// Stopped replicas. Needed for unassigned ones, for which no node reports a status.
    stops: BTreeMap<ObjectKey, StoppedReplicas>,
}

impl Planner<'_> {
    /// Reads the node states from the local copy.
    pub fn node_states(&self) -> Result<NodeStates, Error> {
        let down = self.node_health()?.into_iter().filter(|(_, it)| it.state == Health::Down);
        let down = down.map(|(id, it)| (id, it.message)).collect();
        let stops = self.scan(STOPS.query())?.kvs;
        let stops = STOPS.readable(&stops).map(|(key, it, _)| (key.object(), it)).collect();
        Ok(NodeStates { names: self.node_names()?, down, stops })
    }

    /// Returns the names of all known nodes.
    pub fn node_names(&self) -> Result<BTreeMap<u64, String>, Error> {
        self.shared_node_names().map(Arc::unwrap_or_clone)
    }

    /// The same without a copy, for what every apply does.
    pub(crate) fn shared_node_names(&self) -> Result<Arc<BTreeMap<u64, String>>, Error> {
        let nodes = self.rows.nodes()?;
        let all = nodes.reported.iter().chain(&nodes.members).map(|(id, name)| (*id, name.clone()));
        Ok(Arc::clone(nodes.names.get_or_init(|| Arc::new(all.collect()))))
    }
}

impl NodeStates {
    pub(crate) fn name(&self, id: u64) -> String {
        self.names.get(&id).cloned().unwrap_or_else(|| format!("node-{id}"))
    }

    pub(crate) fn is_stopped(&self, replica: &ReplicaKey) -> bool {
        self.stops.get(&replica.object()).is_some_and(|stopped| stopped.contains(replica.index))
    }

    /// Marks a replica as not ready if its node is down, whatever that node last reported. Finished
    /// and stopped replicas are left unchanged.
    pub(crate) fn mark_if_down(
        &self,
        mut status: ReplicaStatus,
        why: Option<&Reason>,
    ) -> ReplicaStatus {
        let inactive =
            status.state.is_inactive() && status.state != smr_model::ReplicaState::Scheduled;
        let Some(cause) = self.down.get(&status.node_id).filter(|_| !inactive) else {
            return status;
        };
        status.ready = false;
        status.node_down = true;
        // Prefer the leader's explanation of why the replica stays on that node.
        status.reason = match why.filter(|why| why.code == ReasonCode::NodeUnavailable) {
            Some(why) => Some(why.clone()),
            None => {
                let mut message = format!("node `{}` is down", self.name(status.node_id));
                if !cause.is_empty() {
                    message = format!("{message}: {cause}");
                }
                Some(Reason::new(ReasonCode::NodeUnavailable, message))
            }
        };
        status
    }
}

#[cfg(test)]
mod tests {
    use smr_model::ReplicaState;

    use super::*;

    fn on(node: u64, state: ReplicaState) -> ReplicaStatus {
        let key = ReplicaKey::new("shop", "web", 1);
        let status = ReplicaStatus::new(key, "n", node, jiff::Timestamp::UNIX_EPOCH);
        ReplicaStatus { state, ready: state == ReplicaState::Running, ..status }
    }

    #[test]
    fn statuses_from_a_down_node_are_marked_not_ready() {
        let names = BTreeMap::from([(2, "berta".to_owned())]);
        let down = BTreeMap::from([(2, "no response for 5 s".to_owned())]);
        let nodes = NodeStates { names, down, ..NodeStates::default() };
        let there = on(1, ReplicaState::Running);
        assert_eq!(nodes.mark_if_down(there.clone(), None), there);
        let lost = nodes.mark_if_down(on(2, ReplicaState::Running), None);
        let reason = lost.reason.unwrap();
        assert_eq!((lost.state, lost.ready, lost.node_down), (ReplicaState::Running, false, true));
        assert_eq!(reason.code, ReasonCode::NodeUnavailable);
        assert_eq!(reason.message, "node `berta` is down: no response for 5 s");
        let kept = Reason::new(
            ReasonCode::NodeUnavailable,
            "node `berta` is down and holds the replica's volume data",
        );
        let lost = nodes.mark_if_down(on(2, ReplicaState::Running), Some(&kept));
        assert_eq!(lost.reason, Some(kept));
        let ended = on(2, ReplicaState::Completed);
        assert_eq!(nodes.mark_if_down(ended.clone(), None), ended);
    }
}
