//! Replicas, reports, restarts, events and watches.

use crate::support::{Fixture, configuration, containers, control, kim, open, secret, status};
use futures_util::StreamExt as _;
use smr_control::Report;
use smr_keyspace::EVENTS;
use smr_model::{Event, Kind, ObjectKey, ReplicaKey};
use smr_wire::{Code, EventQuery, ReplicaQuery, StreamItem, WatchKind, WatchQuery};

fn running(name: &str) -> Event {
    Event {
        revision: 99,
        kind: "running".to_owned(),
        object: ObjectKey::new(Kind::Containers, "g", name),
        time: "2026-01-01T00:00:00Z".parse().unwrap(),
        node: String::new(),
        message: String::new(),
    }
}

#[tokio::test]
async fn reports_restarts_and_details_of_replicas() {
    let it = control().await;
    it.objects().apply(&containers("g", "web"), "c.yaml", false, &kim()).await.unwrap();
    let before = it.replicas().restart("g", "web", &kim()).await.unwrap();
    assert_eq!(before.replicas, ["g-web-1", "g-web-2"], "before any agent has seen it");

    let put = [10, 9, 1].map(|index| status("web", index)).to_vec();
    let report = Report { put, events: vec![running("g-web-9")], ..Report::default() };
    let revision = it.replicas().report(report).await.unwrap();
    let list = it.replicas().list(&ReplicaQuery::default()).await.unwrap();
    let names: Vec<_> = list.items.iter().map(|s| s.key.generated_name()).collect();
    assert_eq!(names, ["g-web-1", "g-web-9", "g-web-10"]);

    let detail = it.replicas().replica("g", "g-web-9").await.unwrap();
    assert_eq!(detail.definition["kind"], "containers");
    assert_eq!(detail.events.len(), 1);
    assert_eq!(detail.events[0].revision, revision, "the revision is that of the report");
    assert_eq!(detail.events[0].node, "node-1");

    let missing = it.replicas().replica("g", "g-web-2").await.unwrap_err();
    assert_eq!(missing.code(), Code::NotFound);
    assert!(missing.hint().unwrap().contains("g-web-10"));

    let one = it.replicas().restart("g", "g-web-9", &kim()).await.unwrap();
    assert_eq!(one.replicas, ["g-web-9"]);
    let tokens = it.replicas().restart_tokens().await.unwrap();
    let nine = ReplicaKey::new("g", "web", 9);
    assert!(tokens.contains_key(&nine));
    let gone = Report { remove: vec![nine.clone()], ..Report::default() };
    it.replicas().report(gone).await.unwrap();
    assert!(
        it.replicas().restart_tokens().await.unwrap().contains_key(&nine),
        "the leader removes it"
    );
    it.objects().delete(&ObjectKey::new(Kind::Containers, "g", "web"), None, &kim()).await.unwrap();
    assert!(it.replicas().restart_tokens().await.unwrap().is_empty(), "tokens go with the object");
}

#[tokio::test]
async fn the_event_ring_survives_a_restart_and_drops_the_oldest() {
    let Fixture { control: it, dir } = control().await;
    for _ in 0..3 {
        it.replicas()
            .report(Report { events: vec![running("g-web-1")], ..Report::default() })
            .await
            .unwrap();
    }
    it.store().shutdown().await;
    drop(it);
    let it = open(&dir).await;
    it.replicas()
        .report(Report { events: vec![running("g-web-2")], ..Report::default() })
        .await
        .unwrap();
    let slots = it.store().list(EVENTS.prefix()).unwrap().kvs;
    assert_eq!(slots.last().unwrap().key, EVENTS.path((1, 3)));
    let query = EventQuery { limit: Some(1), ..EventQuery::default() };
    let last = it.events().list(&query).await.unwrap();
    assert_eq!(last.items[0].object.name, "g-web-2");
    let from = EventQuery { from: Some(last.items[0].revision), ..EventQuery::default() };
    assert_eq!(it.events().list(&from).await.unwrap().items, last.items);
}

#[tokio::test]
async fn a_limit_selects_the_newest_matching_events_in_their_order() {
    let it = control().await;
    for names in [["g-web-1", "g-web-2"], ["g-web-3", "g-web-4"], ["g-db-1", "g-web-5"]] {
        it.replicas()
            .report(Report { events: names.map(running).into(), ..Report::default() })
            .await
            .unwrap();
    }
    let all = ["g-web-1", "g-web-2", "g-web-3", "g-web-4", "g-web-5"];
    for limit in 0..=6 {
        let resource = Some("containers/g/web".to_owned());
        let query = EventQuery { resource, limit: Some(limit), ..EventQuery::default() };
        let events = it.events().list(&query).await.unwrap().items;
        let names: Vec<&str> = events.iter().map(|event| event.object.name.as_str()).collect();
        assert_eq!(names, all[all.len().saturating_sub(limit)..]);
    }
}

#[tokio::test]
async fn followers_get_past_events_and_then_live_ones() {
    let it = control().await;
    it.objects().apply(&configuration("a", "x"), "a.yaml", false, &kim()).await.unwrap();
    let follow = EventQuery { follow: true, ..EventQuery::default() };
    let mut all = it.events().follow_events(&follow).await.unwrap();
    let mut new =
        it.events().follow_events(&EventQuery { new: true, ..follow.clone() }).await.unwrap();
    let resource = Some("secret/g/s".to_owned());
    let mut some = it.events().follow_events(&EventQuery { resource, ..follow }).await.unwrap();
    it.objects().apply(&configuration("b", "x"), "b.yaml", false, &kim()).await.unwrap();
    it.objects().apply(&secret("hunter2"), "s.yaml", false, &kim()).await.unwrap();
    let name = |item: Option<StreamItem>| match item {
        Some(StreamItem::Event(event)) => event.object.name,
        other => panic!("{other:?}"),
    };
    assert_eq!(name(all.next().await), "a");
    assert_eq!(name(all.next().await), "b");
    assert_eq!(name(new.next().await), "b");
    assert_eq!(name(some.next().await), "s");
}

#[tokio::test]
async fn watches_send_the_current_state_then_changes_and_can_resume() {
    let it = control().await;
    it.objects()
        .apply(&(configuration("a", "x") + &secret("hunter2")), "a.yaml", false, &kim())
        .await
        .unwrap();
    let put = vec![status("web", 1)];
    it.replicas().report(Report { put, ..Report::default() }).await.unwrap();
    let mut watch = it.events().watch(&WatchQuery::default()).await.unwrap();
    let mut next = async || match watch.next().await {
        Some(StreamItem::Watch(event)) => *event,
        other => panic!("{other:?}"),
    };
    assert_eq!(next().await.key.unwrap().name, "a");
    let masked = serde_json::to_string(&next().await).unwrap();
    assert!(masked.contains("******") && !masked.contains("hunter2"));
    assert_eq!(next().await.replica.unwrap().key.index, 1);
    let synced = next().await;
    assert_eq!(synced.kind, WatchKind::Synced);

    let a = ObjectKey::new(Kind::Configuration, "g", "a");
    it.objects().delete(&a, None, &kim()).await.unwrap();
    it.objects().apply(&configuration("b", "x"), "b.yaml", false, &kim()).await.unwrap();
    let deleted = next().await;
    assert_eq!((deleted.kind, deleted.key), (WatchKind::Delete, Some(a)));
    let b = next().await;
    assert_eq!(b.object.unwrap().key.name, "b");

    let from = Some(deleted.revision + 1);
    let mut resumed =
        it.events().watch(&WatchQuery { from, ..WatchQuery::default() }).await.unwrap();
    let Some(StreamItem::Watch(event)) = resumed.next().await else { panic!() };
    assert_eq!(event.revision, b.revision);

    it.store().compact(b.revision).await.unwrap();
    let gone = it.events().watch(&WatchQuery { from: Some(2), ..WatchQuery::default() }).await;
    assert_eq!(gone.err().unwrap().code(), Code::Compacted);
    let what = Some("nope".to_owned());
    let bad = it.events().watch(&WatchQuery { what, ..WatchQuery::default() }).await;
    assert_eq!(bad.err().unwrap().code(), Code::BadRequest);
}

#[tokio::test]
async fn an_idle_stream_sends_heartbeats() {
    let it = control().await;
    let what = Some("replicas".to_owned());
    let mut watch = it.events().watch(&WatchQuery { what, ..WatchQuery::default() }).await.unwrap();
    assert!(matches!(watch.next().await, Some(StreamItem::Watch(_))));
    let revision = it.revision();
    // Pause time only now; earlier, the store's timeouts would fire during disk I/O.
    tokio::time::pause();
    assert_eq!(watch.next().await, Some(StreamItem::Progress(revision)));
}

#[tokio::test]
async fn nodes_are_written_only_when_they_changed() {
    let it = control().await;
    let mut node = crate::support::node_status(1);
    let first = it.nodes().put_node(&node).await.unwrap();
    assert_eq!(it.nodes().put_node(&node).await.unwrap(), first);
    node.engine_ready = true;
    assert!(it.nodes().put_node(&node).await.unwrap() > first);
    let shown = it.nodes().list().await.unwrap().items;
    assert_eq!(shown.into_iter().map(|view| view.status).collect::<Vec<_>>(), [node]);
}

#[tokio::test]
async fn fingerprints_depend_on_the_specification_only() {
    let it = control().await;
    let spec = smr_model::EngineSpec { name: "a".to_owned(), ..Default::default() };
    assert_eq!(it.fingerprint(&spec), it.fingerprint(&spec.clone()));
    assert_eq!(it.fingerprint(&spec).len(), 32);
    let other = smr_model::EngineSpec { name: "b".to_owned(), ..Default::default() };
    assert_ne!(it.fingerprint(&spec), it.fingerprint(&other));
}
