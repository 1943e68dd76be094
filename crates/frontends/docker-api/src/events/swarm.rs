//! Swarm's events: the changes of services, secrets, configs and nodes.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_control::{Control, DecryptedObject, RollbackCause};
use smr_docker_spec::{event::Event, identity::docker_id};
use smr_keyspace::{HEALTH, MEMBERS, NODE_SETTINGS, OBJECTS, ROLLOUTS};
use smr_model::{
    DEFAULT_PREFIX, Health, Kind, Member, NodeHealth, NodeRole, Rollout, Spec,
    docker_names::swarm_node_id,
};
use smr_state::{EventKind, KeyValue};
use smr_swarm_spec::{identity, service::update_status};

use super::objects::event;

/// A row before and after a change; `None` where it does not exist.
struct Versions<T> {
    old: Option<T>,
    new: Option<T>,
}

impl<T> Versions<T> {
    /// Returns `None` if a version is unreadable.
    fn read(change: &smr_state::Event, decode: impl Fn(&KeyValue) -> Option<T>) -> Option<Self> {
        let version = |kv: Option<&KeyValue>| kv.map_or(Some(None), |kv| decode(kv).map(Some));
        let written = (change.kind == EventKind::Put).then_some(&change.kv);
        Some(Self { old: version(change.prev.as_ref())?, new: version(written)? })
    }

    fn action(&self) -> &'static str {
        match (&self.old, &self.new) {
            (None, _) => "create",
            (_, None) => "remove",
            _ => "update",
        }
    }

    fn latest(&self) -> Option<&T> {
        self.new.as_ref().or(self.old.as_ref())
    }

    /// Returns the attributes `NAME.old` and `NAME.new` if a value has changed, unless empty.
    fn compare(
        &self,
        name: &str,
        value: impl Fn(Option<&T>) -> String,
    ) -> BTreeMap<String, String> {
        let (old, new) = (value(self.old.as_ref()), value(self.new.as_ref()));
        let both = (old != new).then_some([("old", old), ("new", new)]).into_iter().flatten();
        both.filter(|it| !it.1.is_empty()).map(|(age, it)| (format!("{name}.{age}"), it)).collect()
    }
}

/// Returns the event for a change in the keyspace, if Swarm has one.
pub(super) async fn event_for(control: &Control, change: &smr_state::Event) -> Option<Event> {
    let row = smr_keyspace::Change::from(change);
    if let Some(key) = row.key(&OBJECTS) {
        object_kind(key.kind)?;
        object_changed(&Versions::read(change, |kv| control.decode(kv).ok())?)
    } else if let Some(service) = row.key(&ROLLOUTS) {
        let object = control.object(&service.object()).await.ok()??;
        rollout_changed(&object, &Versions::read(change, |kv| ROLLOUTS.decode(kv).ok())?)
    } else if let Some(id) = row.key(&HEALTH) {
        let health = Versions::read(change, |kv| HEALTH.decode(kv).ok())?;
        let is_down = |it: Option<&NodeHealth>| it.is_some_and(|it| it.state == Health::Down);
        let details =
            health.compare("state", |it| if is_down(it) { "down" } else { "ready" }.into());
        let member = control.nodes().member(id).ok()?.filter(|_| !details.is_empty())?;
        Some(node_event("update", &member, details))
    } else if let Some(id) = row.key(&NODE_SETTINGS) {
        let settings = Versions::read(change, |kv| NODE_SETTINGS.decode(kv).ok())?;
        let details = settings.compare("availability", |it| {
            it.map(|it| it.availability).unwrap_or_default().as_str().to_owned()
        });
        Some(node_event("update", &control.nodes().member(id).ok()??, details))
    } else {
        row.key(&MEMBERS)?;
        member_changed(&Versions::read(change, |kv| MEMBERS.decode(kv).ok())?)
    }
}

fn object_kind(kind: Kind) -> Option<&'static str> {
    match kind {
        Kind::Containers => Some("service"),
        Kind::Secret => Some("secret"),
        Kind::Resource => Some("config"),
        _ => None,
    }
}

/// Returns `None` for an object that Swarm clients do not list.
fn object_event(
    action: &str,
    object: &DecryptedObject,
    mut details: BTreeMap<String, String>,
) -> Option<Event> {
    let definition = Some(&object.definition)
        .filter(|it| it.prefix == DEFAULT_PREFIX && docker_id(it).is_none())?;
    details.insert("name".to_owned(), identity::name(definition));
    Some(event(
        object_kind(definition.kind())?,
        action,
        identity::id(definition, &object.uid),
        details,
    ))
}

fn object_changed(object: &Versions<DecryptedObject>) -> Option<Event> {
    let mut details = BTreeMap::new();
    if let (Some(old), Some(new)) = (&object.old, &object.new) {
        // Nodes also rewrite a record for their own purposes, such as to note its images.
        if old.generation == new.generation {
            return None;
        }
        for name in ["image", "replicas"] {
            details.extend(object.compare(name, |it| match it.map(|it| &it.definition.spec) {
                Some(Spec::Containers(spec, _)) if name == "image" => spec.image_reference(),
                Some(Spec::Containers(spec, _)) => spec.replica_count().to_string(),
                _ => String::new(),
            }));
        }
    }
    object_event(object.action(), object.latest()?, details)
}

fn rollout_changed(object: &DecryptedObject, rollout: &Versions<Rollout>) -> Option<Event> {
    let is_manual = object.rollback().is_some_and(|it| it.cause != RollbackCause::Failure);
    let state = |rollout: Option<&Rollout>| {
        let Some(rollout) = rollout.filter(|it| it.uid == object.uid) else { return String::new() };
        let generation = rollout.restored.unwrap_or(rollout.to);
        let is_manual = is_manual && generation == object.generation;
        let status = update_status(
            &object.definition,
            generation,
            object.updated,
            false,
            is_manual,
            Some(rollout),
            Timestamp::now(),
        );
        status["State"].as_str().unwrap_or_default().to_owned()
    };
    let details = rollout.compare("updatestate", state);
    details.contains_key("updatestate.new").then(|| object_event("update", object, details))?
}

fn member_changed(member: &Versions<Member>) -> Option<Event> {
    let mut details = BTreeMap::new();
    if member.action() == "update" {
        let is_manager = |it: Option<&Member>| it.is_some_and(|it| it.role == NodeRole::Voter);
        details =
            member.compare("role", |it| if is_manager(it) { "manager" } else { "worker" }.into());
    }
    Some(node_event(member.action(), member.latest()?, details))
}

fn node_event(action: &str, member: &Member, mut details: BTreeMap<String, String>) -> Event {
    details.insert("name".to_owned(), member.name.clone());
    event("node", action, swarm_node_id(&member.name), details)
}
