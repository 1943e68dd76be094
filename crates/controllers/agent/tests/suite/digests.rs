//! Container digests must match those of earlier versions, or an upgrade would recreate every
//! container.

use std::{collections::BTreeMap, time::Duration};

use serde_json::Value;
use smr_engine::Program;
use smr_model::canonical_json;

use crate::support::Node;

const DEFINITIONS: &str = include_str!("digests/definitions.yaml");
/// Two lines per container: its name and digest, then the canonical form that was hashed.
const PINNED: &str = include_str!("digests/digests.txt");

/// Returns the digest and canonical form by container.
fn pinned() -> BTreeMap<&'static str, (&'static str, &'static str)> {
    let lines: Vec<&str> = PINNED.lines().filter(|line| !line.starts_with('#')).collect();
    let container = |pair: &[&'static str; 2]| {
        let (name, digest) = pair[0].split_once(' ').unwrap();
        (name, (digest, pair[1]))
    };
    lines.as_chunks().0.iter().map(container).collect()
}

/// Lists the fields that differ, with both values.
fn differences(old: &str, new: &str) -> String {
    let read = |text: &str| serde_json::from_str::<BTreeMap<String, Value>>(text).unwrap();
    let (old, new) = (read(old), read(new));
    let names = old.keys().chain(new.keys().filter(|name| !old.contains_key(*name)));
    let differing = names.filter(|name| old.get(*name) != new.get(*name));
    let absent = Value::String("(left out)".to_owned());
    let value =
        |fields: &BTreeMap<String, Value>, name| fields.get(name).unwrap_or(&absent).to_string();
    let line = |name| format!("  {name}: was {}, is {}", value(&old, name), value(&new, name));
    differing.map(line).collect::<Vec<_>>().join("\n")
}

#[tokio::test]
async fn containers_of_earlier_versions_are_recognized_by_their_digests() {
    let mut node = Node::without_agent().await;
    let sha = "0123456789abcdef".repeat(4);
    node.engine.add_image("web:latest");
    node.engine.add_image("registry.example.com/web:8.0");
    node.engine.add_image(&format!("registry.example.com:5000/team/web@sha256:{sha}"));
    node.engine.set_program("pin-prepared-1-init", Program::exits_after(Duration::ZERO, 0));
    node.start_agent().await;
    node.apply(DEFINITIONS).await;
    let pinned = pinned();
    let made = |engine: &smr_engine::MemoryEngine| {
        pinned.keys().all(|name| engine.container(name).is_some())
    };
    node.until_engine("every container that has a pinned digest", made).await;

    let mut problems = String::new();
    for name in node.engine.names() {
        let digest = node.engine.container(&name).unwrap().ownership.unwrap().spec_hash;
        let form = canonical_json(&node.engine.spec(&name).unwrap());
        match pinned.get(name.as_str()) {
            Some((known, _)) if *known == digest => {}
            Some((known, was)) => {
                let fields = differences(was, &form);
                problems += &format!("\n{name}: {known} is now {digest}\n{fields}");
            }
            None => problems += &format!("\nadd to digests.txt:\n{name} {digest}\n{form}"),
        }
    }
    assert!(
        problems.is_empty(),
        "an upgrade would replace containers; a new field of `EngineSpec` is left out while it has its \
         default:{problems}"
    );
}
