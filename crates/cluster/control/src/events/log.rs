//! Events. Each node writes to its own ring of slots, in the same transaction as the change that an
//! event describes.

use std::sync::atomic::{AtomicU64, Ordering};

use smr_keyspace::{EVENT_SLOTS, EVENTS, WORKER_EVENT_SLOTS};
use smr_model::{Event, Kind, ObjectKey};
use smr_planning::Actor;
use smr_state::{KeyValue, Op, RangeOutcome};
use smr_wire::{EventList, EventQuery};
use tokio::sync::OnceCell;

use crate::{Control, Error, EventsHandle};

/// Tracks the next slot of this node's ring. Initialized from the keyspace on first use.
pub(crate) struct EventRing {
    pub(crate) node: u64,
    pub(crate) next: OnceCell<AtomicU64>,
}

impl EventRing {
    pub(crate) fn new(node: u64) -> Self {
        Self { node, next: OnceCell::new() }
    }
}

/// Selects events by resource.
#[derive(Debug, Clone)]
pub(crate) struct Filter {
    resource: Option<Resource>,
    group: Option<String>,
    since: Option<i64>,
    is_brief: bool,
}

#[derive(Debug, Clone)]
struct Resource {
    kind: Kind,
    group: Option<String>,
    name: Option<String>,
}

impl Control {
    /// Returns the operation that writes `events` to the next slot of the ring.
    pub async fn event_op(&self, events: &[Event]) -> Result<Op, Error> {
        let ring = &self.inner.event_ring;
        let next = ring
            .next
            .get_or_try_init(|| async {
                self.strict_barrier().await?;
                let found = self.scan(EVENTS.under(ring.node).query().keys_only())?;
                let newest = found.kvs.iter().max_by_key(|kv| kv.mod_revision);
                let slot = newest.and_then(|kv| EVENTS.key_of(kv));
                Ok::<_, Error>(AtomicU64::new(slot.map_or(0, |(_, slot)| slot + 1)))
            })
            .await?;
        let slot = next.fetch_add(1, Ordering::Relaxed);
        let slots = if self.is_restricted_worker() { WORKER_EVENT_SLOTS } else { EVENT_SLOTS };
        Ok(EVENTS.view().key((ring.node, slot % slots)).put(&events))
    }

    /// Creates an event for a change that `actor` made to an object.
    pub fn event(&self, kind: &str, object: ObjectKey, verb: &str, actor: &Actor) -> Event {
        crate::events::audit::note(&object);
        self.planner().event(kind, object, verb, actor)
    }
}

impl EventsHandle<'_> {
    /// Returns the retained events, oldest first.
    pub async fn list(self, query: &EventQuery) -> Result<EventList, Error> {
        let filter = Filter::parse(query)?;
        self.control.barrier().await?;
        self.past_events(query, &filter)
    }

    pub(crate) fn past_events(
        self,
        query: &EventQuery,
        filter: &Filter,
    ) -> Result<EventList, Error> {
        // The rings hold megabytes, and most callers want a few events: read one slot at a time.
        let mut range = EVENTS.query().keys_only();
        range.min_mod_revision = query.from.unwrap_or(0);
        let RangeOutcome { kvs: mut slots, revision, .. } = self.control.scan(range)?;
        slots.sort_by_key(|kv| kv.mod_revision);
        let limit = if query.new { 0 } else { query.limit.unwrap_or(usize::MAX) };
        let mut items = Vec::new();
        while items.len() < limit
            && let Some(slot) = slots.pop()
        {
            // A slot that was overwritten meanwhile belongs to a later revision than this list.
            let kv = self.control.store().get(&slot.key)?.filter(|kv| kv.mod_revision <= revision);
            items.extend(kv.iter().flat_map(decode).rev().filter(|event| filter.matches(event)));
        }
        items.truncate(limit);
        items.reverse();
        Ok(EventList { revision, items })
    }
}

/// Decodes the events in a slot and sets their revision. An unreadable slot yields none.
pub(crate) fn decode(kv: &KeyValue) -> Vec<Event> {
    let mut events = EVENTS.decode(kv).unwrap_or_default();
    for event in &mut events {
        event.revision = kv.mod_revision;
    }
    events
}

impl Filter {
    pub(crate) fn parse(query: &EventQuery) -> Result<Self, Error> {
        let (group, since, is_brief) = (query.group.clone(), query.since, query.brief);
        let Some(text) = query.resource.as_deref().filter(|text| !text.is_empty()) else {
            return Ok(Self { resource: None, group, since, is_brief });
        };
        let invalid = || Error::Parameter {
            name: "resource",
            value: text.to_owned(),
            allowed: "`kind/group/name`, `kind/group` or `kind`".to_owned(),
        };
        let mut parts = text.split('/');
        let kind = parts.next().unwrap_or_default().parse().map_err(|_| invalid())?;
        let resource = Resource {
            kind,
            group: parts.next().map(str::to_owned),
            name: parts.next().map(str::to_owned),
        };
        let empty = |part: &Option<String>| part.as_deref() == Some("");
        if parts.next().is_some() || empty(&resource.group) || empty(&resource.name) {
            return Err(invalid());
        }
        Ok(Self { resource: Some(resource), group, since, is_brief })
    }

    pub(crate) fn matches(&self, event: &Event) -> bool {
        self.since.is_none_or(|it| event.time.as_second() >= it)
            && !(self.is_brief && event.is_routine())
            && self
                .group
                .as_ref()
                .is_none_or(|it| *it == event.object.group || event.object.is_of_cluster())
            && self.resource.as_ref().is_none_or(|resource| resource.matches(&event.object))
    }
}

impl Resource {
    fn matches(&self, object: &ObjectKey) -> bool {
        self.kind == object.kind
            && self.group.as_ref().is_none_or(|group| *group == object.group)
            && self.name.as_ref().is_none_or(|name| {
                *name == object.name || self.is_replica(&object.group, name, &object.name)
            })
    }

    /// Returns whether `event` is the generated name of a replica of the object `group/name`.
    fn is_replica(&self, group: &str, name: &str, event: &str) -> bool {
        self.kind == Kind::Containers
            && event
                .strip_prefix(group)
                .and_then(|rest| rest.strip_prefix('-')?.strip_prefix(name)?.strip_prefix('-'))
                .is_some_and(|index| {
                    !index.is_empty() && index.bytes().all(|byte| byte.is_ascii_digit())
                })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_selects_the_object_and_its_replicas() {
        let admits = |resource: &str, kind: Kind, name: &str| {
            let query = EventQuery { resource: Some(resource.to_owned()), ..Default::default() };
            let event = Event {
                revision: 0,
                kind: "running".to_owned(),
                object: ObjectKey::new(kind, "shop", name),
                time: jiff::Timestamp::now(),
                node: String::new(),
                message: String::new(),
            };
            Filter::parse(&query).unwrap().matches(&event)
        };
        assert!(admits("containers/shop/web", Kind::Containers, "web"));
        assert!(admits("containers/shop/web", Kind::Containers, "shop-web-12"));
        assert!(admits("containers/shop/shop-web-1", Kind::Containers, "shop-web-1"));
        assert!(admits("containers/shop", Kind::Containers, "anything"));
        assert!(admits("secret", Kind::Secret, "db"));
        assert!(!admits("containers/shop/web", Kind::Containers, "shop-web-2-1"));
        assert!(!admits("containers/shop/web", Kind::Containers, "shop-web-"));
        assert!(!admits("secret/shop/db", Kind::Configuration, "db"));
        assert!(!admits("containers/shop/shop-web-1", Kind::Containers, "shop-web-11"));
    }

    #[test]
    fn other_strings_are_not_a_resource_selector() {
        for bad in ["nope/g/n", "secret//n", "secret/g/n/x", "secret/g/"] {
            let query = EventQuery { resource: Some(bad.to_owned()), ..Default::default() };
            assert!(Filter::parse(&query).is_err(), "{bad}");
        }
    }
}
