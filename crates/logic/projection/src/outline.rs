//! The reduced forms of rows. Each lists what it keeps, so a new field stays hidden.

use std::sync::Arc;

use serde_json::Value;
use smr_keyspace::{AUTHORITIES, EVENTS, OBJECTS, STATUSES, encode};
use smr_model::{Kind, annotations::DOCKER_ID, mask_variables, redact};
use smr_state::KeyValue;

use crate::row::{Reduced, Row};

const RECORD_FIELDS: &[&str] =
    &["uid", "generation", "created", "updated", "home", "begun", "definition"];
/// What names, addresses, published ports, routes and dependencies need of a `containers` object,
/// and what identifies a volume on an engine.
const SPEC_FIELDS: &[&str] = &[
    "aliases",
    "driver",
    "endpoint",
    "engineName",
    "hostname",
    "keepContainer",
    "members",
    "network_mode",
    "networks",
    "placement",
    "ports",
    "readiness",
    "replicas",
    "restart",
    "routes",
    "spread",
];
const STATUS_FIELDS: &[&str] = &[
    "addresses",
    "awaitsPeers",
    "container",
    "containerId",
    "dependencies",
    "dockerName",
    "engineState",
    "exposure",
    "generation",
    "key",
    "node",
    "nodeId",
    "openRoutes",
    "ports",
    "ready",
    "role",
    "routePorts",
    "serving",
    "servingV6",
    "since",
    "state",
];

/// Returns a row as workers get it that it does not belong to.
pub(crate) fn for_others(kv: &KeyValue) -> Arc<Row> {
    let kind = OBJECTS.key_of(kv).map(|key| key.kind);
    if let Some(kind @ (Kind::Containers | Kind::Volume)) = kind {
        reduce(kv, Reduced::Outline, |record| {
            mask(record, kind);
            keep(record, "", RECORD_FIELDS);
            keep(record, "/definition", &["prefix", "kind", "meta", "spec"]);
            keep(record, "/definition/meta", &["group", "name", "annotations"]);
            keep(record, "/definition/meta/annotations", &[DOCKER_ID]);
            keep(record, "/definition/spec", SPEC_FIELDS);
            keep(record, "/definition/spec/placement", &["strategy"]);
            keep(record, "/definition/spec/members/primary", &[]);
            record["outline"] = true.into();
        })
    } else if STATUSES.contains(&kv.key) {
        reduce(kv, Reduced::Outline, |status| {
            keep(status, "", STATUS_FIELDS);
            keep(status, "/container", &["health"]);
        })
    } else if kv.key == AUTHORITIES.as_str() {
        reduce(kv, Reduced::Outline, |set| {
            for pointer in ["/active/key", "/next/key"] {
                set.pointer_mut(pointer).into_iter().for_each(|key| *key = "".into());
            }
        })
    } else {
        Row::whole(kv.clone())
    }
}

/// Returns a row as the worker in its key gets it. Of its events, it needs only the position.
pub(crate) fn for_owner(kv: &KeyValue) -> Arc<Row> {
    if EVENTS.contains(&kv.key) {
        return Row::reduced(kv, Reduced::Outline, b"[]".to_vec());
    }
    Row::whole(kv.clone())
}

/// Returns the record of a `containers` object as a viewer sees it. That is enough to stop a replica
/// and to keep its data, but not to start one.
pub(crate) fn masked(kv: &KeyValue) -> Arc<Row> {
    reduce(kv, Reduced::Masked, |record| {
        mask(record, Kind::Containers);
        record["sealed"] = Value::Null;
        record["outline"] = true.into();
    })
}

/// Older versions stored variables in plain text.
fn mask(record: &mut Value, kind: Kind) {
    if let Some(definition) = record.get_mut("definition") {
        redact(definition, kind);
        mask_variables(definition);
    }
}

/// An unreadable row stays unreadable, so that the worker leaves alone what belongs to it.
fn reduce(kv: &KeyValue, form: Reduced, change: impl FnOnce(&mut Value)) -> Arc<Row> {
    let mut value = serde_json::from_slice(&kv.value).ok().filter(Value::is_object);
    if let Some(value) = &mut value {
        change(value);
    }
    Row::reduced(kv, form, encode(&value))
}

fn keep(value: &mut Value, pointer: &str, fields: &[&str]) {
    if let Some(Value::Object(map)) = value.pointer_mut(pointer) {
        map.retain(|name, _| fields.contains(&name.as_str()));
    }
}
