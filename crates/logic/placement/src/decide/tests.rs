//! The controller's writes, on an in-memory keyspace.

use std::{collections::BTreeMap, time::Duration};

use serde::Serialize;
use smr_keyspace::{
    HEALTH, LOCATIONS, MEMBERS, NODE_SETTINGS, NODES, OBJECTS, REMOVED, STATUSES, VOLUMES,
};
use smr_model::{
    Definition, DownCause, EngineState, Health, ListedVolume, LocatedVolume, Member, NodeHealth,
    NodeSettings, NodeStatus, NodeVolumes, ReasonCode, ReplicaState, ReplicaStatus, ReplicaVolumes,
    SourceName, VolumeOrigin, parse,
};
use smr_state::{KeyRange, KeyValue, Op};

mod failover;
mod readers;
mod removals;
mod shutdown;

use super::*;
use crate::{AppliedObject, GenerationCause, GenerationImages};

/// A keyspace with nodes, and the controller that follows it.
struct Cluster {
    controller: Controller,
    /// Definitions, by object and generation.
    history: BTreeMap<(String, u64), AppliedObject>,
    events: Vec<Event>,
    revision: u64,
    now: Timestamp,
}

impl Cluster {
    fn new(nodes: u64) -> Self {
        let decode = |kv: &KeyValue| {
            let (generation, definition) = serde_json::from_slice(&kv.value).ok()?;
            Some(applied(generation, definition, kv.mod_revision))
        };
        let controller = Controller::new("n1", Duration::from_secs(60), Box::new(decode));
        let now = Timestamp::from_second(1_000_000).unwrap();
        let mut cluster =
            Self { controller, history: BTreeMap::new(), events: Vec::new(), revision: 0, now };
        cluster.controller.load(0, [].into_iter(), now);
        for id in 1..=nodes {
            let member: Member = serde_json::from_value(serde_json::json!({
                "id": id, "name": format!("n{id}"), "peer": "", "epoch": 1, "joined": now,
            }))
            .unwrap();
            let arch = if id == 1 { "aarch64" } else { "x86_64" };
            let status: NodeStatus = serde_json::from_value(serde_json::json!({
                "id": id, "name": format!("n{id}"), "addresses": [], "version": "1", "engine": "",
                "engineReady": true, "os": "", "arch": arch, "kernel": "", "labels": {},
                "cpus": 4, "memory": 8_u64 << 30, "listsVolumes": true, "startedAt": now,
            }))
            .unwrap();
            cluster.put(MEMBERS.path(id), &member);
            cluster.put(NODES.path(id), &status);
        }
        cluster
    }

    fn put(&mut self, key: String, value: &impl Serialize) {
        self.revision += 1;
        let value = serde_json::to_vec(value).unwrap();
        let kv = KeyValue { key, value, mod_revision: self.revision, ..KeyValue::default() };
        self.controller.apply(&kv.key, Some(&kv), self.now);
    }

    /// Applies `shop/NAME` with this spec.
    fn define(&mut self, name: &str, generation: u64, spec: &str) {
        let text = format!(
            "kind: containers\nmeta: {{group: shop, name: {name}}}\nspec:\n  image: x\n  tag: '1'\n{spec}"
        );
        let parsed = parse(&text, &SourceName::new("test.yaml"));
        assert_eq!(parsed.errors().count(), 0, "{:?}", parsed.issues);
        let definition = parsed.documents.into_iter().next().unwrap().definition;
        let former = applied(generation, definition.clone(), 0);
        self.history.insert((name.to_owned(), generation), former);
        let key = ObjectKey::new(Kind::Containers, "shop", name);
        self.put(OBJECTS.path(&key), &(generation, definition));
    }

    /// Reports a replica's state from a node.
    fn report(&mut self, index: u32, node: u64, generation: u64, state: ReplicaState) {
        let key = web(index);
        let mut status = ReplicaStatus::new(key.clone(), format!("n{node}"), node, self.now);
        (status.generation, status.state) = (generation, state);
        status.ready = state == ReplicaState::Running;
        status.engine_state = Some(EngineState::Running);
        self.put(STATUSES.path((&key, node)), &status);
    }

    /// Reports these volumes from every node, answering any search.
    fn list(&mut self, nodes: u64, volumes: &[&str]) {
        let listed = |name: &&str| ((*name).to_owned(), ListedVolume::default());
        for node in 1..=nodes {
            let volumes = volumes.iter().map(listed).collect();
            let list =
                NodeVolumes { revision: self.revision + 1, volumes, ..NodeVolumes::default() };
            self.put(VOLUMES.path(node), &list);
        }
    }

    /// Runs the controller until it has nothing more to write.
    fn settle(&mut self) {
        for _ in 0..20 {
            for (key, generation) in self.controller.missing_generations() {
                let former = self.history.get(&(key.name.clone(), generation)).cloned();
                self.controller.set_previous_generation(&key, generation, former);
            }
            let packs = self.controller.decide(self.now).into_txn_groups().into_iter().flatten();
            let mut ops = Vec::new();
            for pack in packs {
                ops.extend(pack.txn.then);
                self.events.extend(pack.events);
            }
            if ops.is_empty() {
                return;
            }
            for op in ops {
                self.revision += 1;
                match op {
                    Op::Put(put) => {
                        let (key, value) = (put.key, put.value);
                        let mod_revision = self.revision;
                        let kv = KeyValue { key, value, mod_revision, ..KeyValue::default() };
                        self.controller.apply(&kv.key, Some(&kv), self.now);
                    }
                    Op::DeleteRange { range: KeyRange::Key(key), .. } => {
                        self.controller.apply(&key, None, self.now);
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
        panic!("the controller does not come to an end");
    }

    /// Returns the node and generation of a replica of `shop/web`.
    fn place(&self, index: u32) -> (Option<u64>, u64) {
        let assignment = self.assignment(&web(index));
        (assignment.node, assignment.generation)
    }

    fn assignment(&self, key: &ReplicaKey) -> &Assignment {
        let object = &self.controller.objects[&key.service()];
        &object.assignments[&key.index].0
    }

    /// Sets a node's availability.
    fn set(&mut self, node: u64, availability: Availability) {
        let settings = NodeSettings { availability, ..NodeSettings::default() };
        self.put(NODE_SETTINGS.path(node), &settings);
    }
}

fn web(index: u32) -> ReplicaKey {
    ReplicaKey::new("shop", "web", index)
}

fn applied(generation: u64, definition: Definition, revision: u64) -> AppliedObject {
    let uid = "web".to_owned();
    // The generations 11 and 12 share an image, whose platform only 12 knows; 13 has another one.
    let (digest, platforms) = match generation {
        12 => ("a", vec!["linux/amd64".to_owned()]),
        13 => ("b", vec!["linux/arm64".to_owned()]),
        _ => ("a", Vec::new()),
    };
    let references = vec![("x:1".to_owned(), Some(digest.to_owned()))];
    let images = GenerationImages { references, platforms };
    let inputs_generation = u64::from(generation == 13 || generation == 21);
    AppliedObject {
        definition,
        uid,
        generation,
        revision,
        home: 1,
        inputs_generation,
        images,
        is_rollback: false,
        // Generation 21 restarts all replicas, and 22 is a rollback.
        cause: match generation {
            21 => GenerationCause::Restart,
            22 => GenerationCause::Rollback,
            _ => GenerationCause::Change,
        },
    }
}

/// Returns the record of a named volume that a replica has written to.
fn record(volume: &str, node: u64) -> ReplicaVolumes {
    let volume = LocatedVolume {
        is_discarded: false,
        facts: smr_model::VolumeFacts::default(),
        kind: VolumeOrigin::Volume,
        source: volume.to_owned(),
        mount_point: "/c".to_owned(),
        name: String::new(),
        node,
        since: Timestamp::UNIX_EPOCH,
    };
    ReplicaVolumes { volumes: vec![volume] }
}

const SPREAD: &str = "  replicas: 2\n  placement: {strategy: spread}\n";
const SHARED: &str = "  volumes: [{type: volume, name: common, mountPoint: /c, shared: true}]\n";

#[test]
fn a_new_volume_that_running_replicas_share_is_created_on_one_node() {
    let mut cluster = Cluster::new(3);
    cluster.define("web", 1, SPREAD);
    cluster.settle();
    assert_eq!([cluster.place(1), cluster.place(2)], [(Some(1), 1), (Some(2), 1)]);
    cluster.report(1, 1, 1, ReplicaState::Running);
    cluster.report(2, 2, 1, ReplicaState::Dead);
    cluster.define("web", 2, &format!("{SPREAD}{SHARED}"));
    cluster.settle();
    assert_eq!([cluster.place(1).1, cluster.place(2).1], [1, 1], "the volume is searched first");
    cluster.list(3, &[]);
    cluster.settle();
    assert_eq!([cluster.place(1), cluster.place(2)], [(Some(1), 1), (Some(2), 2)]);
    // The second replica still has its previous container, without the volume, and has not recorded
    // the new one.
    cluster.report(2, 2, 2, ReplicaState::Prepare);
    cluster.report(1, 1, 1, ReplicaState::Dead);
    cluster.settle();
    cluster.list(3, &[]);
    cluster.settle();
    assert_eq!(cluster.place(1), (Some(1), 1), "the new release has no container yet");
    cluster.report(2, 2, 2, ReplicaState::ReadinessCheck);
    cluster.settle();
    cluster.list(3, &[]);
    cluster.settle();
    assert_eq!(cluster.place(1), (Some(2), 2), "it follows the one that creates the volume");
}

#[test]
fn a_new_replica_finds_the_volume_of_the_previous_definition_that_it_gets() {
    let mut cluster = Cluster::new(3);
    cluster.define("web", 1, &format!("{SPREAD}{SHARED}"));
    cluster.settle();
    cluster.list(3, &[]);
    cluster.settle();
    let node = cluster.place(1).0.unwrap();
    for index in 1..=2 {
        assert_eq!(cluster.place(index), (Some(node), 1));
        cluster.put(LOCATIONS.path(web(index)), &record("common", node));
        cluster.report(index, node, 1, ReplicaState::Running);
    }
    // Drop the volume with a canary of one in four; the two new replicas get the previous
    // definition for now.
    cluster.define(
        "web",
        2,
        "  replicas: 4\n  placement: {strategy: spread}\n  update: {canary: 1}\n",
    );
    cluster.settle();
    for index in 3..=4 {
        assert_eq!(cluster.place(index), (Some(node), 1));
    }
}

#[test]
fn a_replica_waiting_for_a_volume_finds_it_on_the_creating_node() {
    let mut cluster = Cluster::new(2);
    let volume = "  placement: {strategy: spread}\n  volumes: [{type: volume, name: common, mountPoint: /c}]\n";
    cluster.define("web", 1, volume);
    cluster.settle();
    cluster.list(2, &[]);
    cluster.settle();
    assert_eq!(cluster.place(1), (Some(1), 1));
    // The paused node accepts no new replicas, so the other one waits.
    cluster.set(1, Availability::Pause);
    cluster.define("a", 1, volume);
    cluster.settle();
    cluster.list(2, &[]);
    cluster.settle();
    let other = ReplicaKey::new("shop", "a", 1);
    assert_eq!(cluster.assignment(&other).node, None);
    // The volume now exists, and the node is active again.
    cluster.put(LOCATIONS.path(web(1)), &record("common", 1));
    cluster.set(1, Availability::Active);
    cluster.settle();
    assert_eq!(cluster.assignment(&other).node, Some(1));
}

#[test]
fn a_replica_that_never_started_does_not_leave_the_volume_that_it_shares() {
    let mut cluster = Cluster::new(2);
    let on = |node: &str| {
        format!("  replicas: 2\n  placement: {{constraints: [node.name=={node}]}}\n{SHARED}")
    };
    cluster.define("web", 1, &on("n1"));
    cluster.settle();
    cluster.list(2, &[]);
    cluster.settle();
    assert_eq!([cluster.place(1), cluster.place(2)], [(Some(1), 1), (Some(1), 1)]);
    // Only the first replica has used the volume when both are told to move.
    cluster.put(LOCATIONS.path(web(1)), &record("common", 1));
    cluster.report(1, 1, 1, ReplicaState::Running);
    cluster.define("web", 2, &on("n2"));
    cluster.settle();
    assert_eq!([cluster.place(1).0, cluster.place(2).0], [Some(1), Some(1)]);
}

#[test]
fn a_replica_that_never_started_waits_for_the_node_with_the_volume_that_it_shares() {
    let mut cluster = Cluster::new(2);
    cluster.define("web", 1, &format!("{SPREAD}{SHARED}"));
    cluster.settle();
    cluster.list(2, &[]);
    cluster.settle();
    assert_eq!([cluster.place(1), cluster.place(2)], [(Some(1), 1), (Some(1), 1)]);
    cluster.put(LOCATIONS.path(web(1)), &record("common", 1));
    cluster.settle();
    let since = cluster.now;
    let cause = Some(DownCause::Silence);
    let health = NodeHealth { state: Health::Down, since, cause, message: String::new() };
    cluster.put(HEALTH.path(1), &health);
    cluster.settle();
    assert_eq!([cluster.place(1), cluster.place(2)], [(Some(1), 1), (Some(1), 1)]);
}

#[test]
fn a_replica_waits_for_a_volume_of_its_image_as_for_a_named_one() {
    for (kind, is_removed) in
        [(VolumeOrigin::Image, false), (VolumeOrigin::Image, true), (VolumeOrigin::Volume, false)]
    {
        let mut cluster = Cluster::new(2);
        cluster.define("web", 1, "  placement: {strategy: binpack}\n  volumes: [{type: volume, name: common, mountPoint: /d}]\n");
        cluster.settle();
        cluster.list(2, &[]);
        cluster.settle();
        assert_eq!(cluster.place(1).0, Some(1));
        let mut known = record("common", 1);
        known.volumes[0].kind = kind;
        cluster.define("web", 2, match kind {
            VolumeOrigin::Image => "  placement: {strategy: binpack}\n",
            _ => "  placement: {strategy: binpack}\n  volumes: [{type: volume, name: common, mountPoint: /d}]\n",
        });
        cluster.put(LOCATIONS.path(web(1)), &known);
        cluster.settle();
        let since = cluster.now;
        let cause = Some(DownCause::Silence);
        let health = NodeHealth { state: Health::Down, since, cause, message: String::new() };
        cluster.put(HEALTH.path(1), &health);
        if is_removed {
            cluster.put(REMOVED.path(1), &serde_json::Value::Null);
        }
        cluster.settle();
        assert_ne!(cluster.place(1).0, Some(2), "{kind:?} {is_removed}");
    }
}

#[test]
fn a_replica_that_lost_the_claim_follows_the_volume_although_it_has_a_container() {
    let mut cluster = Cluster::new(2);
    cluster.define("web", 1, &format!("{SPREAD}{SHARED}"));
    cluster.settle();
    cluster.list(2, &[]);
    cluster.settle();
    assert_eq!(cluster.place(1).0, Some(1));
    assert_eq!(cluster.assignment(&web(1)).unused_volumes, ["common"]);
    cluster.report(1, 1, 1, ReplicaState::Pending);
    cluster.put(LOCATIONS.path(ReplicaKey::new("shop", "other", 1)), &record("common", 2));
    cluster.settle();
    assert_eq!([cluster.place(1).0, cluster.place(2).0], [Some(2), Some(2)]);
    cluster.put(LOCATIONS.path(web(1)), &record("common", 2));
    cluster.settle();
    assert!(cluster.assignment(&web(1)).unused_volumes.is_empty());
}

#[test]
fn a_learned_platform_moves_a_replica_only_once_its_node_refuses_the_image() {
    let mut cluster = Cluster::new(2);
    cluster.define("web", 11, "  replicas: 1\n");
    cluster.settle();
    cluster.report(1, 1, 11, ReplicaState::Running);
    cluster.define("web", 12, "  replicas: 2\n");
    cluster.settle();
    assert_eq!([cluster.place(1), cluster.place(2)], [(Some(1), 12), (Some(2), 12)]);
    let mut status = ReplicaStatus::new(web(1), "n1", 1, cluster.now);
    (status.generation, status.state) = (12, ReplicaState::DaemonFailure);
    status.reason = Some(Reason::new(ReasonCode::WrongPlatform, ""));
    cluster.put(STATUSES.path((web(1), 1)), &status);
    cluster.settle();
    assert_eq!(cluster.place(1), (Some(2), 12));
}

#[test]
fn each_replica_of_a_rollout_is_placed_by_the_image_that_it_gets() {
    let mut cluster = Cluster::new(3);
    cluster.define("web", 12, SPREAD);
    cluster.settle();
    assert_eq!([cluster.place(1), cluster.place(2)], [(Some(2), 12), (Some(3), 12)]);
    cluster.report(1, 2, 12, ReplicaState::Running);
    cluster.report(2, 3, 12, ReplicaState::Running);
    cluster.define("web", 13, SPREAD);
    cluster.settle();
    assert_eq!([cluster.place(1), cluster.place(2)], [(Some(1), 13), (Some(3), 12)]);
    cluster.set(3, Availability::Drain);
    cluster.settle();
    assert_eq!(cluster.place(2), (Some(3), 12), "it waits for the one that is being updated");
    cluster.now += Duration::from_secs(60);
    cluster.settle();
    assert_eq!(cluster.place(2), (Some(2), 12));
}

#[test]
fn an_image_for_another_platform_removes_no_global_replica() {
    let global = "  placement: {strategy: global}\n";
    let mut cluster = Cluster::new(2);
    cluster.define("web", 12, global);
    cluster.settle();
    cluster.report(2, 2, 12, ReplicaState::Running);
    cluster.define("web", 13, global);
    cluster.settle();
    assert_eq!(cluster.place(2), (Some(2), 13));
}
