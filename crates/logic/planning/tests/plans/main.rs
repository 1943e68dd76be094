//! Plans changes from a map of rows, and commits them to that map.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod losses;
mod missing_networks;
mod one_offs;

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hasher as _},
};

use jiff::Timestamp;
use secrecy::SecretSlice;
use serde_json::json;
use smr_keyspace::{COPIES, LOCATIONS, MEMBERS, OBJECTS, VOLUME_REMOVALS, VOLUMES};
use smr_model::{Definition, Kind, ObjectKey, ReplicaKey, Role, SourceName, Spec};
use smr_planning::{
    Actor, Answers, ApplyPlan, ApplyRequest, Attempt, CertificateFacts, Cipher, Error, Planner,
    RollbackScope, Rows, TxnPart,
};
use smr_state::{Command, Machine, MemoryView, RangeOutcome, RangeQuery, Response, Revision, Txn};
use smr_wire::ApplyAction;

const NETWORK: &str = "kind: network\nmeta: {group: shop, name: front}\nspec: {driver: bridge}\n";

#[derive(Default)]
struct Map(MemoryView);

impl Rows for Map {
    fn range(&self, query: RangeQuery) -> Result<RangeOutcome, Error> {
        Ok(smr_state::range(&self.0, &query).unwrap())
    }

    fn revision(&self) -> Revision {
        smr_state::meta(&self.0).unwrap().revision
    }
}

/// Writes text backwards, which is enough to show what has gone through it.
struct Backwards;

impl Cipher for Backwards {
    fn encrypt(&self, _: &str, plain: &[u8]) -> Result<String, Error> {
        Ok(str::from_utf8(plain).unwrap().chars().rev().collect())
    }

    fn decrypt(&self, _: &str, encrypted: &str) -> Result<SecretSlice<u8>, Error> {
        Ok(encrypted.chars().rev().collect::<String>().into_bytes().into())
    }

    fn fingerprint(&self, _: &str, bytes: &[u8]) -> String {
        let mut hasher = DefaultHasher::new();
        hasher.write(bytes);
        format!("{:016x}", hasher.finish()).repeat(2)
    }

    fn read_certificate(&self, _: &[u8], _: &[u8]) -> Result<CertificateFacts, String> {
        Err("no test has a certificate".to_owned())
    }
}

impl Map {
    fn planner(&self) -> Planner<'_> {
        let now = Timestamp::UNIX_EPOCH;
        Planner { rows: self, cipher: &Backwards, node_id: 1, node_name: "n1", now }
    }

    fn plan(&self, text: &str) -> ApplyPlan {
        self.plan_request(&ApplyRequest::new(definitions(text))).unwrap()
    }

    fn plan_request(&self, request: &ApplyRequest) -> Result<ApplyPlan, Error> {
        let attempt = Attempt {
            request,
            answers: &Answers::default(),
            missing_image: None,
            actor: &user(),
            stored: &BTreeMap::new(),
        };
        self.planner().plan_apply(attempt)
    }

    /// Returns whether the compares of the parts held.
    fn commit(&mut self, parts: Vec<TxnPart>) -> bool {
        let mut machine = Machine::new(&self.0).unwrap();
        let outcome = machine.apply(&Command::Txn(transaction(parts))).unwrap().unwrap();

        for (key, value) in machine.finish().changes {
            match value {
                Some(value) => self.0.insert(key, value),
                None => self.0.remove(&key),
            };
        }
        matches!(outcome, Response::Txn(outcome) if outcome.succeeded)
    }

    fn apply(&mut self, text: &str) {
        let parts = self.plan(text).parts;
        assert!(self.commit(parts));
    }

    /// Returns the generation and the image of each service.
    fn services(&self) -> Vec<(u64, String)> {
        let objects = self.objects(&Backwards).unwrap().objects;
        let services = objects.iter().filter_map(|it| match &it.definition.spec {
            Spec::Containers(spec, _) => Some((it.generation, spec.image.clone())),
            _ => None,
        });
        services.collect()
    }
}

fn definitions(text: &str) -> Vec<Definition> {
    let parsed = smr_model::parse(text, &SourceName::new("test.yaml"));
    assert!(!parsed.has_errors(), "{:?}", parsed.issues);
    parsed.documents.into_iter().map(|it| it.definition).collect()
}

fn transaction(parts: Vec<TxnPart>) -> Txn {
    let mut txn = Txn::new();
    for part in parts {
        txn.compares.extend(part.compares);
        txn.then.extend(part.ops);
    }
    txn
}

fn user() -> Actor {
    Actor { name: "user".to_owned(), role: Role::Admin }
}

fn web(image: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: web}}\nspec:\n  image: {image}\n  \
         envs: [PASSWORD=hunter2]\n  networks: [{{group: shop, name: front}}]\n"
    )
}

fn web_key() -> ObjectKey {
    ObjectKey::new(Kind::Containers, "shop", "web")
}

fn shop() -> Map {
    let mut map = Map::default();
    map.apply(&format!("{NETWORK}---\n{}", web("one")));
    map
}

#[test]
fn an_apply_writes_only_what_has_changed_and_encrypts_variables() {
    let map = shop();
    assert_eq!(map.services(), [(1, "one".to_owned())]);
    let row = map.get(&OBJECTS.key(web_key())).unwrap().unwrap().value;
    let row = String::from_utf8(row).unwrap();
    assert!(row.contains("2retnuh") && !row.contains("hunter2"), "{row}");

    let same = map.plan(&web("one"));
    assert_eq!((same.parts.len(), same.results[0].1.action), (0, ApplyAction::Unchanged));

    let changed = map.plan(&web("two"));
    assert_eq!(changed.results[0].1.action, ApplyAction::Updated);
    assert_eq!(transaction(changed.parts), transaction(map.plan(&web("two")).parts));
}

#[test]
fn a_plan_fails_once_another_one_has_changed_its_object() {
    let mut map = shop();
    let late = map.plan(&web("three")).parts;
    map.apply(&web("two"));

    assert!(!map.commit(late));
    assert_eq!(map.services(), [(2, "two".to_owned())]);
}

#[test]
fn a_network_is_removed_only_with_its_users() {
    let mut map = shop();
    let keys = [ObjectKey::new(Kind::Network, "shop", "front"), web_key()];

    let alone = map.planner().plan_removal(&keys[..1], None, &user());
    assert!(matches!(alone, Err(Error::InUse { .. })));

    let parts = map.planner().plan_removal(&keys, None, &user()).unwrap().guarded_parts();
    assert!(map.commit(parts));
    assert_eq!(map.objects(&Backwards).unwrap().objects, []);
}

/// Returns a cluster in which a removed service has left `shop-data` on node 1, and a standby of it on
/// node 2. Node 3, which has had the volume too, is no member any more.
fn with_left_data() -> Map {
    let mut map = Map::default();
    map.apply("kind: volume\nmeta: {group: shop, name: data}\nspec: {driver: local}\n");

    let (db, since) = (|index| ReplicaKey::new("shop", "db", index), Timestamp::UNIX_EPOCH);
    let located = |node: u64| {
        let volume = json!({"type": "volume", "source": "shop-data", "mountPoint": "/data", "node": node, "since": since});
        json!({"volumes": [volume]})
    };
    let volumes =
        vec![smr_model::CopiedVolume { source: "shop-data".to_owned(), is_directory: false }];
    let set = smr_model::DataSet { volumes, ..Default::default() };
    let standby = smr_model::VolumeCopy::begun(smr_model::CopyState::Standby, set, None, since);
    let member = json!({"id": 2, "name": "n2", "peer": "a:1", "epoch": 1, "joined": since});

    let rows = [
        (MEMBERS.path(2), member),
        (LOCATIONS.path(db(1)), located(1)),
        (LOCATIONS.path(db(2)), located(3)),
        (COPIES.path((db(1), 2)), json!(standby)),
    ];
    let parts =
        rows.map(|(key, row)| TxnPart::unconditional(smr_state::Op::put(key, row.to_string())));
    assert!(map.commit(parts.into()));
    map
}

fn remove_data(map: &mut Map) {
    let keys = [ObjectKey::new(Kind::Volume, "shop", "data")];
    let parts = map.planner().plan_removal(&keys, None, &user()).unwrap().guarded_parts();
    assert!(map.commit(parts));
}

#[test]
fn removing_a_volume_ends_its_records_and_leaves_a_row_for_each_member_that_has_it() {
    let mut map = with_left_data();
    remove_data(&mut map);

    let planner = map.planner();
    assert!(planner.table(&LOCATIONS).unwrap().is_empty());
    assert!(planner.table(&COPIES).unwrap().is_empty());

    let removals = planner.table(&VOLUME_REMOVALS).unwrap();
    let nodes: Vec<_> = removals.iter().map(|((node, _), it)| (*node, it.is_outdated)).collect();
    assert_eq!(nodes, [(1, false), (2, true)]);
    assert!(removals.iter().all(|(_, it)| it.copy.is_some() == it.is_outdated));

    let lists = planner.table(&VOLUMES).unwrap();
    assert!([1_u64, 2].iter().all(|node| lists[node].volumes["shop-data"].is_forgotten));
}

#[test]
fn the_volume_of_a_deleted_service_can_be_removed_without_an_object_of_its_own() {
    let mut map = with_left_data();
    let service = ObjectKey::new(Kind::Containers, "shop", "gone");

    let part = map.planner().plan_image_volume_removal(&service, &["shop-data".to_owned()].into());
    assert!(map.commit(vec![part.unwrap().unwrap()]));

    let planner = map.planner();
    assert!(planner.table(&LOCATIONS).unwrap().is_empty());
    let removals = planner.table(&VOLUME_REMOVALS).unwrap();
    assert_eq!(removals.values().map(|it| &it.object).collect::<Vec<_>>(), [&service, &service]);
}

#[test]
fn a_volume_that_another_object_names_is_not_removed() {
    let mut map = with_left_data();
    // An apply refuses a second object for one volume, but earlier releases have stored such.
    let mut other = Map::default();
    other.apply("kind: volume\nmeta: {group: blog, name: data}\nspec: {driver: local, engineName: shop-data}\n");
    let key = OBJECTS.key(ObjectKey::new(Kind::Volume, "blog", "data"));
    let row = other.get(&key).unwrap().unwrap().value;
    assert!(map.commit(vec![TxnPart::unconditional(key.put_raw(row))]));

    remove_data(&mut map);
    assert!(map.planner().table(&VOLUME_REMOVALS).unwrap().is_empty());
    assert_eq!(map.planner().table(&LOCATIONS).unwrap().len(), 2);
}

#[test]
fn a_rollback_stores_the_earlier_definition_as_the_next_generation() {
    let mut map = shop();
    map.apply(&web("two"));

    let (planner, key) = (map.planner(), web_key());
    let selected = planner.select_rollback(RollbackScope::Undo { key: &key, to: Some(1) }).unwrap();
    let prepared = planner.prepare_rollback(selected, &user()).unwrap();
    let plan = planner.plan_rollback(prepared, &user()).unwrap();
    assert_eq!((plan.results[0].restores, plan.results[0].generation), (1, 3));

    assert!(map.commit(plan.parts));
    assert_eq!(map.services(), [(3, "one".to_owned())]);
}
