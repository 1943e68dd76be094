//! What users do to the set and its nodes.

use std::collections::BTreeSet;

use serde_json::json;
use smr_keyspace::{
    CLUSTER_SETTINGS, COPIES, LOCATIONS, MEMBERS, NODE_SETTINGS, NODES, OBJECTS, RESTARTS,
};
use smr_model::{Definition, ReplicaKey, SourceName};
use smr_operations::{Plan, StopTime};
use smr_state::Op;

use super::{GROUP, Model};
use crate::{
    Bug,
    plain_keyspace::{Reader, rows},
};

pub(super) struct Users {
    node_count: u64,
    has_data: bool,
    declares_members: bool,
    generation: u64,
    /// The generations that never become ready.
    broken: BTreeSet<u64>,
}

/// Records that a member's data is on this node.
pub(super) fn locate(model: &mut Model, member: &ReplicaKey, node: u64) {
    let (source, since) = (member.generated_name(), model.keyspace.now());
    let volume = json!({"type": "image", "source": source, "mountPoint": "/data", "node": node, "since": since});
    model.keyspace.put(&LOCATIONS.key(member), &json!({"volumes": [volume]}));
}

impl Users {
    pub(super) fn new(model: &mut Model, bug: Option<Bug>) -> Self {
        let mut users = Self {
            node_count: model.random.between(2, 5),
            has_data: model.random.chance(500),
            declares_members: bug != Some(Bug::IgnoreMembers),
            generation: 0,
            broken: BTreeSet::new(),
        };

        let now = model.keyspace.now();
        for id in users.nodes() {
            let name = format!("n{id}");
            let member = json!({"id": id, "name": name, "peer": "a:1", "epoch": 1, "joined": now});
            let status = json!({
                "id": id, "name": name, "addresses": [], "version": "1", "engine": "", "engineReady": true, "startedAt": now,
            });
            model.keyspace.put(&MEMBERS.key(id), &member);
            model.keyspace.put(&NODES.key(id), &status);
        }
        let settings = smr_wire::ClusterSettings {
            rebalance: smr_wire::Rebalance::Continuous,
            ..Default::default()
        };
        model.keyspace.commit(smr_state::Txn::new().then(CLUSTER_SETTINGS.put(&settings)));

        for (member, node) in model.members.clone().iter().zip(users.nodes().cycle()) {
            if users.has_data {
                locate(model, member, node);
            }
        }
        users.apply(model, false);
        users
    }

    pub(super) fn nodes(&self) -> std::ops::RangeInclusive<u64> {
        1..=self.node_count
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    pub(super) fn is_broken(&self, generation: u64) -> bool {
        self.broken.contains(&generation)
    }

    pub(super) fn definition(&self, model: &Model, name: &str, generation: u64) -> Definition {
        let replicas = model.members.iter().filter(|it| it.name == name).count();
        let members = if self.declares_members {
            "members: {set: etcd}"
        } else {
            "placement: {strategy: spread}"
        };
        let text = format!(
            "kind: containers\nmeta: {{group: {GROUP}, name: {name}}}\n\
             spec: {{image: i, tag: '{generation}', replicas: {replicas}, readiness: [{{tcp: '1'}}], {members}}}"
        );
        smr_model::parse(&text, &SourceName::new("model")).documents.remove(0).definition
    }

    /// Changes every service. The number of writes of its row is its generation.
    pub(super) fn apply(&mut self, model: &mut Model, is_broken: bool) {
        self.generation += 1;
        self.broken.extend(is_broken.then_some(self.generation));

        let services: BTreeSet<_> = model.members.iter().map(ReplicaKey::object).collect();
        for service in services {
            let definition = self.definition(model, &service.name, self.generation);
            model.keyspace.put(&OBJECTS.key(service), &json!(definition));
        }
    }

    pub(super) fn repair(&mut self, model: &mut Model) {
        for node in self.nodes() {
            model.keyspace.put(&NODE_SETTINGS.key(node), &json!({}));
        }
        self.apply(model, false);
    }

    pub(super) fn act(&mut self, model: &mut Model) {
        let node = model.random.between(1, self.node_count);
        let member = model.members[model.random.below(3) as usize].clone();

        match model.random.below(200) {
            0 | 1 => {
                let is_broken = model.random.chance(200);
                self.apply(model, is_broken);
            }
            2..=4 => {
                let settings =
                    json!({"availability": "drain", "stopsAll": model.random.chance(700)});
                model.keyspace.put(&NODE_SETTINGS.key(node), &settings);
            }
            5..=24 => model.keyspace.put(&NODE_SETTINGS.key(node), &json!({})),
            25..=28 => {
                let token = RESTARTS.key(&member).put_raw(model.keyspace.second.to_string());
                request(model, &member, StopTime::Now, token);
            }
            29..=32
                if self.has_data
                    && rows(&model.keyspace.view, &COPIES.under(&member).query()).is_empty() =>
            {
                let replicas = [json!({"key": member, "uid": "u", "generation": self.generation})];
                let set =
                    json!({"members": replicas, "volumes": [], "readPaths": [], "usernsMode": ""});
                let copy = json!({"state": "incoming", "since": model.keyspace.now(), "set": set});
                let row = COPIES.key((&member, node));
                request(
                    model,
                    &member,
                    StopTime::AfterCopy,
                    Op::put(row.as_str(), copy.to_string()),
                );
            }
            _ => {}
        }
    }
}

/// Proposes a write that stops a member, if it is that member's turn.
fn request(model: &mut Model, member: &ReplicaKey, time: StopTime, write: Op) {
    let reader = Reader(&model.keyspace.view, 1);
    let mut plan = Plan::new(&reader, model.keyspace.now());
    if plan.require_turn(member, time).is_ok() {
        let txn = plan.into_changes().txn.then(write);
        model.propose(txn);
    }
}
