//! Streams of changes: events, objects, replicas, nodes, rollouts.

pub(crate) mod nodes;
pub(crate) mod scope;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::StreamExt as _;
use jiff::Timestamp;
use smr_keyspace::{Change, EVENTS, HEALTH, OBJECTS, ROLLOUTS, STOPS};
use smr_model::{Kind, ObjectKey, ReplicaKey, ReplicaStatus};
use smr_planning::{NodeStates, ReplicaRecords, StoredRecord};
use smr_state::{EventKind, KeyValue, Revision};
use smr_store::WatchBatch;
use smr_wire::{EventQuery, StreamItem, WatchEvent, WatchKind, WatchQuery, Watched};

use crate::{
    Control, Error, EventsHandle,
    events::{
        log::{self, Filter},
        stream::{Items, Translate, follow},
        watch::{nodes::SentNodes, scope::Scope},
    },
    now,
};

impl EventsHandle<'_> {
    /// Streams events: first the retained ones selected by [`EventQuery`], then new ones if
    /// `follow` is set. An idle stream sends a progress item every 15 seconds.
    pub async fn follow_events(self, query: &EventQuery) -> Result<Items, Error> {
        let filter = Filter::parse(query)?;
        self.control.barrier().await?;
        let past = self.past_events(query, &filter)?;
        let items: Vec<StreamItem> = past.items.into_iter().map(StreamItem::Event).collect();
        if !query.follow {
            return Ok(futures_util::stream::iter(items).boxed());
        }
        let from = query.from.unwrap_or(0).max(past.revision + 1);
        let range = EVENTS.range();
        follow(
            self.control.store(),
            items,
            range,
            from,
            move |batch: WatchBatch| -> Result<_, Error> {
                let written = batch.events.iter().filter(|event| event.kind == EventKind::Put);
                let happened = written.flat_map(|event| log::decode(&event.kv));
                let wanted = happened.filter(|event| filter.matches(event));
                Ok(wanted.map(StreamItem::Event).collect())
            },
        )
    }

    /// Streams changes to objects, replicas, nodes and rollouts. A moving replica is shown with the
    /// status from its assigned node. Without `from`, the stream starts with the current state,
    /// followed by [`WatchKind::Synced`]. With `from`, it resumes there unless that revision is
    /// compacted. Confidential values are masked. An idle stream sends a progress item every 15
    /// seconds.
    pub async fn watch(self, query: &WatchQuery) -> Result<Items, Error> {
        let scope = Scope::parse(query)?;
        self.control.barrier().await?;
        let head = self.control.revision();
        let from = query.from.unwrap_or(head + 1);
        // Changes before `from` update the watch's state but are not sent.
        let start = from.min(head + 1);
        let before = start.saturating_sub(1);
        let mut known = BTreeMap::new();
        if scope.includes(Watched::Replicas) {
            known = self.control.planner().replica_records(scope.group.as_deref(), None, before)?;
        }
        let nodes = scope.includes(Watched::Nodes);
        let nodes = nodes.then(|| query.from.map_or_else(SentNodes::default, SentNodes::resumed));
        let range = scope.range();
        let mut state = WatchState {
            control: self.control.clone(),
            known,
            expiries: BTreeMap::new(),
            states: self.control.planner().node_states()?,
            nodes,
            scope,
            from,
            revision: before,
        };
        let initial = match query.from {
            Some(_) => {
                state.note_expiries();
                state.poll()?
            }
            None => stream_items(state.snapshot(head)?),
        };
        follow(self.control.store(), initial, range, start, state)
    }
}

/// The state of one watch.
struct WatchState {
    control: Control,
    scope: Scope,
    known: BTreeMap<ReplicaKey, ReplicaRecords>,
    /// When replicas count as recovered from their crashes. Nothing is written then, but they must be sent again.
    expiries: BTreeMap<ReplicaKey, Timestamp>,
    states: NodeStates,
    nodes: Option<SentNodes>,
    /// First revision to send.
    from: Revision,
    /// Last revision processed.
    revision: Revision,
}

impl Translate for WatchState {
    fn change(&mut self, batch: WatchBatch) -> Result<Vec<StreamItem>, Error> {
        let mut events = self.changes(&batch)?;
        self.revision = batch.revision;
        let at_once = self.nodes.as_mut().is_some_and(|nodes| nodes.record_writes(&batch.events));
        if batch.revision < self.from {
            return Ok(Vec::new());
        }
        if at_once && let Some(nodes) = &mut self.nodes {
            events.extend(nodes.refresh(&self.control, batch.revision)?);
        }
        Ok(stream_items(events))
    }

    fn needs_polling(&self) -> bool {
        self.nodes.is_some() || self.scope.includes(Watched::Replicas)
    }

    fn poll(&mut self) -> Result<Vec<StreamItem>, Error> {
        // The client may be resuming from another node that is ahead of this one.
        if self.revision + 1 < self.from {
            return Ok(Vec::new());
        }

        let mut events = self.recovered_replicas();
        if let Some(nodes) = &mut self.nodes
            && nodes.is_outdated(&self.control)
        {
            events.extend(nodes.refresh(&self.control, self.revision)?);
        }
        Ok(stream_items(events))
    }
}

impl WatchState {
    fn statuses(&self) -> Vec<ReplicaStatus> {
        let views = self.known.iter().filter_map(|(key, records)| records.merge(key, &self.states));
        views.map(|view| view.status).collect()
    }

    /// Notes the expiries of the replicas that a resuming client has from its earlier watch.
    fn note_expiries(&mut self) {
        let now = now();
        for status in self.statuses() {
            self.expiries.extend(status.serving_state_expiry(now).map(|at| (status.key, at)));
        }
    }

    fn recovered_replicas(&mut self) -> Vec<WatchEvent> {
        let now = now();
        let due: Vec<_> = self.expiries.extract_if(.., |_, at| *at <= now).collect();

        let mut events = Vec::new();
        for (key, _) in due {
            let view = self.known.get(&key).and_then(|records| records.merge(&key, &self.states));
            events.extend(view.map(|view| self.replica(view.status, self.revision)));
        }
        events
    }

    /// Returns everything in scope at a revision, followed by [`WatchKind::Synced`].
    fn snapshot(&mut self, revision: Revision) -> Result<Vec<WatchEvent>, Error> {
        let mut events = Vec::new();
        if self.scope.includes(Watched::Objects) {
            let found = self.control.scan(OBJECTS.query().at(revision))?;
            for kv in &found.kvs {
                let key = self.scope.object(Change::from(kv).path);
                events.extend(key.map(|key| self.object(key, kv)).transpose()?);
            }
        }
        for status in self.statuses() {
            events.push(self.replica(status, revision));
        }
        if self.scope.includes(Watched::Rollouts) {
            let found = self.control.scan(ROLLOUTS.query().at(revision))?;
            for kv in &found.kvs {
                let key = self.scope.rollout(Change::from(kv).path);
                events.extend(key.map(|key| self.rollout(key, kv)).transpose()?);
            }
        }
        if let Some(nodes) = &mut self.nodes {
            events.extend(nodes.refresh(&self.control, revision)?);
        }
        events.push(WatchEvent::new(WatchKind::Synced, revision));
        Ok(events)
    }

    /// Converts one revision to watch events: at most one per object, replica and rollout.
    fn changes(&mut self, batch: &WatchBatch) -> Result<Vec<WatchEvent>, Error> {
        let revision = batch.revision;
        let mut events = Vec::new();
        let (mut changed, mut reload_states) = (BTreeSet::new(), false);
        for Change { path, written } in batch.events.iter().map(Change::from) {
            if let Some(key) = self.scope.object(path) {
                events.push(match written {
                    Some(kv) => self.object(key, kv)?,
                    None => self.deleted(Watched::Objects, key, revision),
                });
            } else if let Some(key) = self.scope.rollout(path) {
                events.push(match written {
                    Some(kv) => self.rollout(key, kv)?,
                    None => self.deleted(Watched::Rollouts, key, revision),
                });
            } else if self.scope.has_replica(path) {
                let touched = match written {
                    Some(kv) => ReplicaRecords::put(&mut self.known, kv)?,
                    None => ReplicaRecords::remove(&mut self.known, path),
                };
                changed.extend(touched.filter(|(_, visible)| *visible).map(|(key, _)| key));
            } else if self.scope.includes(Watched::Replicas)
                && let Some(node) = HEALTH.parse(path)
            {
                // The node went down or came back, which changes the views of its replicas.
                reload_states = true;
                let on_node = self.known.iter().filter(|(_, records)| records.is_on(node));
                changed.extend(on_node.map(|(key, _)| key.clone()));
            } else if let Some(object) = STOPS.parse(path).map(|it| it.object()) {
                let known = self.known.iter().filter(|(_, records)| records.has_no_node());
                for (key, _) in known.filter(|(key, _)| key.object() == object) {
                    reload_states = true;
                    changed.insert(key.clone());
                }
            }
        }
        let needs_states = |key: &ReplicaKey| {
            self.known.get(key).is_some_and(|it| it.needs_name() || it.has_no_node())
        };
        if reload_states || changed.iter().any(needs_states) {
            self.states = self.control.planner().node_states()?;
        }
        for key in changed {
            let view = self.known.get(&key).and_then(|records| records.merge(&key, &self.states));
            events.push(match view {
                Some(view) => self.replica(view.status, revision),
                None => self.deleted(Watched::Replicas, replica_object(&key), revision),
            });
        }
        Ok(events)
    }

    /// Returns the event for a written object.
    fn object(&self, key: ObjectKey, kv: &KeyValue) -> Result<WatchEvent, Error> {
        let mut record = StoredRecord::decode(kv)?;
        if self.scope.names_only {
            record.drop_definition();
        }
        let data_key = self.control.cipher();
        let disclosure = self.control.disclosure(false);
        let object = record.into_object(key.clone(), kv, data_key, disclosure)?;
        let event = self.event(WatchKind::Put, Watched::Objects, key, kv.mod_revision);
        Ok(WatchEvent { object: Some(object), ..event })
    }

    /// Returns the event for a written rollout.
    fn rollout(&self, key: ObjectKey, kv: &KeyValue) -> Result<WatchEvent, Error> {
        let rollout = Some(ROLLOUTS.decode(kv)?);
        let event = self.event(WatchKind::Put, Watched::Rollouts, key, kv.mod_revision);
        Ok(WatchEvent { rollout, ..event })
    }

    fn replica(&mut self, mut status: ReplicaStatus, revision: Revision) -> WatchEvent {
        let now = now();
        status.serving_state = Some(status.serving_state(now));
        self.expiries.extend(status.serving_state_expiry(now).map(|at| (status.key.clone(), at)));

        let key = replica_object(&status.key);
        let event = self.event(WatchKind::Put, Watched::Replicas, key, revision);
        WatchEvent { replica: Some(status), ..event }
    }

    fn deleted(&self, what: Watched, key: ObjectKey, revision: Revision) -> WatchEvent {
        self.event(WatchKind::Delete, what, key, revision)
    }

    fn event(
        &self,
        kind: WatchKind,
        what: Watched,
        key: ObjectKey,
        revision: Revision,
    ) -> WatchEvent {
        let what = self.scope.is_tagged.then_some(what);
        WatchEvent { what, key: Some(key), ..WatchEvent::new(kind, revision) }
    }
}

fn stream_items(events: Vec<WatchEvent>) -> Vec<StreamItem> {
    events.into_iter().map(|event| StreamItem::Watch(Box::new(event))).collect()
}

/// Returns an object key with the replica's generated name.
fn replica_object(replica: &ReplicaKey) -> ObjectKey {
    ObjectKey::new(Kind::Containers, &replica.group, replica.generated_name())
}
