//! Tests of the conversion of replicas to tasks.

use serde_json::{Value, json};
use smr_model::{PublishedPort, Reason, ReplicaKey};

use super::*;

fn status(state: ReplicaState, engine: Option<EngineState>) -> ReplicaStatus {
    let status =
        ReplicaStatus::new(ReplicaKey::new("app", "web", 2), "n1", 1, Timestamp::UNIX_EPOCH);
    let container_id = if engine.is_some() { "c1".to_owned() } else { String::new() };
    let ready = state == ReplicaState::Running;
    ReplicaStatus { state, engine_state: engine, container_id, ready, generation: 2, ..status }
}

fn tasks(status: &ReplicaStatus) -> Vec<Task<'_>> {
    replica_tasks("uid", status, Placement::Reported, None)
}

fn summary(status: &ReplicaStatus) -> Vec<String> {
    let text = |it: &Task<'_>| {
        let (desired, state) = (it.desired.as_str(), it.state.as_str());
        format!("{desired} {state} {} {}", it.container_id, it.error()).trim().to_owned()
    };
    tasks(status).iter().map(text).collect()
}

#[test]
fn a_task_keeps_its_id_from_its_creation_until_after_its_end() {
    let first = tasks(&status(ReplicaState::Start, None))[0].id.clone();
    assert_eq!(
        current_id("uid", &status(ReplicaState::Running, Some(EngineState::Running))),
        first
    );
    let mut dead = status(ReplicaState::Dead, Some(EngineState::Exited));
    dead.exit_code = Some(3);
    assert_eq!(summary(&dead), ["ready ready", "shutdown failed c1 task: non-zero exit (3)"]);
    assert_eq!(current_id("uid", &dead), first);
    let mut next = status(ReplicaState::Start, None);
    next.past.push(PastContainer {
        number: 1,
        end: ContainerEnd::Failed,
        ..PastContainer::default()
    });
    let ids = |status| tasks(status).into_iter().map(|it| it.id).collect::<Vec<_>>();
    assert_eq!(ids(&next), ids(&dead));
    assert_ne!(ids(&next)[0], first);
}

#[test]
fn an_outdated_container_is_never_the_running_task_of_the_new_generation() {
    use ReplicaState as S;
    for state in [S::Running, S::Created, S::Clean, S::Start, S::ReadinessCheck, S::DaemonFailure] {
        for is_start_first in [false, true] {
            let mut status =
                ReplicaStatus { ready: false, ..status(state, Some(EngineState::Running)) };
            status
                .serving
                .extend(is_start_first.then(|| ("net".to_owned(), "10.0.0.2".to_owned())));
            let running = |it: &Task<'_>| it.state == TaskState::Running;
            assert!(tasks(&status).iter().all(|it| it.is_replaced || !running(it)), "{state}");
            assert!(!is_start_first || tasks(&status).iter().any(running), "{state}");
        }
    }
    let stopping = status(S::Clean, Some(EngineState::Running));
    assert_eq!(summary(&stopping), ["ready ready", "shutdown running c1"]);
}

#[test]
fn problems_are_errors() {
    let with_reason = |status| ReplicaStatus {
        reason: Some(Reason::new(smr_model::ReasonCode::Exited, "why")),
        ..status
    };
    let mut pending = with_reason(status(ReplicaState::Pending, None));
    pending.node.clear();
    assert_eq!(summary(&pending), ["running pending  no suitable node (why)"]);
    assert_eq!(
        summary(&with_reason(status(ReplicaState::DaemonFailure, None))),
        ["running rejected  why"]
    );
    let mut running = with_reason(status(ReplicaState::Running, Some(EngineState::Running)));
    assert_eq!(summary(&running), ["running running c1"]);
    (running.ready, running.node_down) = (false, true);
    running.serving.insert("net".to_owned(), "10.0.0.2".to_owned());
    assert_eq!(summary(&running), ["shutdown running c1 why"]);
}

#[test]
fn the_description_has_host_ports_once_and_addresses_with_their_prefix() {
    let mut status = status(ReplicaState::Running, Some(EngineState::Running));
    let port = |address: &str, host| PublishedPort {
        container: 80,
        protocol: "tcp".into(),
        address: address.into(),
        host,
    };
    status.container.ports =
        vec![port("0.0.0.0", Some(8080)), port("::", Some(8080)), port("", None)];
    status.addresses.insert("back".into(), "10.1.0.2".into());
    let (id, name, driver) = ("n".into(), "app_back".into(), "overlay".into());
    let networks = &[TaskNetwork {
        id,
        name,
        engine_name: "back".into(),
        driver,
        labels: [].into(),
        created: Timestamp::UNIX_EPOCH,
        prefix_len: 24,
    }];
    let context =
        TaskContext { service_id: "s", slot: 0, revision: 7, job_iteration: Some(3), networks };
    let mut text = Vec::new();
    tasks(&status)[0].write_json(&context, r#"{"ForceUpdate":1}"#, &mut text);
    let task: Value = serde_json::from_slice(&text).unwrap();
    let ports = json!([{ "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host" }]);
    assert_eq!(task["Status"]["PortStatus"]["Ports"], ports);
    assert_eq!(task["NetworksAttachments"][0]["Addresses"], json!(["10.1.0.2/24"]));
    assert_eq!((&task["DesiredState"], &task["Slot"]), (&json!("complete"), &Value::Null));
    assert_eq!(
        (&task["Spec"]["ForceUpdate"], &task["JobIteration"]["Index"]),
        (&json!(1), &json!(3))
    );
}
