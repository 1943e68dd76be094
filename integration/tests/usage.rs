//! Observing a running node: container resource usage, watches, and filtered logs.

use std::{collections::BTreeSet, time::Duration};

use futures_util::StreamExt as _;
use serde_json::Value;
use smr_client::Client as Api;
use smr_integration::{Lab, Node, wait};
use smr_model::Availability;
use smr_wire::{
    ApplyQuery, NodePatch, StreamItem, UsageQuery, WatchEvent, WatchKind, WatchQuery, Watched,
};

use crate::api::within;

const PAIR: &str = "
prefix: simplecontainer.io/v1
kind: containers
meta: {group: use, name: busy}
spec:
  image: busybox
  tag: latest
  args: [sh, -c, 'while :; do :; done']
  stopSignal: SIGKILL
  cpus: 0.3
  memory: 64MiB
---
prefix: simplecontainer.io/v1
kind: containers
meta: {group: use, name: idle}
spec:
  image: busybox
  tag: latest
  args: [sleep, '3600']
  stopSignal: SIGKILL
";

#[test]
fn the_busy_container_comes_first_with_its_limit() {
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "[telemetry]\nlisten = [\"127.0.0.1:9443\"]").unwrap();
    node.apply(PAIR).unwrap();
    let top = wait("use of both", Duration::from_mins(1), || {
        let text = node.ok(&["top", "-o", "json"]).map_err(|error| format!("{error:#}"))?;
        let top: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        let is_whole = top.as_array().is_some_and(|all| all.len() == 2);
        if is_whole { Ok(top) } else { Err(text) }
    })
    .unwrap();
    assert_eq!(top[0]["replica"], "containers/use/use-busy-1", "{top}");
    assert_eq!(top[0]["limitMemory"], 64 << 20);
    let used = |index: usize| top[index]["samples"][0]["cpuMillis"].as_u64().unwrap();
    assert!((1..=400).contains(&used(0)) && used(1) < used(0), "{top}");
    let nodes: Value =
        serde_json::from_str(&node.ok(&["top", "nodes", "-o", "json"]).unwrap()).unwrap();
    assert!(nodes[0]["samples"][0]["memory"].as_u64().unwrap() > 0, "{nodes}");

    wait("the metrics of a replica", Duration::from_mins(2), || {
        node.ok(&["top", "--since", "1h"]).unwrap();
        let text = lab.curl(&["http://127.0.0.1:9443/metrics"]).unwrap();
        let has =
            |name| text.contains(&format!(r#"smr_replica_{name}{{object="use/busy",index="1"}} "#));
        if has("cpu_seconds_total") && has("memory_bytes") { Ok(()) } else { Err(text) }
    })
    .unwrap();

    // Dashboard pages query only what they display.
    within(&node, async |api| {
        let of = async |of: &str| {
            let query = UsageQuery { of: Some(of.to_owned()), ..UsageQuery::default() };
            api.usage(&query).await
        };
        let busy = of("use/busy").await.unwrap();
        assert_eq!((busy.nodes.len(), busy.replicas.len()), (0, 1));
        assert_eq!(busy.replicas[0].replica, "containers/use/use-busy-1");
        let nodes = of("nodes").await.unwrap();
        assert_eq!((nodes.nodes.len(), nodes.replicas.len()), (1, 0));
        let refused = of("busy").await.unwrap_err().to_string();
        assert!(refused.contains("parameter `of` cannot be `busy`"), "{refused}");
    });
}

const WEB: &str = "
prefix: simplecontainer.io/v1
kind: containers
meta: {group: use, name: web}
spec:
  image: busybox
  tag: latest
  replicas: 2
  args: [sh, -c, 'echo GET /a 200; echo GET /b 500; echo release ONE >&2; exec sleep 3600']
  stopSignal: SIGKILL
";

/// Reads a watch until an event matches `wanted`.
async fn until(
    watch: &mut (impl futures_util::Stream<Item = Result<StreamItem, smr_client::Error>> + Unpin),
    wanted: impl Fn(&WatchEvent) -> bool,
) -> WatchEvent {
    let read = async {
        loop {
            match watch.next().await {
                Some(Ok(StreamItem::Watch(event))) if wanted(&event) => return *event,
                Some(Ok(_)) => {}
                other => panic!("{other:?}"),
            }
        }
    };
    tokio::time::timeout(Duration::from_mins(1), read).await.expect("it is told within a minute")
}

#[test]
fn one_watch_reports_a_cordoned_node_and_a_rollout_in_progress() {
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    node.apply(WEB).unwrap();
    node.wait_running("use-web-", 2, Duration::from_mins(1)).unwrap();
    within(&node, async |api: Api| {
        let what = Some("replicas,objects,nodes,rollouts".to_owned());
        let query = WatchQuery { what, ..WatchQuery::default() };
        let mut watch = api.watch(&query).await.unwrap();
        let mut there = BTreeSet::new();
        let synced = loop {
            match watch.next().await {
                Some(Ok(StreamItem::Watch(event))) if event.kind == WatchKind::Synced => {
                    break event;
                }
                Some(Ok(StreamItem::Watch(event))) => there.extend(event.what),
                other => panic!("{other:?}"),
            }
        };
        assert!(there.is_superset(&[Watched::Objects, Watched::Replicas, Watched::Nodes].into()));
        let name = api.nodes().await.unwrap().items.remove(0).status.name;
        for availability in [Availability::Pause, Availability::Active] {
            let patch = NodePatch { availability: Some(availability), ..NodePatch::default() };
            api.patch_node(&name, &patch).await.unwrap();
            let is_so = |event: &WatchEvent| {
                event.node.as_ref().is_some_and(|node| node.availability == availability)
            };
            until(&mut watch, is_so).await;
        }
        api.apply(&ApplyQuery::default(), WEB.replace("ONE", "TWO")).await.unwrap();
        let begun = until(&mut watch, |event| event.rollout.is_some()).await;
        assert_eq!((begun.key.unwrap().name.as_str(), begun.rollout.unwrap().to), ("web", 2));
        until(&mut watch, |event| event.replica.as_ref().is_some_and(|it| it.generation == 2))
            .await;

        // A client that resumes from a revision gets the same events.
        let from = Some(synced.revision);
        let mut again = api.watch(&WatchQuery { from, ..query }).await.unwrap();
        until(&mut again, |event| event.id.is_some()).await;
        until(&mut again, |event| event.rollout.is_some()).await;
    });
}

#[test]
fn log_lines_are_filtered_on_the_node() {
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    node.apply(WEB).unwrap();
    node.wait_running("use-web-", 2, Duration::from_mins(1)).unwrap();
    let logs = |more: &[&str]| {
        node.smrctl(&[&["logs", "containers/use/use-web-1"], more].concat()).unwrap()
    };
    wait("three lines", Duration::from_secs(20), || {
        let all = logs(&[]);
        let count = all.stdout.lines().count() + all.stderr.lines().count();
        if count == 3 { Ok(()) } else { Err(format!("{count} lines")) }
    })
    .unwrap();
    assert_eq!(logs(&["--grep", "[45]00$"]).stdout, "GET /b 500\n");
    let stamped = logs(&["--grep", "(?i)^get /a", "--timestamps"]).stdout;
    assert!(stamped.ends_with(" GET /a 200\n") && stamped.lines().count() == 1, "{stamped}");
    let release = logs(&["--grep", "release", "--until", "2100-01-01T00:00:00Z"]);
    assert_eq!((release.stdout.as_str(), release.stderr.as_str()), ("", "release ONE\n"));
    assert_eq!(logs(&["--until", "1h"]).stdout, "");
    let refused = logs(&["--grep", "a(b"]);
    assert!(refused.stderr.contains("invalid value `a(b` for `--grep`"), "{}", refused.stderr);
    assert!(refused.stderr.contains("unclosed group at character 2"), "{}", refused.stderr);
}
