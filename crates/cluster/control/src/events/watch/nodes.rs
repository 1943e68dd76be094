//! Node events in a watch. A node's view is built from many records and from unstored Raft state,
//! so views are rebuilt and compared with the last ones sent.

use std::collections::BTreeMap;

use smr_keyspace::{
    ASSIGNMENTS, Change, HEALTH, INVENTORIES, MEMBERS, NODE_SETTINGS, NODES, OBJECTS, REMOVED,
    STATUSES,
};
use smr_model::Availability;
use smr_state::{Event, Revision};
use smr_wire::{NodeView, WatchEvent, WatchKind, Watched};

use crate::{Control, Error, nodes::cluster::Consensus};

/// The node views that a watch last sent.
#[derive(Debug, Default)]
pub(crate) struct SentNodes {
    views: BTreeMap<u64, NodeView>,
    consensus: Consensus,
    /// Whether a later write may have changed the views.
    outdated: bool,
    /// For a resumed watch: the revision from which node removals must be sent first.
    removed_from: Option<Revision>,
}

/// How soon a write is reflected in node events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Urgency {
    /// Immediately: the key describes a node itself.
    Immediate,
    /// At the next poll: the key may affect a node's replica counts, and such writes come in
    /// bursts.
    NextPoll,
    Never,
}

impl SentNodes {
    /// Creates the state for a watch that resumes at `from`, where the views sent earlier are
    /// unknown.
    pub(crate) fn resumed(from: Revision) -> Self {
        Self { removed_from: Some(from), outdated: true, ..Self::default() }
    }

    /// Notes written keys and returns whether to send an update immediately.
    pub(crate) fn record_writes(&mut self, events: &[Event]) -> bool {
        let is_draining = self.views.values().any(|view| view.availability == Availability::Drain);
        let urgency_of = |event: &Event| urgency(event, is_draining);
        self.outdated |= events.iter().any(|event| urgency_of(event) != Urgency::Never);
        events.iter().any(|event| urgency_of(event) == Urgency::Immediate)
    }

    /// Returns whether the views may have changed.
    pub(crate) fn is_outdated(&self, control: &Control) -> bool {
        self.outdated || self.consensus != control.nodes().consensus()
    }

    /// Returns events for the views that changed since the last call. The watch must have sent
    /// everything up to `revision`.
    pub(crate) fn refresh(
        &mut self,
        control: &Control,
        revision: Revision,
    ) -> Result<Vec<WatchEvent>, Error> {
        // Reset before building the views, so that concurrent changes trigger another pass.
        self.consensus = control.nodes().consensus();
        self.outdated = false;
        let mut events = Vec::new();
        if let Some(from) = self.removed_from.take() {
            let removed = control.scan(REMOVED.query().keys_only())?.kvs;
            let recent = removed.iter().filter(|kv| kv.mod_revision >= from);
            let ids = recent.filter_map(|kv| REMOVED.key_of(kv));
            events.extend(ids.map(|id| node_event(id, WatchKind::Delete, revision)));
        }
        let views =
            control.nodes().node_views()?.into_iter().map(|view| (view.status.id, view)).collect();
        events.extend(self.compare(views, revision));
        Ok(events)
    }

    fn compare(&mut self, views: BTreeMap<u64, NodeView>, revision: Revision) -> Vec<WatchEvent> {
        let removed = self.views.keys().filter(|id| !views.contains_key(id));
        let mut events: Vec<WatchEvent> =
            removed.map(|id| node_event(*id, WatchKind::Delete, revision)).collect();
        let changed = views.iter().filter(|(id, view)| self.views.get(id) != Some(view));
        events.extend(changed.map(|(id, view)| WatchEvent {
            node: Some(Box::new(view.clone())),
            ..node_event(*id, WatchKind::Put, revision)
        }));
        self.views = views;
        events
    }
}

fn node_event(id: u64, kind: WatchKind, revision: Revision) -> WatchEvent {
    WatchEvent { what: Some(Watched::Nodes), id: Some(id), ..WatchEvent::new(kind, revision) }
}

fn urgency(event: &Event, is_draining: bool) -> Urgency {
    let Change { path: key, written } = event.into();
    let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(prefix));
    let own = [
        NODES.prefix(),
        MEMBERS.prefix(),
        HEALTH.prefix(),
        NODE_SETTINGS.prefix(),
        INVENTORIES.prefix(),
    ];
    if has_prefix(&own) {
        return Urgency::Immediate;
    }
    // A status matters only when it is created or deleted, except during a drain, where finishing
    // matters too.
    let counts = written.is_none_or(|kv| kv.version == 1) || is_draining;
    let placed =
        has_prefix(&[ASSIGNMENTS.prefix(), OBJECTS.prefix()]) || (counts && STATUSES.contains(key));
    if placed { Urgency::NextPoll } else { Urgency::Never }
}

#[cfg(test)]
mod tests {
    use smr_state::{EventKind, KeyValue};

    use super::*;

    fn written(key: &str, version: u64) -> Event {
        let kv = KeyValue { key: key.to_owned(), version, ..KeyValue::default() };
        Event { kind: EventKind::Put, kv, prev: None }
    }

    #[test]
    fn node_changes_are_sent_immediately_and_placement_changes_on_the_next_poll() {
        let status = "/smr/status/containers/g/n/1/7";
        for (key, version, drains, reported) in [
            ("/smr/node-settings/7", 3, false, Urgency::Immediate),
            ("/smr/health/7", 3, false, Urgency::Immediate),
            ("/smr/replica/g/n/1", 3, false, Urgency::NextPoll),
            (status, 1, false, Urgency::NextPoll),
            (status, 2, false, Urgency::Never),
            (status, 2, true, Urgency::NextPoll),
            ("/smr/event/7/1", 1, true, Urgency::Never),
        ] {
            assert_eq!(
                urgency(&written(key, version), drains),
                reported,
                "{key} {version} {drains}"
            );
        }
    }
}
