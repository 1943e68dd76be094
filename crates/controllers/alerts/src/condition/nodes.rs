//! Conditions of nodes, their engines and their disks.

use jiff::Timestamp;
use smr_model::{Availability, DiskState, Health, NodeHealth, ProblemSubject, ReplicaState};
use smr_wire::NodeView;

use super::{ClusterView, Condition, Evaluation, some_of};

impl ClusterView {
    pub(super) fn evaluate_nodes(&self, evaluation: &mut Evaluation, now: Timestamp) {
        // A node that a user has drained is under maintenance. Nobody may know of a shutdown.
        let is_watched = |node: &&NodeView| {
            node.availability != Availability::Drain || self.shut_down.contains(&node.status.id)
        };
        for node in self.nodes.iter().filter(is_watched) {
            let name = &node.status.name;

            // The disk has its own alert, so that a low disk does not keep the receivers from being
            // notified when the node goes down.
            let conditions = [
                (ProblemSubject::Node(name.clone()), self.node_condition(node, now)),
                (ProblemSubject::Disk(name.clone()), disk_condition(node, now)),
            ];
            for (object, condition) in conditions {
                evaluation.conditions.extend(condition.map(|it| (object, it.on(name))));
            }
        }
    }

    fn node_condition(&self, node: &NodeView, now: Timestamp) -> Option<Condition> {
        let status = &node.status;
        let help = format!("smrctl node inspect {}", status.name);

        let Some(health) = node.health.as_ref().filter(|_| is_down(node)) else {
            let is_engine_down = !status.engine_ready && !status.version.is_empty();
            return is_engine_down
                .then(|| Condition::new("no engine", &status.engine_message, help, now));
        };
        let state = if NodeHealth::is_down_by_engine(health) { "no engine" } else { "down" };
        let mut condition = Condition::new(state, &health.message, help, health.since);

        let on_node = self.replicas.iter().filter(|replica| replica.node_id == status.id);
        for replica in on_node.filter(|replica| replica.state != ReplicaState::Stopped) {
            condition.add_replica(&replica.key);
        }

        let count = condition.replicas.len();
        if count > 0 {
            let replicas = if count == 1 { "replica is waiting" } else { "replicas are waiting" };
            let names =
                some_of(condition.replicas.iter().map(smr_model::ReplicaKey::generated_name));
            condition.reason += &format!("; {count} {replicas} for it: {names}");
        }
        Some(condition)
    }
}

pub(super) fn is_down(node: &NodeView) -> bool {
    node.health.as_ref().is_some_and(|health| health.state == Health::Down)
}

fn disk_condition(node: &NodeView, now: Timestamp) -> Option<Condition> {
    let disk = node.status.disk?;
    let (state, effect) = match disk.state {
        DiskState::Ok => return None,
        DiskState::Low => ("low", ""),
        DiskState::Full => ("full", "; the node gets no new replicas"),
    };

    let reason = format!("Docker's disk has {disk}{effect}");
    let help = format!("docker system df  # on {}", node.status.name);
    Some(Condition::new(state, reason, help, now).warning_if(disk.state == DiskState::Low))
}
