//! A watch of all resources converges on the current state despite repeated disconnects.

use std::collections::BTreeMap;

use crate::support::{control, kim, node_status, status};
use futures_util::{FutureExt as _, StreamExt as _, stream::BoxStream};
use smr_cluster_admin::ControlExt as _;
use smr_control::{Control, Report};
use smr_keyspace::{ASSIGNMENTS, NODE_SETTINGS, NODES, REMOVED, ROLLOUTS};
use smr_model::{
    Assignment, Availability, Kind, ObjectKey, ReplicaKey, ReplicaStatus, Rollout, RolloutState,
    ServiceKey,
};
use smr_state::{Op, Txn};
use smr_wire::{
    Code, NodePatch, NodeView, Object, ObjectQuery, ReplicaQuery, StreamItem, WatchEvent,
    WatchKind, WatchQuery, Watched,
};

const ALL: &str = "replicas,objects,nodes,rollouts";

/// A watching client and its cached state.
#[derive(Default)]
struct Page {
    objects: BTreeMap<ObjectKey, Object>,
    replicas: BTreeMap<ObjectKey, ReplicaStatus>,
    rollouts: BTreeMap<ObjectKey, Rollout>,
    nodes: BTreeMap<u64, NodeView>,
    from: Option<u64>,
    is_whole: bool,
    stream: Option<BoxStream<'static, StreamItem>>,
    resumed: usize,
    anew: usize,
}

impl Page {
    async fn open(&mut self, it: &Control) {
        loop {
            let what = Some(ALL.to_owned());
            let query = WatchQuery { from: self.from, what, ..WatchQuery::default() };
            match it.events().watch(&query).await {
                Ok(stream) => {
                    self.stream = Some(stream);
                    self.resumed += usize::from(self.from.is_some());
                    return;
                }
                Err(error) => {
                    assert_eq!((error.code(), self.from.is_some()), (Code::Compacted, true));
                    let (resumed, anew) = (self.resumed, self.anew + 1);
                    *self = Self { resumed, anew, ..Self::default() };
                }
            }
        }
    }

    fn cut(&mut self) {
        self.stream = None;
        if !self.is_whole {
            *self = Self { resumed: self.resumed, anew: self.anew, ..Self::default() };
        }
    }

    fn take(&mut self, event: WatchEvent) {
        let WatchEvent { kind, revision, what, key, object, replica, rollout, id, node } = event;
        self.is_whole |= kind == WatchKind::Synced;
        if self.is_whole {
            // This revision's events may be incomplete, so resume at it.
            self.from = self.from.max(Some(revision));
        }
        let is_put = kind == WatchKind::Put;
        let shown = [object.is_some(), replica.is_some(), rollout.is_some(), node.is_some()];
        assert_eq!(shown.iter().filter(|it| **it).count(), usize::from(is_put));
        match what {
            None => assert_eq!(kind, WatchKind::Synced),
            Some(Watched::Objects) => put(&mut self.objects, key.unwrap(), object),
            Some(Watched::Replicas) => put(&mut self.replicas, key.unwrap(), replica),
            Some(Watched::Rollouts) => put(&mut self.rollouts, key.unwrap(), rollout),
            Some(Watched::Nodes) => put(&mut self.nodes, id.unwrap(), node.map(|node| *node)),
        }
    }
}

fn put<K: Ord, V>(all: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => drop(all.insert(key, value)),
        None => drop(all.remove(&key)),
    }
}

/// A deterministic random number generator.
struct Chance(u64);

impl Chance {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}

fn replica(chance: &mut Chance) -> ReplicaKey {
    let index = u32::try_from(chance.below(3) + 1).unwrap();
    ReplicaKey::new("g", ["web", "db"][usize::try_from(chance.below(2)).unwrap()], index)
}

fn rollout(to: u64) -> Rollout {
    let at = "2026-01-01T00:00:00Z".parse().unwrap();
    Rollout {
        uid: "u".to_owned(),
        from: 1,
        to,
        state: RolloutState::Updating,
        message: String::new(),
        promoted: false,
        forced: false,
        restored: None,
        changed: BTreeMap::new(),
        failed: Vec::new(),
        started: at,
        since: at,
    }
}

/// Performs one random cluster operation.
async fn happen(it: &Control, chance: &mut Chance) {
    let store = it.store();
    let key = replica(chance);
    let node = chance.below(4) + 1;
    match chance.below(12) {
        0 | 1 => {
            let spec = format!("{{image: web, tag: '{}', cpuReservation: 0.5}}", chance.below(9));
            let text =
                format!("kind: containers\nmeta: {{group: g, name: {}}}\nspec: {spec}\n", key.name);
            it.objects().apply(&text, "c.yaml", false, &kim()).await.unwrap();
        }
        // The object may not exist.
        2 => drop(it.objects().delete(&key.object(), None, &kim()).await),
        3 | 4 => {
            let status = ReplicaStatus {
                restarts: u32::try_from(chance.below(99)).unwrap(),
                node_id: 1,
                ..status(&key.name, key.index)
            };
            it.replicas().report(Report { put: vec![status], ..Report::default() }).await.unwrap();
        }
        5 => drop(
            it.replicas().report(Report { remove: vec![key], ..Report::default() }).await.unwrap(),
        ),
        6 => {
            let since = "2026-01-01T00:00:00Z".parse().unwrap();
            let uid = "u".to_owned();
            let to = Assignment {
                node: Some(node),
                uid,
                generation: 1,
                reason: None,
                search: None,
                unused_volumes: Vec::new(),
                has_started: false,
                displaced_from: None,
                since,
            };
            store.put(&ASSIGNMENTS.path(&key), json(&to)).await.unwrap();
        }
        7 => drop(store.delete(&ASSIGNMENTS.path(&key)).await.unwrap()),
        8 => {
            let path = ROLLOUTS.path((&key.group, &key.name));
            store.put(&path, json(&rollout(chance.below(99)))).await.unwrap();
        }
        9 => drop(it.nodes().put_node(&node_status(node)).await.unwrap()),
        10 => {
            let all = [Availability::Active, Availability::Pause, Availability::Drain];
            let availability = Some(all[usize::try_from(chance.below(3)).unwrap()]);
            let patch = NodePatch { availability, ..NodePatch::default() };
            drop(it.admin().patch_node(&node.to_string(), &patch, &kim()).await);
        }
        _ => {
            let txn = Txn::new()
                .then(Op::put(REMOVED.path(node), "{}"))
                .then(Op::delete(NODES.path(node)))
                .then(Op::delete(NODE_SETTINGS.path(node)));
            store.txn(txn).await.unwrap();
        }
    }
}

fn json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap()
}

#[tokio::test]
async fn a_repeatedly_disconnected_watcher_converges_to_the_current_state() {
    let (mut resumed, mut anew) = (0, 0);
    for seed in 1..=12 {
        let it = control().await;
        let (mut chance, mut page) = (Chance(seed), Page::default());
        page.open(&it).await;
        for _ in 0..80 {
            happen(&it, &mut chance).await;
            // Read some of the pending events, possibly only part of a revision.
            for _ in 0..chance.below(6) {
                let Some(stream) = &mut page.stream else { break };
                match stream.next().now_or_never().flatten() {
                    Some(StreamItem::Watch(event)) => page.take(*event),
                    Some(StreamItem::Error(error)) => {
                        assert_eq!(error.code, Code::Compacted, "seed {seed}");
                        page.cut();
                    }
                    _ => {}
                }
            }
            match chance.below(12) {
                0 | 1 => page.cut(),
                2 => {
                    let revision = it.revision().saturating_sub(chance.below(10));
                    // Fails if a later revision is already compacted.
                    drop(it.store().compact(revision.max(1)).await);
                }
                _ => {}
            }
            if page.stream.is_none() {
                page.open(&it).await;
            }
        }
        page.cut();
        page.open(&it).await;
        let objects = it.objects().list(&ObjectQuery::default()).await.unwrap().items;
        let replicas = it.replicas().list(&ReplicaQuery::default()).await.unwrap().items;
        let (_, rollouts) = it.releases().rollouts().await.unwrap();
        let nodes = it.nodes().list().await.unwrap().items;
        let mut stream = page.stream.take().unwrap();
        // An idle stream has delivered everything. Pause time only now, because the store has its
        // own timeouts.
        tokio::time::pause();
        loop {
            match stream.next().await.unwrap() {
                StreamItem::Watch(event) => page.take(*event),
                StreamItem::Progress(revision) => {
                    assert_eq!(revision, it.revision());
                    break;
                }
                other => panic!("seed {seed}: {other:?}"),
            }
        }
        tokio::time::resume();
        let objects = objects.into_iter().map(|object| (object.key.clone(), object)).collect();
        assert_eq!(page.objects, objects, "seed {seed}");
        let name =
            |key: &ReplicaKey| ObjectKey::new(Kind::Containers, &key.group, key.generated_name());
        let replicas = replicas.into_iter().map(|status| (name(&status.key), status)).collect();
        assert_eq!(page.replicas, replicas, "seed {seed}");
        let rollouts: BTreeMap<ObjectKey, Rollout> = rollouts
            .into_iter()
            .map(|(ServiceKey { group, name }, (it, _))| {
                (ObjectKey::new(Kind::Containers, group, name), it)
            })
            .collect();
        assert_eq!(page.rollouts, rollouts, "seed {seed}");
        let nodes = nodes.into_iter().map(|node| (node.status.id, node)).collect();
        assert_eq!(page.nodes, nodes, "seed {seed}");
        resumed += page.resumed;
        anew += page.anew;
    }
    assert!(resumed > 20 && anew > 5, "resumed {resumed}, anew {anew}");
}

#[tokio::test]
async fn a_node_event_is_sent_on_cordon_and_on_placement() {
    let it = control().await;
    it.nodes().put_node(&node_status(1)).await.unwrap();
    let what = Some("nodes".to_owned());
    let mut watch = it.events().watch(&WatchQuery { what, ..WatchQuery::default() }).await.unwrap();
    let mut next = async || match watch.next().await {
        Some(StreamItem::Watch(event)) => *event,
        other => panic!("{other:?}"),
    };
    let first = next().await;
    let node = first.node.unwrap();
    assert_eq!((first.id, node.leader, node.replicas), (Some(1), true, 0));
    assert_eq!(next().await.kind, WatchKind::Synced);
    let patch = NodePatch { availability: Some(Availability::Pause), ..NodePatch::default() };
    it.admin().patch_node("1", &patch, &kim()).await.unwrap();
    assert_eq!(next().await.node.unwrap().availability, Availability::Pause);
    it.replicas()
        .report(Report { put: vec![status("web", 1)], ..Report::default() })
        .await
        .unwrap();
    assert_eq!(next().await.node.unwrap().replicas, 1);
}

#[tokio::test]
async fn name_watches_omit_definitions_and_old_queries_omit_new_fields() {
    let it = control().await;
    it.objects().apply(&crate::support::secret("hunter2"), "s.yaml", false, &kim()).await.unwrap();
    let first = async |names, what: Option<&str>| {
        let what = what.map(str::to_owned);
        let query = WatchQuery { names, what, ..WatchQuery::default() };
        let item = it.events().watch(&query).await.unwrap().next().await.unwrap();
        serde_json::to_value(&item).unwrap()["watch"].clone()
    };
    let name = first(true, None).await;
    assert!(name["object"]["definition"].is_null(), "{name}");
    for old in [None, Some("all"), Some("objects")] {
        let told = first(false, old).await;
        assert_eq!(told["object"]["definition"]["kind"], "secret");
        let fields: Vec<&String> = told.as_object().unwrap().keys().collect();
        assert_eq!(fields, ["kind", "revision", "key", "object"], "{old:?}");
    }
    assert_eq!(first(false, Some("objects,replicas")).await["what"], "objects");
}
