//! Plans changes from a map of rows, and commits them to that map.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod losses;

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hasher as _},
};

use jiff::Timestamp;
use secrecy::SecretSlice;
use smr_keyspace::OBJECTS;
use smr_model::{Definition, Kind, ObjectKey, Role, SourceName, Spec};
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
