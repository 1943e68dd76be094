//! A worker that writes anything, and what must hold for the writes that are admitted.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use smr_keyspace::{LOCATIONS, MEMBERS, NODE_SETTINGS, NODES, STATUSES, SUBNETS, TABLES, table_of};
use smr_mesh::Pools;
use smr_projection::{Source as _, Worker, Write, admit};
use smr_state::{Event, EventKind, KeyRange, KeyValue, Op, Txn};

use super::keyspace::{Keyspace, WORKERS, lease, location, random_replica, status, subnet};
use crate::{Bug, Check, Failure, random::Random};

/// Sends a random write as worker `id`. Returns 1 if it has changed something.
pub(super) fn request(
    keyspace: &mut Keyspace,
    id: u64,
    random: &mut Random,
) -> Result<u64, Failure> {
    let rows: Vec<_> =
        (0..random.between(1, 2)).map(|_| random_row(keyspace, id, random)).collect();
    let txn = if keyspace.bug == Some(Bug::TrustWorkers) {
        let op = |(key, value): (String, Option<String>)| match value {
            Some(value) => Op::put(key, value),
            None => Op::delete(key),
        };
        rows.into_iter().map(op).fold(Txn::new(), Txn::then)
    } else {
        let (source, networks, name) = (keyspace.now(), BTreeSet::new(), format!("n{id}"));
        let worker = Worker {
            id,
            name: &name,
            networks: &networks,
            pools: &|| Ok(Pools::new()),
            source: &source,
        };
        admit(Write { compares: Vec::new(), rows }, worker).unwrap_or_default()
    };
    let before = keyspace.now().rows(SUBNETS.range()).unwrap_or_default();
    if keyspace.commit(txn) == 0 {
        return Ok(0);
    }
    let events = keyspace.commits.last().into_iter().flat_map(|it| &it.events);
    match events.into_iter().find(|event| !is_own(event, id, &before)) {
        Some(Event { kv, .. }) => {
            let message =
                format!("worker {id} wrote `{}`: {}", kv.key, String::from_utf8_lossy(&kv.value));
            Err(Failure { check: Check::WorkerWritesOwn, message })
        }
        None => Ok(1),
    }
}

fn random_row(keyspace: &Keyspace, id: u64, random: &mut Random) -> (String, Option<String>) {
    let replica = random_replica(random);
    let mut node = || if random.chance(600) { id } else { random.between(1, *WORKERS.end() + 2) };
    let (one, other, third) = (node(), node(), node());
    let (key, value) = match random.below(7) {
        0 | 1 => (STATUSES.path((&replica, one)), status(&replica, other, third).to_string()),
        2 => (subnet(one), lease(other, third)),
        3 => (LOCATIONS.path(&replica), location(one).to_string()),
        4 => {
            let mut settings =
                json!({"availability": if other == id { "drain" } else { "active" }});
            if third != id {
                settings["labels"] = json!({"zone": "safe"});
            }
            (NODE_SETTINGS.path(one), settings.to_string())
        }
        // Any table, so that a new one is covered.
        5 => (format!("{}{one}", random.pick(TABLES).map_or("", |it| it.prefix)), "{}".to_owned()),
        _ => {
            let all = keyspace.now().rows(KeyRange::All).unwrap_or_default();
            let row = random.pick(&all).cloned().unwrap_or_default();
            (row.key, String::from_utf8_lossy(&row.value).replace("true", "false"))
        }
    };
    (key, random.chance(800).then_some(value))
}

/// Returns whether a change concerns only worker `id`. `leases` are those before the change.
fn is_own(Event { kind, kv, prev }: &Event, id: u64, leases: &[KeyValue]) -> bool {
    let parse = |kv: &KeyValue| serde_json::from_slice::<Value>(&kv.value).unwrap_or_default();
    let (old, new) = (prev.as_ref().map(parse), (*kind == EventKind::Put).then(|| parse(kv)));
    let holder = |lease: &Value| lease["BackendData"]["Node"].as_u64();
    if SUBNETS.contains(&kv.key) {
        let key = |lease: &Value| lease["BackendData"]["PublicKey"].clone();
        let mut others = leases.iter().map(parse).filter(|it| holder(it) != Some(id));
        return old.iter().chain(&new).all(|it| holder(it) == Some(id))
            && !others.any(|other| new.as_ref().is_some_and(|it| key(it) == key(&other)));
    }
    let (old, new) = (old.unwrap_or_default(), new.unwrap_or_default());
    if let Some((_, node)) = STATUSES.parse(&kv.key) {
        let is_leased = |address: &Value| {
            let number = address.as_str().and_then(|it| it.split('.').nth(2)?.parse().ok());
            leases.iter().any(|it| {
                Some(&it.key) == number.map(subnet).as_ref() && holder(&parse(it)) == Some(id)
            })
        };
        let mut addresses =
            ["addresses", "serving"].into_iter().filter_map(|it| new[it].get("cluster"));
        return node == id && (new.is_null() || new["nodeId"] == id) && addresses.all(is_leased);
    }
    if LOCATIONS.contains(&kv.key) {
        let nodes = |it: &Value| {
            it["volumes"].as_array().into_iter().flatten().map(|it| it["node"].clone()).collect()
        };
        let (old, new): (Vec<_>, Vec<_>) = (nodes(&old), nodes(&new));
        return new.iter().all(|it| old.contains(it))
            && old.iter().all(|it| *it == id || new.contains(it));
    }
    let is_in_key =
        table_of(&kv.key).is_some_and(|it| kv.key[it.prefix.len()..] == *id.to_string());
    let is_labelled = NODE_SETTINGS.contains(&kv.key) || NODES.contains(&kv.key);
    is_in_key && !MEMBERS.contains(&kv.key) && (!is_labelled || old["labels"] == new["labels"])
}
