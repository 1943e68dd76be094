//! Events that are derived from object changes.
//!
//! A container that moves is destroyed on one engine and created on another, but clients see a
//! single container. The `create`, `rename` and `destroy` events of a `docker run` container
//! therefore come from its object. The same applies to networks and volumes, which may exist on
//! several engines or on none yet.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use jiff::Timestamp;
use smr_control::{Change, Control, DecryptedObject};
use smr_docker_spec::{event::Event, identity::docker_id, network::CLUSTER, show::RequestSummary};
use smr_keyspace::{HEALTH, MEMBERS, NODE_SETTINGS, OBJECTS, ROLLOUTS, STATUSES, service_of};
use smr_model::{Health, Kind, ObjectKey, ReplicaKey, Spec};
use smr_state::{EventKind, KeyValue};
use smr_swarm_spec::identity::is_from_swarm_client;
use tokio::sync::{Notify, broadcast};
use tokio_util::task::AbortOnDropHandle;

use crate::networks::Network;

/// The number of past events, and of removed objects, that are kept.
const HISTORY: usize = 1024;
/// How long a `destroy` event is delayed until the node has removed the container.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The data that events report about the containers of one object.
#[derive(Default)]
pub(super) struct Subject {
    /// The id, if `docker run` created it.
    pub(super) id: Option<String>,
    /// The name; empty if it is generated.
    pub(super) name: String,
    /// The user-defined labels, and `image`. The engine's labels may contain rendered secrets.
    pub(super) attributes: BTreeMap<String, String>,
    /// The commands of its probes.
    pub(super) probes: Vec<Vec<String>>,
    /// The object, if a Swarm client created it.
    pub(super) service: Option<Arc<DecryptedObject>>,
}

impl Subject {
    /// Returns `None` for an object that has no containers.
    fn new(object: &DecryptedObject) -> Option<Self> {
        service_of(&object.key())?;
        let definition = &object.definition;
        let Spec::Containers(spec, _) = &definition.spec else { return None };
        let request = RequestSummary::new(definition);
        let mut attributes = request.labels(definition, spec);
        attributes.insert("image".to_owned(), request.image(spec));
        Some(Self {
            id: docker_id(definition).map(str::to_owned),
            name: spec.engine_name.clone(),
            attributes,
            service: is_from_swarm_client(definition).then(|| Arc::new(object.clone())),
            probes: spec.probes().map(|(_, it)| it.command.clone()).collect(),
        })
    }

    /// Builds an event for a `docker run` container. Returns `None` for other containers.
    fn event(&self, action: &str) -> Option<Event> {
        let mut event = event("container", action, self.id.clone()?, self.attributes.clone());
        event.attributes.insert("name".to_owned(), self.name.clone());
        Some(event)
    }
}

pub(super) fn event(
    kind: &str,
    action: &str,
    id: String,
    attributes: BTreeMap<String, String>,
) -> Event {
    Event {
        kind: kind.to_owned(),
        action: action.to_owned(),
        id,
        attributes,
        time: Timestamp::now(),
    }
}

/// The object events that this node has seen since it started. Dropping it stops the recording.
pub(crate) struct ObjectEvents {
    record: Arc<Record>,
    _task: AbortOnDropHandle<()>,
}

struct Record {
    state: Mutex<State>,
    events: broadcast::Sender<Event>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    past: VecDeque<Event>,
    /// Includes removed objects, because an engine reports `die` after the removal.
    subjects: HashMap<ObjectKey, Arc<Subject>>,
    /// The keys of removed objects, oldest first.
    removed: VecDeque<ObjectKey>,
}

impl ObjectEvents {
    pub(crate) fn start(control: Control) -> Self {
        let (state, events) = (Mutex::default(), broadcast::Sender::new(HISTORY));
        let record = Arc::new(Record { state, events, changed: Notify::new() });
        let task = AbortOnDropHandle::new(tokio::spawn(Arc::clone(&record).run(control)));
        Self { record, _task: task }
    }

    /// Returns the past events and a receiver of all later ones.
    pub(super) fn subscribe(&self) -> (Vec<Event>, broadcast::Receiver<Event>) {
        let state = self.record.state();
        (state.past.iter().cloned().collect(), self.record.events.subscribe())
    }

    pub(super) fn subject(&self, key: &ObjectKey) -> Option<Arc<Subject>> {
        self.record.state().subjects.get(key).cloned()
    }

    /// Waits until the object is known.
    pub(super) async fn await_subject(&self, key: &ObjectKey) {
        loop {
            let changed = self.record.changed.notified();
            if self.subject(key).is_some() {
                return;
            }
            changed.await;
        }
    }
}

impl Record {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run(self: Arc<Self>, control: Control) {
        let mut changes = control.reflector([
            OBJECTS.range(),
            ROLLOUTS.range(),
            MEMBERS.range(),
            NODE_SETTINGS.range(),
            HEALTH.range(),
        ]);
        let mut removals = FuturesUnordered::<BoxFuture<'static, Event>>::new();
        loop {
            tokio::select! {
                Some(event) = removals.next() => self.publish(Event { time: Timestamp::now(), ..event }),
                change = changes.next() => match change {
                    Change::One(batch) => {
                        for change in batch.events.iter() {
                            if let Some(event) = super::swarm::event_for(&control, change).await {
                                self.publish(event);
                            }
                            removals.extend(self.apply(&control, change));
                        }
                    }
                    Change::Everything => {
                        for object in control.objects().snapshot().await.map(|it| it.objects).unwrap_or_default() {
                            self.remember(object.key(), Subject::new(&object));
                        }
                    }
                },
            }
            self.changed.notify_waiters();
        }
    }

    /// Records a change. For a removed container, returns a future that yields its `destroy` event
    /// once that event should be published.
    fn apply(
        &self,
        control: &Control,
        change: &smr_state::Event,
    ) -> Option<BoxFuture<'static, Event>> {
        let key = smr_keyspace::Change::from(change).key(&OBJECTS)?;
        let is_put = change.kind == EventKind::Put;
        let decode = |kv: &KeyValue| control.decode(kv).ok();
        let stored = if is_put { &change.kv } else { change.prev.as_ref()? };
        match key.kind {
            Kind::Network | Kind::Volume if !is_put || change.prev.is_none() => {
                let action = if is_put { "create" } else { "destroy" };
                self.publish(resource_event(Arc::new(decode(stored)?), action)?);
            }
            Kind::Containers if is_put => {
                let subject = Subject::new(&decode(stored)?)?;
                let previous = self.state().subjects.get(&key).cloned();
                if change.prev.is_none() {
                    subject.event("create").into_iter().for_each(|event| self.publish(event));
                } else if let Some(previous) = previous.filter(|it| it.name != subject.name)
                    && let Some(mut event) = subject.event("rename")
                {
                    event.attributes.insert("oldName".to_owned(), format!("/{}", previous.name));
                    self.publish(event);
                }
                self.remember(key, Some(subject));
            }
            Kind::Containers => {
                let event = self.forget_later(&key)?.event("destroy")?;
                let replica = ReplicaKey::new(key.group, key.name, 1);
                let removal =
                    tokio::time::timeout(REMOVAL_TIMEOUT, removal(control.clone(), replica));
                return Some(removal.map(|_| event).boxed());
            }
            _ => {}
        }
        None
    }

    fn remember(&self, key: ObjectKey, subject: Option<Subject>) {
        let Some(subject) = subject else { return };
        let mut state = self.state();
        state.removed.retain(|removed| *removed != key);
        state.subjects.insert(key, Arc::new(subject));
    }

    fn forget_later(&self, key: &ObjectKey) -> Option<Arc<Subject>> {
        let mut state = self.state();
        state.removed.push_back(key.clone());
        if state.removed.len() > HISTORY
            && let Some(oldest) = state.removed.pop_front()
        {
            state.subjects.remove(&oldest);
        }
        state.subjects.get(key).cloned()
    }

    fn publish(&self, event: Event) {
        let mut state = self.state();
        if state.past.len() == HISTORY {
            state.past.pop_front();
        }
        state.past.push_back(event.clone());
        // There may be no subscriber.
        let _ = self.events.send(event);
    }
}

/// Waits until no running node has the replica, so that `destroy` follows its `die`.
async fn removal(control: Control, replica: ReplicaKey) {
    let statuses = STATUSES.under(&replica);
    let mut changes = control.reflector([statuses.range()]);
    loop {
        changes.changed().await;
        let health = control.nodes().node_health().unwrap_or_default();
        let is_up = |(_, node)| health.get(&node).is_none_or(|it| it.state != Health::Down);
        let found = control.scan(statuses.query().keys_only()).map(|it| it.kvs).unwrap_or_default();
        if !STATUSES.keys(&found).into_iter().any(is_up) {
            return;
        }
    }
}

fn resource_event(object: Arc<DecryptedObject>, action: &str) -> Option<Event> {
    if let Spec::Volume(spec) = &object.definition.spec {
        let meta = &object.definition.meta;
        let name = spec.name_on_engine(&meta.group, &meta.name);
        let driver = if spec.driver.is_empty() { "local" } else { &spec.driver };
        return Some(event("volume", action, name, [("driver".into(), driver.into())].into()));
    }
    // Clients know the cluster's default network as the predefined `bridge`.
    let network = Network::from_object(&object).filter(|it| it.reference.name != CLUSTER);
    let Network { id, name, details, .. } = network?;
    let attributes = [("name".into(), name), ("type".into(), details.driver)];
    Some(event("network", action, id, attributes.into()))
}
