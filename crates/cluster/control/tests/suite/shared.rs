//! State shared between nodes: history, assignments, replica views and rollouts.

use crate::support::{Fixture, control, kim, open, status};
use futures_util::StreamExt as _;
use smr_control::{ApplyRequest, AssignmentBatch, Control, Error, KEPT_GENERATIONS, Report};
use smr_keyspace::{HISTORY, MEMBERS, NAMES, NODES, OBJECTS, STATUSES};
use smr_model::{
    Assignment, EngineState, Kind, ObjectKey, Reason, ReasonCode, ReplicaKey, ReplicaState,
    ReplicaStatus, Rollout, RolloutState,
};
use smr_wire::{
    Code, ObjectQuery, ReplicaQuery, RolloutAction, StreamItem, WatchEvent, WatchKind, WatchQuery,
};

fn web(tag: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: g, name: web}}\nspec: {{image: web, tag: \"{tag}\", \
         replicas: 2, registryAuth: {}}}\n",
        auth(tag)
    )
}

/// Returns base64 of `u:` and a password derived from the tag.
fn auth(tag: &str) -> &'static str {
    const AUTHS: [&str; 4] = ["dTowMDA=", "dTowMDE=", "dTowMDI=", "dTowMDM="];
    AUTHS[tag.parse::<usize>().unwrap() % 4]
}

fn web_key() -> ObjectKey {
    ObjectKey::new(Kind::Containers, "g", "web")
}

fn replica(index: u32) -> ReplicaKey {
    ReplicaKey::new("g", "web", index)
}

fn term(it: &Control) -> u64 {
    it.store().leadership().borrow().term
}

async fn apply(it: &Control, body: &str) -> u64 {
    it.objects().apply(body, "t.yaml", false, &kim()).await.unwrap().results[0].generation
}

fn to(node: Option<u64>, generation: u64) -> Assignment {
    Assignment {
        node,
        uid: "u".to_owned(),
        generation,
        reason: node
            .is_none()
            .then(|| Reason::new(ReasonCode::Unschedulable, "no memory on 2 nodes")),
        search: None,
        unused_volumes: Vec::new(),
        has_started: false,
        displaced_from: None,
        since: "2026-01-01T00:00:00Z".parse().unwrap(),
    }
}

async fn assign(it: &Control, index: u32, assignment: Option<Assignment>) {
    let (_, known) = it.replicas().assignments().await.unwrap();
    let seen = known.get(&replica(index)).map_or(0, |(_, revision)| *revision);
    let mut batch = AssignmentBatch::new();
    match assignment {
        Some(assignment) => batch.put(&replica(index), &assignment, seen),
        None => batch.delete(&replica(index), seen),
    }
    let written = it.replicas().write_assignments(term(it), batch).await.unwrap();
    assert_eq!(written.conflicts, []);
}

fn on(node: u64, index: u32) -> ReplicaStatus {
    ReplicaStatus { node: format!("n{node}"), node_id: node, ..status("web", index) }
}

async fn report(it: &Control, statuses: &[ReplicaStatus]) {
    it.replicas().report(Report { put: statuses.to_vec(), ..Report::default() }).await.unwrap();
}

async fn list(it: &Control) -> Vec<ReplicaStatus> {
    it.replicas().list(&ReplicaQuery::default()).await.unwrap().items
}

#[tokio::test]
async fn recent_generations_are_kept_and_can_be_decrypted() {
    let it = control().await;
    for tag in 1..=KEPT_GENERATIONS + 3 {
        assert_eq!(apply(&it, &web(&tag.to_string())).await, tag);
    }
    let kept = it.objects().history(&web_key()).await.unwrap();
    let generations: Vec<u64> = kept.iter().map(|object| object.generation).collect();
    assert_eq!(generations, (4..=13).collect::<Vec<_>>());
    let text =
        |object: &smr_control::DecryptedObject| serde_json::to_string(&object.definition).unwrap();
    let five = it.objects().object_at(&web_key(), 5).await.unwrap().unwrap();
    assert!(text(&five).contains(auth("5")), "confidential values are open");
    assert_eq!((five.home, five.updated_by.as_str()), (1, "kim"));
    assert_eq!(it.objects().object_at(&web_key(), 3).await.unwrap(), None);
    assert_eq!(it.objects().object_at(&web_key(), 14).await.unwrap(), None);
    let present = it.object(&web_key()).await.unwrap();
    assert_eq!(it.objects().object_at(&web_key(), 13).await.unwrap(), present);

    let found = it.store().range(&HISTORY.query()).unwrap();
    assert_eq!(found.kvs.len(), 10);
    assert!(found.kvs.iter().all(|kv| !String::from_utf8_lossy(&kv.value).contains("dTow")));
    assert_eq!(it.objects().decode_history(&found.kvs[1]).unwrap(), five);

    it.objects().delete(&web_key(), None, &kim()).await.unwrap();
    assert_eq!(it.store().range(&HISTORY.query()).unwrap().kvs, []);
    assert_eq!(it.store().range(&NAMES.query()).unwrap().kvs, []);
    assert!(it.objects().history(&web_key()).await.unwrap().is_empty());
}

#[tokio::test]
async fn generations_that_replicas_still_run_are_kept() {
    let it = control().await;
    apply(&it, &web("1")).await;
    apply(&it, &web("2")).await;
    // A paused rollout leaves the second replica on its old generation.
    assign(&it, 1, Some(to(Some(1), 4))).await;
    assign(&it, 2, Some(to(Some(1), 2))).await;
    for tag in 3..=KEPT_GENERATIONS + 5 {
        apply(&it, &web(&tag.to_string())).await;
    }
    let generations = async || -> Vec<u64> {
        it.objects()
            .history(&web_key())
            .await
            .unwrap()
            .iter()
            .map(|object| object.generation)
            .collect()
    };
    // The first generation is the last that completed, and the second records that.
    assert_eq!(generations().await, (1..=15).collect::<Vec<_>>());
    assign(&it, 2, Some(to(Some(1), 15))).await;
    assign(&it, 1, Some(to(Some(1), 15))).await;
    apply(&it, &web("16")).await;
    assert_eq!(generations().await, (1..=2).chain(7..=16).collect::<Vec<_>>());
}

#[tokio::test]
async fn the_generation_that_an_unfinished_rollout_started_from_is_kept() {
    let it = control().await;
    apply(&it, &web("1")).await;
    begin(&it, RolloutState::Paused).await;
    for tag in 2..=KEPT_GENERATIONS + 5 {
        apply(&it, &web(&tag.to_string())).await;
    }
    assert!(it.objects().object_at(&web_key(), 1).await.unwrap().is_some());
    begin(&it, RolloutState::Completed).await;
    apply(&it, &web("16")).await;
    assert_eq!(it.objects().object_at(&web_key(), 1).await.unwrap(), None);
}

#[tokio::test]
async fn only_containers_have_a_history() {
    let it = control().await;
    apply(&it, &crate::support::configuration("a", "x")).await;
    assert_eq!(it.store().range(&HISTORY.query()).unwrap().kvs, []);
}

#[tokio::test]
async fn an_old_record_gets_its_history_with_the_next_change() {
    let it = control().await;
    apply(&it, &web("1")).await;
    it.store().delete(&HISTORY.path((&web_key(), 1))).await.unwrap();
    let old = it.objects().object_at(&web_key(), 1).await.unwrap().unwrap();
    assert_eq!(old.generation, 1, "the present definition needs no history");
    apply(&it, &web("2")).await;
    let kept = it.objects().object_at(&web_key(), 1).await.unwrap().unwrap();
    assert_eq!(kept.definition, old.definition);
}

#[tokio::test]
async fn a_change_at_another_node_moves_an_object_only_on_request() {
    let it = control().await;
    let member = br#"{"id": 1, "name": "n1"}"#;
    it.store().put(NODES.path(1), member.to_vec()).await.unwrap();
    apply(&it, &web("1")).await;
    let options = smr_control::Options { node_id: 2, node_name: "n2".to_owned() };
    let second = Control::new(it.store().clone(), smr_pki::DataKey::from_bytes(&[7; 32]), options);
    let home = async || it.object(&web_key()).await.unwrap().unwrap().home;
    second
        .objects()
        .patch(&web_key(), &serde_json::json!({"spec": {"replicas": 3}}), false, &kim())
        .await
        .unwrap();
    assert_eq!(home().await, 1);
    let applied = second.objects().apply(&web("2"), "t.yaml", false, &kim()).await.unwrap();
    assert_eq!(home().await, 1);
    let output = applied.warnings.iter().any(|it| it.message.contains("stays on node `n1`"));
    assert!(output, "{:?}", applied.warnings);

    // `here` moves the object even if nothing else changes.
    let site = smr_wire::ApplyQuery { here: true, ..smr_wire::ApplyQuery::default() };
    let applied = second
        .objects()
        .apply_request(smr_control::decode_apply(&web("2"), "t.yaml", &site).unwrap(), &kim())
        .await
        .unwrap();
    assert_eq!(home().await, 2);
    assert_eq!((applied.results[0].generation, applied.results[0].changes.len()), (4, 1));
    let again = second
        .objects()
        .apply_request(smr_control::decode_apply(&web("2"), "t.yaml", &site).unwrap(), &kim())
        .await
        .unwrap();
    assert_eq!(again.results[0].generation, 4, "it is there already");
}

#[tokio::test]
async fn engine_names_are_reserved_in_the_same_transaction() {
    let it = control().await;
    // `a-b` / `c` and `a` / `b-c` would both be `a-b-c-1`.
    let bodies: Vec<(String, String)> = (0..20)
        .map(|n| {
            (
                crate::support::containers(&format!("a{n}-b"), "c"),
                crate::support::containers(&format!("a{n}"), "b-c"),
            )
        })
        .collect();
    for (one, other) in &bodies {
        let actor = kim();
        let (one, other) = tokio::join!(
            it.objects().apply(one, "1.yaml", false, &actor),
            it.objects().apply(other, "2.yaml", false, &actor),
        );
        assert!(one.is_ok() != other.is_ok(), "exactly one of them is made");
        let error = one.and(other).unwrap_err();
        assert!(matches!(error, Error::NameTaken { .. }), "{error}");
    }
}

#[tokio::test]
async fn a_name_is_free_again_when_its_object_is_gone() {
    let it = control().await;
    apply(&it, &crate::support::containers("a-b", "c")).await;
    let key = ObjectKey::new(Kind::Containers, "a-b", "c");
    let reserved = NAMES.path((Kind::Containers, "a-b-c"));
    let kv = it.store().get(&reserved).unwrap().unwrap();
    assert_eq!(kv.value, OBJECTS.path(&key).as_bytes());
    it.objects().delete(&key, None, &kim()).await.unwrap();
    apply(&it, &crate::support::containers("a", "b-c")).await;
}

#[tokio::test]
async fn a_replica_is_shown_as_its_assigned_node_reports_it() {
    let it = control().await;
    report(&it, &[on(1, 1)]).await;
    assert_eq!(list(&it).await[0].node, "n1", "without an assignment what there is");

    // It moves from 1 to 2.
    assign(&it, 1, Some(to(Some(2), 4))).await;
    let moving = list(&it).await;
    assert_eq!(moving.len(), 1);
    assert_eq!((moving[0].node_id, moving[0].state), (2, ReplicaState::Created));
    assert_eq!((moving[0].node.as_str(), moving[0].generation), ("node-2", 4));
    assert!(!moving[0].ready);
    report(&it, &[on(2, 1)]).await;
    assert_eq!(list(&it).await[0].node, "n2");
    assert_eq!(it.replicas().statuses().await.unwrap().1.len(), 2);

    assign(&it, 2, Some(to(None, 4))).await;
    let pending = it.replicas().find_replica("g", "g-web-2").await.unwrap();
    assert_eq!(
        (pending.state, pending.node.as_str(), pending.node_id),
        (ReplicaState::Pending, "", 0)
    );
    assert_eq!(pending.reason.unwrap().message, "no memory on 2 nodes");

    // Node 2 removes it, node 1 still has a container.
    let mut left = on(1, 1);
    left.engine_state = Some(EngineState::Running);
    report(&it, &[left]).await;
    assign(&it, 1, None).await;
    assert_eq!(it.replicas().find_replica("g", "g-web-1").await.unwrap().node, "n1");
    let images = it.replicas().images().await.unwrap();
    assert_eq!(images.items.len(), 2);
    let restarted = it.replicas().restart("g", "web", &kim()).await;
    assert_eq!(restarted.unwrap_err().code(), Code::NotFound, "there is no object");
}

#[tokio::test]
async fn node_names_come_from_member_records() {
    let it = control().await;
    let record = br#"{"id": 2, "name": "berlin"}"#;
    it.store().put(&MEMBERS.path(2), record.to_vec()).await.unwrap();
    assign(&it, 1, Some(to(Some(2), 1))).await;
    assert_eq!(list(&it).await[0].node, "berlin");
}

async fn changes(it: &Control, query: &WatchQuery, count: usize) -> Vec<WatchEvent> {
    let stream = it.events().watch(query).await.unwrap();
    let items: Vec<StreamItem> = stream.take(count).collect().await;
    items
        .into_iter()
        .map(|item| match item {
            StreamItem::Watch(event) => *event,
            other => panic!("{other:?}"),
        })
        .collect()
}

#[tokio::test]
async fn a_watch_follows_the_assigned_node_of_a_moving_replica() {
    let it = control().await;
    report(&it, &[on(1, 1)]).await;
    let from = it.revision() + 1;
    assign(&it, 1, Some(to(Some(1), 1))).await;
    assign(&it, 1, Some(to(Some(2), 1))).await;
    // Updates from the previous node are not reported.
    report(&it, &[ReplicaStatus { state: ReplicaState::Kill, ..on(1, 1) }]).await;
    report(&it, &[on(2, 1)]).await;
    it.replicas().report(Report { remove: vec![replica(1)], ..Report::default() }).await.unwrap();
    assign(&it, 1, None).await;
    it.store().delete(&STATUSES.path((&replica(1), 2))).await.unwrap();
    let query =
        WatchQuery { from: Some(from), what: Some("replicas".to_owned()), ..WatchQuery::default() };
    let reported: Vec<(WatchKind, u64, String)> = changes(&it, &query, 5)
        .await
        .into_iter()
        .map(|event| {
            assert_eq!(event.key.unwrap().name, "g-web-1");
            let state =
                event.replica.map_or(String::new(), |it| format!("{} {}", it.node, it.state));
            (event.kind, event.revision - from, state)
        })
        .collect();
    let put = |at: u64, text: &str| (WatchKind::Put, at, text.to_owned());
    assert_eq!(
        reported,
        [
            put(0, "n1 running"),
            put(1, "node-2 created"),
            put(3, "n2 running"),
            put(5, "n2 running"),
            (WatchKind::Delete, 6, String::new()),
        ]
    );

    // Resuming from a later revision gives the same events.
    let later = WatchQuery { from: Some(from + 3), ..query };
    let reported = changes(&it, &later, 3).await;
    assert_eq!(reported[0].revision, from + 3);
    assert_eq!(reported[0].replica.as_ref().unwrap().node, "n2");
    assert_eq!(reported[2].kind, WatchKind::Delete);
}

#[tokio::test]
async fn a_watch_from_a_future_revision_accounts_for_earlier_changes() {
    let it = control().await;
    let from = it.revision() + 2;
    let query =
        WatchQuery { from: Some(from), what: Some("replicas".to_owned()), ..WatchQuery::default() };
    let mut stream = it.events().watch(&query).await.unwrap();
    assign(&it, 1, Some(to(Some(2), 1))).await;
    report(&it, &[on(1, 1)]).await;
    report(&it, &[on(2, 1)]).await;
    let Some(StreamItem::Watch(event)) = stream.next().await else { panic!() };
    assert_eq!((event.revision, event.replica.unwrap().node_id), (from + 1, 2));
}

#[tokio::test]
async fn a_batch_writes_only_entries_that_did_not_change_meanwhile() {
    let it = control().await;
    apply(&it, &web("1")).await;
    let seen = it.object(&web_key()).await.unwrap().unwrap().revision;
    let mut batch = AssignmentBatch::new();
    assert!(batch.is_empty());
    for index in 1..=1500 {
        batch.put(&ReplicaKey::new("g", "many", index), &to(Some(1), 1), 0);
    }
    batch.put(&replica(1), &to(Some(1), 1), 0);
    batch.require(&web_key(), seen);
    let other = ObjectKey::new(Kind::Containers, "g", "zzz");
    batch.put(&ReplicaKey::new("g", "zzz", 1), &to(Some(1), 1), 0);
    batch.require(&other, 77);
    assert_eq!(batch.len(), 1502);
    let written = it.replicas().write_assignments(term(&it), batch).await.unwrap();
    assert_eq!(written.conflicts, [smr_model::ServiceKey::new("g", "zzz")]);
    assert!(written.revision > 0);
    let (_, known) = it.replicas().assignments().await.unwrap();
    assert_eq!(known.len(), 1501);

    // Repeating the write conflicts, because its compare is stale.
    let mut batch = AssignmentBatch::new();
    batch.put(&replica(1), &to(Some(2), 1), 0);
    let written = it.replicas().write_assignments(term(&it), batch).await.unwrap();
    assert_eq!(written.conflicts, [smr_model::ServiceKey::new("g", "web")]);
    assert_eq!(it.replicas().assignments().await.unwrap().1[&replica(1)].0.node, Some(1));
}

async fn begin(it: &Control, state: RolloutState) {
    let at = "2026-01-01T00:00:00Z".parse().unwrap();
    let (_, known) = it.releases().rollouts().await.unwrap();
    let seen = known.values().next().map_or(0, |(_, revision)| *revision);
    let rollout = Rollout {
        uid: "u".to_owned(),
        from: 1,
        to: 2,
        state,
        message: String::new(),
        promoted: false,
        forced: false,
        restored: None,
        changed: [(1, at)].into(),
        failed: vec![1],
        started: at,
        since: at,
    };
    let mut batch = AssignmentBatch::new();
    batch.put_rollout("g", "web", &rollout, seen);
    assert_eq!(it.replicas().write_assignments(term(it), batch).await.unwrap().conflicts, []);
}

#[tokio::test]
async fn rollouts_can_be_paused_resumed_and_promoted() {
    let it = control().await;
    let change = async |action| {
        it.releases()
            .change_rollout("g", "web", action, None, &kim())
            .await
            .map(|done| done.rollout.unwrap())
    };
    assert_eq!(change(RolloutAction::Pause).await.unwrap_err().code(), Code::NotFound);
    apply(&it, &web("1")).await;
    assert!(matches!(change(RolloutAction::Pause).await, Err(Error::NoRollout { .. })));
    apply(&it, &web("2")).await;
    begin(&it, RolloutState::Updating).await;

    assert_eq!(change(RolloutAction::Pause).await.unwrap().state, RolloutState::Paused);
    let before = it.revision();
    assert_eq!(change(RolloutAction::Pause).await.unwrap().message, "paused by kim");
    assert_eq!(it.revision(), before, "what is so already is not written");
    let resumed = change(RolloutAction::Resume).await.unwrap();
    assert_eq!((resumed.state, resumed.failed.len()), (RolloutState::Updating, 0));

    begin(&it, RolloutState::Canary).await;
    let promoted = change(RolloutAction::Promote).await.unwrap();
    assert!(promoted.promoted);
    assert_eq!(promoted.state, RolloutState::Updating);

    begin(&it, RolloutState::Completed).await;
    let error = change(RolloutAction::Pause).await.unwrap_err();
    assert_eq!(error.code(), Code::Conflict);
    assert_eq!(
        error.to_string(),
        "the rollout of `containers/g/web` is `completed`: it cannot pause now"
    );
}

#[tokio::test]
async fn a_rollout_is_shown_with_replicas_and_history() {
    let it = control().await;
    apply(&it, &web("1")).await;
    apply(&it, &web("2")).await;
    begin(&it, RolloutState::Updating).await;
    assign(&it, 1, Some(to(Some(1), 2))).await;
    assign(&it, 2, Some(to(Some(2), 1))).await;
    report(&it, &[on(1, 1)]).await;
    let view = it.releases().rollout("g", "web").await.unwrap();
    assert_eq!(view.generation, 2);
    assert_eq!(view.rollout.unwrap().state, RolloutState::Updating);
    let replicas: Vec<_> =
        view.replicas.iter().map(|r| (r.index, r.wanted, r.generation, r.ready)).collect();
    assert_eq!(replicas, [(1, 2, 1, true), (2, 1, 0, false)]);
    let history: Vec<_> = view
        .history
        .iter()
        .map(|h| (h.generation, h.by.as_str(), h.message.as_str(), h.current))
        .collect();
    assert_eq!(
        history,
        [(2, "kim", "spec.tag, spec.registryAuth", true), (1, "kim", "created", false)]
    );
}

#[tokio::test]
async fn undo_applies_a_previous_definition_as_a_new_generation() {
    let it = control().await;
    let undo =
        async |to| it.releases().change_rollout("g", "web", RolloutAction::Undo, to, &kim()).await;
    apply(&it, &web("1")).await;
    let error = undo(None).await.unwrap_err();
    assert!(matches!(error, Error::NoGeneration { .. }), "{error}");
    for tag in ["2", "3"] {
        apply(&it, &web(tag)).await;
    }
    assert_eq!(undo(None).await.unwrap().generation, 4);
    let tag = async |generation| {
        let object = it.objects().object_at(&web_key(), generation).await.unwrap().unwrap();
        serde_json::to_value(&object.definition).unwrap()["spec"]["tag"].clone()
    };
    assert_eq!(tag(4).await, "2");
    assert_eq!(undo(Some(1)).await.unwrap().generation, 5);
    assert_eq!(tag(5).await, "1");
    let same = undo(Some(1)).await.unwrap_err();
    assert!(matches!(same, Error::SameDefinition { .. }), "{same}");
    assert_eq!(same.code(), Code::Conflict);
    let missing = undo(Some(9)).await.unwrap_err();
    assert_eq!(missing.hint().unwrap(), "available generations: 1, 2, 3, 4, 5");
}

#[tokio::test]
async fn stale_reads_are_marked() {
    let it = control().await;
    apply(&it, &web("1")).await;
    let stale = it.with_stale_reads(true);
    assert!(!it.objects().list(&ObjectQuery::default()).await.unwrap().stale);
    let list = stale.objects().list(&ObjectQuery::default()).await.unwrap();
    assert!(list.stale && list.revision == it.revision());
    assert!(stale.replicas().list(&ReplicaQuery::default()).await.unwrap().stale);
    assert!(stale.releases().rollout("g", "web").await.unwrap().stale);
}

#[tokio::test]
async fn history_can_be_decrypted_after_a_restart() {
    let Fixture { control: first, dir } = control().await;
    apply(&first, &web("1")).await;
    first.store().shutdown().await;
    let again = open(&dir).await;
    assert_eq!(again.objects().history(&web_key()).await.unwrap().len(), 1);
}

#[tokio::test]
async fn objects_dropped_from_a_project_are_listed_until_removed() {
    let it = control().await;
    let service = |name: &str| crate::support::containers("shop", name);
    let options = smr_wire::ApplyQuery { project: true, ..smr_wire::ApplyQuery::default() };
    let apply = async |text: &str, dry_run: bool| {
        let applied = it
            .objects()
            .apply_request(
                ApplyRequest {
                    dry_run,
                    ..smr_control::decode_apply(text, "compose.yaml", &options).unwrap()
                },
                &kim(),
            )
            .await
            .unwrap();
        applied.left.into_iter().map(|key| key.name).collect::<Vec<_>>()
    };
    let data = "kind: volume\nmeta: {group: shop, name: data}\n";
    let whole = [&service("web"), &service("db"), data].join("---\n");
    assert!(apply(&whole, false).await.is_empty());
    // Objects that were never part of the project are not orphans.
    it.objects().apply(&service("other"), "other.yaml", false, &kim()).await.unwrap();
    assert_eq!(apply(&service("web"), true).await, ["db"], "a volume has data, and is not named");
    assert_eq!(apply(&service("web"), false).await, ["db"]);
    assert_eq!(apply(&service("web"), false).await, ["db"], "it is still there");
    let db = ObjectKey::new(Kind::Containers, "shop", "db");
    it.objects().delete_all(vec![db], None, &kim()).await.unwrap();
    assert!(apply(&service("web"), false).await.is_empty());
}

#[tokio::test]
async fn only_a_new_object_becomes_a_possible_job() {
    let it = control().await;
    let job = |tag| web(tag).replace("replicas: 2", "replicas: 2, completeOnSuccess: true");
    assert_eq!(apply(&it, &job("1")).await, 1);
    assert_eq!(apply(&it, &job("1")).await, 1);
    assert_eq!(apply(&it, &web("1")).await, 2, "`restart: always` was added to the service");
    assert_eq!(apply(&it, &job("1")).await, 2, "an existing worker keeps being restarted");
}
