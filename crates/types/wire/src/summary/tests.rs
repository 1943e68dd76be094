//! Tests of the summary.

use serde_json::{Value, json};
use smr_model::ReplicaKey;

use super::*;

const START: Timestamp = Timestamp::constant(1_000, 0);
const LATER: Timestamp = Timestamp::constant(2_000, 0);

#[derive(Default)]
struct Cluster {
    services: Vec<SummaryService>,
    replicas: Vec<ReplicaStatus>,
    nodes: Vec<NodeView>,
    problems: Vec<Alert>,
}

fn with(mut base: Value, more: &Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

impl Cluster {
    /// Adds a service of `shop` with one replica on `n1`.
    fn service(mut self, name: &str, state: ReplicaState, serving: Serving) -> Self {
        self.services.push(SummaryService {
            key: ServiceKey::new("shop", name),
            project: "shop".to_owned(),
            is_step: name == "step",
            generation: 1,
            changed: START,
        });
        let mut status = ReplicaStatus::new(ReplicaKey::new("shop", name, 1), "n1", 1, START);
        (status.state, status.serving_state) = (state, Some(serving));
        self.replicas.push(status);
        self
    }

    fn working(self, name: &str) -> Self {
        self.service(name, ReplicaState::Running, Serving::Yes)
    }

    fn node(mut self, more: &Value) -> Self {
        let node = json!({
            "id": 1, "name": "n1", "addresses": [], "version": "0.7.0", "engine": "", "engineReady": true,
            "os": "", "kernel": "", "arch": "", "cpus": 1, "memory": 1, "startedAt": START,
        });
        self.nodes.push(serde_json::from_value(with(node, more)).unwrap());
        self
    }

    fn problem(mut self, object: &str, state: &str, more: &Value) -> Self {
        let problem = json!({"object": object, "state": state, "help": "", "since": START, "noted": START, "times": 1});
        self.problems.push(serde_json::from_value(with(problem, more)).unwrap());
        self
    }

    fn summary(&self, is_current: bool) -> Summary {
        Summary::new(&SummaryInput {
            services: self.services.iter().collect(),
            replicas: self.replicas.iter().collect(),
            nodes: self.nodes.iter().collect(),
            problems: self.problems.iter().collect(),
            is_current,
            now: LATER,
        })
    }

    fn project(&self) -> (Level, String, usize, usize) {
        let ProjectSummary { standing, count, .. } = self.summary(true).projects.remove(0);
        (standing.level, standing.state, count.ready, count.wanted)
    }
}

#[test]
fn only_replicas_that_should_run_are_wanted() {
    let cluster = Cluster::default()
        .service("report", ReplicaState::Scheduled, Serving::Stopped)
        .service("step", ReplicaState::Completed, Serving::Finished);
    assert_eq!(cluster.project(), (Level::Good, "scheduled".into(), 0, 0));
    let cluster = cluster.working("web");
    assert_eq!(cluster.project(), (Level::Good, "healthy".into(), 1, 1));
    let cluster = cluster.service("db", ReplicaState::Stopped, Serving::Stopped);
    assert_eq!(cluster.project(), (Level::Good, "partly stopped".into(), 1, 1));
}

#[test]
fn nothing_is_bad_unless_a_problem_says_so() {
    let cluster = Cluster::default().service("web", ReplicaState::Backoff, Serving::Starting);
    assert_eq!(cluster.project(), (Level::Busy, "backoff".into(), 0, 1));

    let cluster =
        cluster.working("db").problem("containers/shop/shop-web-1", "crashing", &json!({}));
    assert_eq!(cluster.project(), (Level::Bad, "crashing".into(), 1, 2));
    let summary = cluster.summary(true);
    assert_eq!((summary.services[0].standing.level, summary.totals.failing), (Level::Good, 1));
}

#[test]
fn an_outage_comes_before_a_failed_job_and_has_the_time_of_its_node() {
    let failed = || Cluster::default().working("app").problem("job/shop/app", "failed", &json!({}));
    assert_eq!(failed().project().1, "job failed");

    let affected = json!({"services": ["shop/db"], "replicas": [ReplicaKey::new("shop", "db", 1)]});
    let mut cluster = failed()
        .service("db", ReplicaState::Running, Serving::Unknown)
        .node(&json!({"health": {"state": "down", "since": LATER}, "replicas": 5}))
        .problem("node/n1", "down", &affected);
    cluster.replicas[1].node_down = true;
    assert_eq!(cluster.project(), (Level::Bad, "node_down".into(), 1, 2));

    let summary = cluster.summary(true);
    assert_eq!(summary.services[1].replicas[&1].since, Some(LATER));
    let node = &summary.nodes[0];
    assert_eq!((node.standing.since, node.replicas, node.moved), (Some(LATER), 5, 3));
}

#[test]
fn a_drained_node_names_what_stays() {
    let drained = json!({"availability": "drain", "availabilitySince": LATER, "staying": 1});
    let node = Cluster::default().working("db").node(&drained).summary(true).nodes.remove(0);

    assert_eq!((node.state, node.replicas, node.standing.since), ("drained", 1, Some(LATER)));
    assert_eq!(node.standing.text, "1 replica stays, as no other node can run it: `shop/db`");
}

#[test]
fn without_a_quorum_nothing_is_ready_or_healthy() {
    let cluster = Cluster::default().working("web").node(&json!({}));
    assert_eq!(cluster.summary(true).totals.ready_nodes, Some(1));

    let summary = cluster.summary(false);
    assert_eq!((summary.totals.ready_nodes, summary.nodes[0].state), (None, "unknown"));
    assert_eq!(summary.projects[0].standing.state, "unknown");
}

#[test]
fn a_failed_release_is_the_state_of_a_project_whose_services_work() {
    let cluster = Cluster::default().working("web").problem("release/shop", "failed", &json!({}));
    assert_eq!(cluster.project(), (Level::Bad, "failed".into(), 1, 1));
}
