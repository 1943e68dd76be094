//! Two-node tests: replicas that move between nodes, and definitions that roll out one replica at a
//! time.

use std::{collections::BTreeMap, time::Duration};

use futures_util::StreamExt as _;
use jiff::Timestamp;
use smr_engine::{ContainerEngine as _, EngineEventKind, Operation, Program};
use smr_keyspace::{ASSIGNMENTS, HEALTH, MEMBERS, STATUSES};
use smr_model::{Health, NodeHealth, ReasonCode, ReplicaKey, ReplicaState, ReplicaStatus};
use smr_store::Store;
use tempfile::TempDir;

use crate::{
    assign::{assign, assign_at},
    support::{CHANGING, DEADLINE, Node, calls_of, containers, containers_in, kim},
};

const STOP_FIRST: &str = "update: {order: stop-first}";
const CHECKED: &str = "readiness: [{name: up, command: [check], timeout: 60s}]";

struct Pair {
    one: Node,
    two: Node,
    _dir: TempDir,
}

impl Pair {
    async fn start() -> Self {
        let dir = TempDir::new().unwrap();
        let store = Store::open(smr_store::Options::new(dir.path())).await.unwrap();
        for id in [1, 2] {
            let member = format!(
                r#"{{"id": {id}, "name": "node-{id}", "peer": "", "joined": "2026-01-01T00:00:00Z"}}"#
            );
            store.put(&MEMBERS.path(id), member).await.unwrap();
        }
        let (mut one, mut two) = (Node::member(store.clone(), 1), Node::member(store, 2));
        one.start_agent().await;
        two.start_agent().await;
        Self { one, two, _dir: dir }
    }

    async fn apply(&self, text: &str, node: impl Fn(&ReplicaKey) -> u64) {
        self.one.control.objects().apply(text, "test.yaml", false, &kim()).await.unwrap();
        self.assign(node).await;
    }

    async fn assign(&self, node: impl Fn(&ReplicaKey) -> u64) {
        assign(&self.one.control, node).await;
    }

    /// Returns the status that a node reports for a replica.
    fn status(&self, key: &ReplicaKey, node: u64) -> Option<ReplicaStatus> {
        let kv = self.one.control.store().get(&STATUSES.path((key, node))).unwrap();
        kv.map(|kv| serde_json::from_slice(&kv.value).unwrap())
    }

    /// Waits until a replica runs on that node and on no other.
    async fn until_only_on(&self, key: &ReplicaKey, node: u64) {
        self.one
            .until("it runs there and nowhere else", |_| {
                let there = self.status(key, node);
                there.is_some_and(|s| s.state == ReplicaState::Running && s.ready)
                    && self.status(key, 3 - node).is_none()
            })
            .await;
    }

    async fn health(&self, node: u64, state: Health) {
        let health =
            NodeHealth { state, since: Timestamp::now(), cause: None, message: String::new() };
        let value = serde_json::to_vec(&health).unwrap();
        self.one.control.store().put(&HEALTH.path(node), value).await.unwrap();
    }
}

fn web() -> ReplicaKey {
    ReplicaKey::new("shop", "web", 1)
}

/// Returns a future for the time of the next container exit on a node.
async fn death(node: &Node) -> impl Future<Output = Timestamp> {
    let mut events = node.engine.events(None).await.unwrap();
    async move {
        let found = async {
            loop {
                let event = events.next().await.unwrap().unwrap();
                if matches!(event.kind, EngineEventKind::Died(_)) {
                    return event.time;
                }
            }
        };
        tokio::time::timeout(DEADLINE, found).await.expect("it ends in time")
    }
}

#[tokio::test]
async fn stop_first_never_runs_on_both_nodes() {
    let pair = Pair::start().await;
    pair.apply(&containers("web", "1", 1, STOP_FIRST), |_| 1).await;
    pair.until_only_on(&web(), 1).await;
    pair.one.engine.set_latency(Operation::Stop, Duration::from_millis(300));
    let died = death(&pair.one).await;
    pair.assign(|_| 2).await;
    pair.one
        .until("it waits for the other node, by name", |_| {
            pair.status(&web(), 2).is_some_and(|status| {
                status.state == ReplicaState::Transfering
                    && status.reason.is_some_and(|r| r.message.contains("`node-1`"))
            })
        })
        .await;
    pair.until_only_on(&web(), 2).await;
    let started = pair.two.engine.container("shop-web-1").unwrap().started_at.unwrap();
    assert!(died.await <= started, "it had ended before the other one started");
    assert!(pair.one.engine.names().is_empty());
}

#[tokio::test]
async fn start_first_always_runs_somewhere() {
    let pair = Pair::start().await;
    for node in [&pair.one, &pair.two] {
        node.engine.set_program("check", Program::exits_after(Duration::ZERO, 0));
    }
    pair.apply(&containers("web", "1", 1, CHECKED), |_| 1).await;
    pair.until_only_on(&web(), 1).await;
    let id = pair.one.id("shop-web-1");
    pair.two.engine.set_program("check", Program::exits_after(Duration::ZERO, 1));
    let died = death(&pair.one).await;
    pair.assign(|_| 2).await;
    pair.two.until_engine("it is tried there", |e| !e.names().is_empty()).await;
    pair.one
        .until("it stays here meanwhile, and says why", |_| {
            let here = pair.status(&web(), 1);
            let there = pair.status(&web(), 2);
            here.is_some_and(|s| {
                s.ready && s.reason.is_some_and(|r| r.message.contains("`node-2`"))
            }) && there.is_some_and(|s| s.state == ReplicaState::ReadinessCheck && !s.ready)
        })
        .await;
    assert_eq!(pair.one.id("shop-web-1"), id);
    pair.two.engine.set_program("check", Program::exits_after(Duration::ZERO, 0));
    pair.until_only_on(&web(), 2).await;
    let started = pair.two.engine.container("shop-web-1").unwrap().started_at.unwrap();
    assert!(started < died.await, "it started before the other one ended");
    // The replica can move back too.
    pair.assign(|_| 1).await;
    pair.until_only_on(&web(), 1).await;
    assert!(pair.two.engine.names().is_empty());
}

/// A handover does not wait for a node that is down. On return, that node removes the reassigned
/// replica.
#[tokio::test]
async fn a_node_that_was_down_drops_its_copy_when_it_is_back() {
    let mut pair = Pair::start().await;
    pair.apply(&containers("web", "1", 2, STOP_FIRST), |key| u64::from(key.index)).await;
    let (first, second) = (web(), ReplicaKey::new("shop", "web", 2));
    pair.until_only_on(&first, 1).await;
    pair.until_only_on(&second, 2).await;
    pair.one.kill_agent().await;
    pair.assign(|_| 2).await;
    pair.health(1, Health::Down).await;
    pair.one
        .until("it runs elsewhere", |_| {
            pair.status(&first, 2).is_some_and(|s| s.state == ReplicaState::Running)
        })
        .await;
    assert_eq!(pair.one.engine.names(), ["shop-web-1"], "the node is cut off, not its engine");
    pair.health(1, Health::Ready).await;
    pair.two.engine.take_calls();
    pair.one.engine.take_calls();
    pair.one.start_agent().await;
    pair.until_only_on(&first, 2).await;
    assert!(pair.one.engine.names().is_empty());
    let calls = calls_of(&pair.one.engine.take_calls(), &CHANGING);
    assert!(calls.iter().all(|c| c.operation != Operation::Create), "{calls:?}");
    let calls = calls_of(&pair.two.engine.take_calls(), &CHANGING);
    assert!(calls.is_empty(), "what runs there is left alone: {calls:?}");
}

/// A replica runs its assigned generation, not the newest one.
#[tokio::test]
async fn new_definitions_reach_replicas_one_by_one() {
    let mut pair = Pair::start().await;
    let control = pair.one.control.clone();
    pair.apply(&containers("web", "1", 2, ""), |_| 1).await;
    let second = ReplicaKey::new("shop", "web", 2);
    pair.until_only_on(&web(), 1).await;
    pair.until_only_on(&second, 1).await;
    let before = pair.one.ids();
    pair.one.engine.take_calls();
    control
        .objects()
        .apply(&containers("web", "2", 2, ""), "test.yaml", false, &kim())
        .await
        .unwrap();
    // This also holds for a restarted agent, which has the first definition only in the history.
    pair.one.kill_agent().await;
    pair.one.start_agent().await;
    assign_at(&control, |key| (1, if key.index == 1 { 2 } else { 1 })).await;
    pair.one
        .until("the first one is changed", |_| {
            pair.status(&web(), 1)
                .is_some_and(|s| s.generation == 2 && s.ready && s.image == "web:2")
        })
        .await;
    let now = pair.one.ids();
    assert_ne!(now["shop-web-1"], before["shop-web-1"]);
    assert_eq!(now["shop-web-2"], before["shop-web-2"]);
    assert_eq!(pair.status(&second, 1).unwrap().generation, 1);
    // Roll back to the first definition on another node, which reads it from the history.
    assign_at(&control, |key| (u64::from(key.index), 1)).await;
    pair.until_only_on(&second, 2).await;
    pair.one
        .until("the first one is changed back", |_| {
            let status = pair.status(&web(), 1);
            status.is_some_and(|s| s.generation == 1 && s.ready && s.image == "web:1")
        })
        .await;
    assert_eq!(pair.two.engine.container("shop-web-2").unwrap().image, "web:1");
    let images: BTreeMap<_, _> =
        pair.one.ids().into_keys().map(|n| (n.clone(), pair.one.engine.container(&n))).collect();
    assert_eq!(images["shop-web-1"].as_ref().unwrap().image, "web:1");
}

#[tokio::test]
async fn dependencies_are_seen_across_nodes() {
    let pair = Pair::start().await;
    pair.one.engine.set_program("check", Program::exits_after(Duration::ZERO, 1));
    let db = containers_in("back", "db", "1", 1, CHECKED);
    let web = containers("web", "1", 1, "dependencies: [{group: back, name: db, timeout: 60s}]");
    pair.apply(&(db + &web), |key| if key.group == "back" { 1 } else { 2 }).await;
    pair.one
        .until("it waits for what runs on the other node", |_| {
            pair.status(&self::web(), 2).is_some_and(|s| {
                s.reason.is_some_and(|r| r.message.contains("`back/db`: back-db-1 ("))
            })
        })
        .await;
    pair.one.engine.set_program("check", Program::exits_after(Duration::ZERO, 0));
    pair.until_only_on(&self::web(), 2).await;
}

/// A running container is kept while its assignment is missing or belongs to an earlier object.
#[tokio::test]
async fn a_container_without_a_current_assignment_is_kept() {
    let pair = Pair::start().await;
    pair.apply(&containers("web", "1", 1, ""), |_| 1).await;
    pair.until_only_on(&web(), 1).await;
    let before = pair.one.ids();
    pair.one.control.store().delete(&ASSIGNMENTS.path(web())).await.unwrap();
    pair.one
        .until("it says so", |all| {
            let reason = all["shop-web-1"].reason.as_ref();
            reason.is_some_and(|reason| reason.code == ReasonCode::Unassigned)
        })
        .await;
    assert_eq!(pair.one.ids(), before);
    pair.assign(|_| 1).await;
    pair.one.until("all is well", |all| all["shop-web-1"].reason.is_none()).await;
    assert_eq!(pair.one.ids(), before);
}

#[tokio::test]
async fn a_replica_on_a_down_node_does_not_satisfy_dependencies() {
    let pair = Pair::start().await;
    pair.apply(&containers_in("data", "db", "1", 1, ""), |_| 2).await;
    pair.until_only_on(&ReplicaKey::new("data", "db", 1), 2).await;
    pair.health(2, Health::Down).await;
    let spec = "dependencies: [{group: data, name: db}]";
    let node = |key: &ReplicaKey| if key.name == "db" { 2 } else { 1 };
    pair.apply(&containers("web", "1", 1, spec), node).await;
    pair.one
        .until("it names the node", |_| {
            let reason = pair.status(&web(), 1).and_then(|status| status.reason);
            reason.is_some_and(|reason| reason.message.contains("node `node-2` is down"))
        })
        .await;
    assert!(pair.one.engine.container("shop-web-1").is_none());
    pair.health(2, Health::Ready).await;
    pair.until_only_on(&web(), 1).await;
}

#[tokio::test]
async fn a_kept_container_stays_behind_stopped_until_its_object_is_removed() {
    let pair = Pair::start().await;
    let key = ReplicaKey::new("shop", "web", 1);
    pair.apply(&containers("web", "1", 1, "keepContainer: true"), |_| 1).await;
    pair.until_only_on(&key, 1).await;
    let first = pair.one.id("shop-web-1");
    for node in [2, 1] {
        pair.assign(|_| node).await;
        let is_in = |node, state| pair.status(&key, node).is_some_and(|it| it.state == state);
        let has_moved =
            |_: &_| is_in(node, ReplicaState::Running) && is_in(3 - node, ReplicaState::Stopped);
        pair.one.until("it has moved", has_moved).await;
        let runs = [&pair.one, &pair.two]
            .map(|it| it.engine.container("shop-web-1").unwrap().is_running());
        assert_eq!((runs, pair.one.id("shop-web-1")), ([node == 1, node == 2], first.clone()));
    }
    pair.one.remove(smr_model::Kind::Containers, "shop", "web").await;
    pair.two.until_engine("the old container is removed", |it| it.names().is_empty()).await;
}
