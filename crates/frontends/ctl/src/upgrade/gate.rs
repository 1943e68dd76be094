//! The health gate of an upgrade: pure functions that compare a node's state before and after.

use smr_model::{Health, ReplicaStatus};
use smr_wire::{ClusterStatus, NodeView, ProgramInfo};

/// The state of a node and its cluster before the upgrade.
#[derive(Debug)]
pub struct Baseline {
    /// The node.
    pub node: NodeView,
    /// Its binary.
    pub program: ProgramInfo,
    /// The members and the leader.
    pub cluster: ClusterStatus,
    /// The replicas on this node.
    pub replicas: Vec<ReplicaStatus>,
}

/// The current state of the node and its cluster.
#[derive(Debug)]
pub struct CurrentState {
    /// The node's binary.
    pub program: ProgramInfo,
    /// All nodes.
    pub nodes: Vec<NodeView>,
    /// The members and the leader.
    pub cluster: ClusterStatus,
    /// The replicas on all nodes.
    pub replicas: Vec<ReplicaStatus>,
}

/// The result of the health gate.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The node is as healthy as before.
    Healthy {
        /// The number of untouched containers.
        kept: usize,
    },
    /// The node rolled back on its own, for this reason.
    RolledBack(String),
    /// These conditions are not met yet.
    Waiting(Vec<String>),
}

fn is_ready(node: &NodeView) -> bool {
    node.health.as_ref().is_none_or(|health| health.state == Health::Ready)
}

impl Baseline {
    /// Returns the reasons why the node must not be restarted now.
    pub fn restart_blockers(&self) -> Vec<String> {
        let voters = &self.cluster.voters;
        let is_up = |id: &&u64| {
            let members = &self.cluster.members;
            let member = members.iter().find(|info| info.member.id == **id);
            member.is_some_and(|info| info.health != Some(Health::Down))
        };
        let others = voters.iter().filter(is_up).filter(|id| **id != self.node.status.id).count();
        let is_needed = voters.contains(&self.node.status.id)
            && voters.len() > 2
            && others < self.cluster.quorum;
        if is_needed {
            return vec![format!(
                "without this node, only {others} of {} voters are available, and a quorum requires {}",
                voters.len(),
                self.cluster.quorum
            )];
        }
        Vec::new()
    }

    /// Returns whether the node has restarted with its previous binary and is ready.
    pub fn is_rolled_back(&self, now: &CurrentState) -> bool {
        now.program.sha256 == self.program.sha256
            && now.nodes.iter().any(|node| {
                node.status.id == self.node.status.id
                    && is_ready(node)
                    && node.status.version == self.node.status.version
                    && node.status.started_at > self.node.status.started_at
            })
    }

    /// Evaluates the node after it was sent the binary with digest `sha256`. For a restart
    /// without an upgrade, pass the digest of the binary that it ran before.
    pub fn verdict(&self, now: &CurrentState, sha256: &str) -> Verdict {
        let id = self.node.status.id;
        let found = now.nodes.iter().find(|node| node.status.id == id);
        let restarted =
            found.is_some_and(|node| node.status.started_at > self.node.status.started_at);
        if now.program.sha256 == self.program.sha256 && sha256 != self.program.sha256 && restarted {
            let why = now.program.undone.clone();
            return Verdict::RolledBack(
                why.unwrap_or_else(|| "the node is running the previous binary".to_owned()),
            );
        }

        let mut missing = Vec::new();
        if now.program.sha256 != sha256 {
            missing.push("the node has not restarted yet".to_owned());
        }
        match found {
            None => missing.push("the node is no longer a member".to_owned()),
            Some(node) => {
                if !restarted || node.status.version != now.program.version {
                    missing.push("the node has not reported its restart yet".to_owned());
                }
                if !is_ready(node) {
                    missing.push("the node is down".to_owned());
                }
                if self.node.status.engine_ready && !node.status.engine_ready {
                    let why = &node.status.engine_message;
                    missing.push(format!("the node's engine is not responding: {why}"));
                }
            }
        }

        if now.cluster.leader.is_none() {
            missing.push("the cluster has no leader".to_owned());
        }
        for voter in &self.cluster.voters {
            let node = now.nodes.iter().find(|node| node.status.id == *voter);
            let was_up = self
                .cluster
                .members
                .iter()
                .any(|info| info.member.id == *voter && info.health != Some(Health::Down));
            if was_up && !node.is_some_and(is_ready) {
                missing.push(format!("voter `{voter}` is down"));
            }
        }

        let mut kept = 0;
        for old in &self.replicas {
            let mut found = now.replicas.iter().filter(|new| new.key == old.key);
            match found.next() {
                Some(new) if old.ready && !new.ready => {
                    missing.push(format!("{}: {}, was ready", new.key, new.state));
                }
                Some(new)
                    if !new.container_id.is_empty() && new.container_id == old.container_id =>
                {
                    kept += 1;
                }
                // The replica was deleted or moved in the meantime.
                _ => {}
            }
        }

        match missing.is_empty() {
            true => Verdict::Healthy { kept },
            false => Verdict::Waiting(missing),
        }
    }
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};
    use smr_model::{Member, NodeHealth, ReplicaKey, ReplicaState};
    use smr_wire::MemberInfo;

    use super::*;

    fn node(id: u64, version: &str, started: i64) -> NodeView {
        let time = Timestamp::UNIX_EPOCH + SignedDuration::from_secs(started);
        serde_json::from_value(serde_json::json!({
            "id": id, "name": format!("n{id}"), "addresses": [], "version": version, "engine": "",
            "engineReady": true, "os": "", "kernel": "", "arch": "", "cpus": 1, "memory": 1,
            "labels": {}, "startedAt": time.to_string(),
            "health": { "state": "ready", "since": time.to_string() },
        }))
        .unwrap()
    }

    fn member(id: u64, health: Health) -> MemberInfo {
        let time = "2026-01-31T10:00:00Z";
        let member: Member = serde_json::from_value(serde_json::json!({
            "id": id, "name": format!("n{id}"), "peer": "a:1", "joined": time,
        }))
        .unwrap();
        MemberInfo { member, raft: None, health: Some(health), leader: false, lag: None }
    }

    fn replica(container: &str, ready: bool) -> ReplicaStatus {
        let key = ReplicaKey::new("shop", "web", 1);
        let status = ReplicaStatus::new(key, "n2", 2, Timestamp::UNIX_EPOCH);
        let container_id = container.to_owned();
        ReplicaStatus { state: ReplicaState::Running, ready, container_id, ..status }
    }

    fn program(sha256: &str, version: &str) -> ProgramInfo {
        ProgramInfo {
            sha256: sha256.to_owned(),
            version: version.to_owned(),
            ..ProgramInfo::default()
        }
    }

    fn before() -> Baseline {
        let members = (1..=3).map(|id| member(id, Health::Ready)).collect();
        let voters = vec![1, 2, 3];
        Baseline {
            node: node(2, "0.1.0", 10),
            program: program("old", "0.1.0"),
            cluster: ClusterStatus {
                notes: Vec::new(),
                leader: Some(1),
                voters,
                quorum: 2,
                members,
                ..ClusterStatus::default()
            },
            replicas: vec![replica("c1", true)],
        }
    }

    fn now() -> CurrentState {
        let before = before();
        CurrentState {
            program: program("new", "0.2.0"),
            nodes: vec![node(1, "0.1.0", 1), node(2, "0.2.0", 20), node(3, "0.1.0", 1)],
            cluster: before.cluster,
            replicas: vec![replica("c1", true)],
        }
    }

    fn waits(change: impl FnOnce(&mut CurrentState)) -> String {
        let mut later = now();
        change(&mut later);
        match before().verdict(&later, "new") {
            Verdict::Waiting(missing) => missing.join("; "),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_cluster_must_be_as_healthy_as_before() {
        assert_eq!(before().verdict(&now(), "new"), Verdict::Healthy { kept: 1 });
        let down = |id: usize| {
            move |now: &mut CurrentState| {
                let time = Timestamp::UNIX_EPOCH;
                let message = String::new();
                now.nodes[id].health =
                    Some(NodeHealth { state: Health::Down, since: time, cause: None, message });
            }
        };
        assert_eq!(waits(down(1)), "the node is down; voter `2` is down");
        assert_eq!(waits(down(2)), "voter `3` is down");
        assert_eq!(waits(|now| now.cluster.leader = None), "the cluster has no leader");
        assert_eq!(
            waits(|now| now.nodes[1].status.engine_ready = false),
            "the node's engine is not responding: "
        );
        let unready = waits(|now| now.replicas[0].ready = false);
        assert_eq!(unready, "containers/shop/shop-web-1: running, was ready");
        let same = waits(|now| now.nodes[1].status.started_at = Timestamp::UNIX_EPOCH);
        assert_eq!(same, "the node has not reported its restart yet");
    }

    #[test]
    fn an_automatic_rollback_of_a_node_is_detected() {
        let mut later = now();
        later.program = ProgramInfo { undone: Some("why".to_owned()), ..program("old", "0.1.0") };
        later.nodes[1].status.version = "0.1.0".to_owned();
        assert_eq!(before().verdict(&later, "new"), Verdict::RolledBack("why".to_owned()));
        assert!(before().is_rolled_back(&later));
        assert!(!before().is_rolled_back(&now()));
        // Not restarted at all yet.
        later.nodes[1] = node(2, "0.1.0", 10);
        assert!(matches!(before().verdict(&later, "new"), Verdict::Waiting(_)));
    }

    #[test]
    fn a_voter_needed_for_quorum_is_not_restarted() {
        let mut before = before();
        assert!(before.restart_blockers().is_empty());
        before.cluster.members[2] = member(3, Health::Down);
        assert_eq!(before.restart_blockers().len(), 1);
        before.cluster.voters = vec![1];
        before.cluster.quorum = 1;
        assert!(before.restart_blockers().is_empty(), "one vote is always needed");
    }
}
