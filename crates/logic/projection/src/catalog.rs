//! The rows that many workers need, reduced once, and an index of what each node holds.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::Deserialize;
use smr_keyspace::{ASSIGNMENTS, COPIES, LOCATIONS, OBJECTS, STATUSES, TABLES, WorkerView, decode};
use smr_model::{
    Exposure, Kind, ObjectKey, ReplicaKey, SetMember,
    spec::{Dependency, NetworkRef},
};
use smr_state::{Event, EventKind, KeyValue};

use crate::{
    Error, Row, Source, outline,
    place::{Place, Service},
};

/// The state that the views of a manager's workers share.
#[derive(Debug, Default)]
pub struct Catalog {
    pub(crate) shared: BTreeMap<String, Arc<Row>>,
    pub(crate) services: BTreeMap<Service, Entry>,
    /// Certificates of routes, `custom` objects, and objects that a route may refer to.
    pub(crate) edge: BTreeMap<String, Arc<Row>>,
    /// By key, the number of rows with a route that refers to an object.
    credentials: BTreeMap<String, isize>,
    pub(crate) holdings: BTreeMap<u64, BTreeMap<Service, BTreeSet<Holding>>>,
}

/// What is known of a `containers` object.
#[derive(Debug, Default)]
pub(crate) struct Entry {
    pub(crate) uid: String,
    pub(crate) networks: BTreeSet<String>,
    /// The groups of its dependencies.
    pub(crate) groups: BTreeSet<String>,
    /// The number of its rows that concern every node: published ports, routes, volume searches.
    pub(crate) public_rows: isize,
    pub(crate) outline: BTreeMap<String, Arc<Row>>,
}

/// What ties a replica, by its index, to a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Holding {
    Assignment {
        index: u32,
        generation: u64,
        uid: String,
    },
    Status(u32),
    Data(u32),
    /// The node has a copy of the set that begins with this replica.
    Copy(u32),
    /// The node receives the replica's data as part of the set of `first`, and fetches its image.
    Successor {
        index: u32,
        generation: u64,
        uid: String,
        first: ReplicaKey,
    },
}

/// The changes between two revisions of a [`Catalog`].
#[derive(Debug, Default)]
pub struct Step {
    /// By key, its place and the new row of the node in that key.
    pub(crate) rows: BTreeMap<String, (Place, Option<Arc<Row>>)>,
    /// The services that other workers may have to see now.
    pub(crate) services: BTreeSet<Service>,
    /// By node, the services of which its holdings have changed.
    pub(crate) holdings: BTreeMap<u64, BTreeSet<Service>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Record {
    uid: String,
    definition: Definition,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Definition {
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    networks: Vec<NetworkRef>,
    network_mode: String,
    dependencies: Vec<Dependency>,
    #[serde(flatten)]
    exposure: Exposure,
}

#[derive(Deserialize)]
struct Status {
    exposure: Option<Exposure>,
}

impl Catalog {
    /// Reads the keyspace.
    pub fn load(source: &dyn Source) -> Result<Self, Error> {
        let (mut catalog, mut step) = (Self::default(), Step::default());
        let is_needed = |view, prefix| match view {
            WorkerView::Whole | WorkerView::Projected => prefix != smr_keyspace::HISTORY.prefix(),
            WorkerView::Own => [LOCATIONS.prefix(), COPIES.prefix()].contains(&prefix),
            WorkerView::Nothing => false,
        };
        for table in TABLES.iter().filter(|it| is_needed(it.rules.worker, it.prefix)) {
            for kv in source.rows(table.range())? {
                catalog.set(&kv.key, &Place::of(&kv.key), (None, Some(&kv)), &mut step);
            }
        }
        Ok(catalog)
    }

    /// Applies the events of one revision, and adds them to `step`.
    pub fn apply(&mut self, events: &[Event], step: &mut Step) {
        for Event { kind, kv, prev } in events {
            let place = Place::of(&kv.key);
            if place != Place::default() {
                let new = (*kind == EventKind::Put).then_some(kv);
                self.set(&kv.key, &place, (prev.as_ref(), new), step);
                let own = place.node.and(new).map(outline::for_owner);
                step.rows.insert(kv.key.clone(), (place, own));
            }
        }
    }

    /// Returns the row of an edge worker. Of passwords and keys, it gets those that routes use.
    pub(crate) fn edge_row(&self, key: &str) -> Option<&Arc<Row>> {
        let is_credential = OBJECTS.parse(key).is_some_and(|it| it.kind != Kind::Custom);
        self.edge.get(key).filter(|_| !is_credential || self.credentials.contains_key(key))
    }

    fn set(
        &mut self,
        key: &str,
        place: &Place,
        (old, new): (Option<&KeyValue>, Option<&KeyValue>),
        step: &mut Step,
    ) {
        let store = |rows: &mut BTreeMap<String, Arc<Row>>| match new {
            Some(kv) => drop(rows.insert(key.to_owned(), outline::for_others(kv))),
            None => drop(rows.remove(key)),
        };
        if place.is_shared {
            store(&mut self.shared);
        }
        if place.is_edge {
            store(&mut self.edge);
        }
        let Some(service) = place.outline_of.as_ref().or(place.part_of.as_ref()) else { return };
        let was_public = self.services.entry(Arc::clone(service)).or_default().public_rows > 0;
        for (kv, change) in old.map(|kv| (kv, -1)).into_iter().chain(new.map(|kv| (kv, 1))) {
            self.count(service, kv, change, step);
        }
        let entry = self.services.entry(Arc::clone(service)).or_default();
        let was_empty = entry.outline.is_empty();
        if place.outline_of.is_some() {
            store(&mut entry.outline);
        }
        if OBJECTS.contains(key) || was_empty || was_public != (entry.public_rows > 0) {
            step.services.insert(Arc::clone(service));
        }
        if entry.outline.is_empty() {
            self.services.remove(service);
            step.services.insert(Arc::clone(service));
        }
    }

    /// Adds (`change` is 1) or removes (-1) what a row of a service says.
    fn count(&mut self, service: &Service, kv: &KeyValue, change: isize, step: &mut Step) {
        let entry = self.services.entry(Arc::clone(service)).or_default();
        let (mut holdings, mut of_others, mut exposure) = (Vec::new(), Vec::new(), None);
        if let Some((replica, node)) = STATUSES.key_of(kv) {
            holdings.push((node, Holding::Status(replica.index)));
            exposure = decode::<Status>(kv).ok().and_then(|it| it.exposure);
        } else if let Some((replica, it, _)) = ASSIGNMENTS.readable(std::slice::from_ref(kv)).next()
        {
            entry.public_rows += change * isize::from(it.search.is_some());
            let (index, generation, uid) = (replica.index, it.generation, it.uid);
            holdings.extend(it.node.zip(Some(Holding::Assignment { index, generation, uid })));
        } else if let Some((replica, it, _)) = LOCATIONS.readable(std::slice::from_ref(kv)).next() {
            holdings.extend(it.volumes.iter().map(|it| (it.node, Holding::Data(replica.index))));
        } else if let Some(((first, node), it, _)) =
            COPIES.readable(std::slice::from_ref(kv)).next()
        {
            holdings.push((node, Holding::Copy(first.index)));
            for SetMember { key, uid, generation } in
                it.set.members.into_iter().filter(|_| it.state.receives())
            {
                let holding =
                    Holding::Successor { index: key.index, generation, uid, first: first.clone() };
                of_others.push((crate::place::service(key), (node, holding)));
            }
        } else if OBJECTS.contains(&kv.key) {
            let Record { uid, definition: Definition { spec } } = decode(kv).unwrap_or_default();
            (entry.uid, entry.networks, entry.groups) = Default::default();
            if change > 0 {
                let names = spec.networks.into_iter().map(|it| it.name).chain([spec.network_mode]);
                entry.networks = names.filter(|it| is_shared_network(it)).collect();
                entry.groups = spec.dependencies.into_iter().map(|it| it.group).collect();
                entry.uid = uid;
            }
            let is_published = |it: &Exposure| {
                !it.routes.is_empty() || it.ports.iter().any(|port| port.is_ingress())
            };
            exposure = Some(spec.exposure).filter(is_published);
        }
        entry.public_rows += change * isize::from(exposure.is_some());
        for route in exposure.iter().flat_map(|it| &it.routes) {
            for (kind, name) in [(Kind::Httpauth, &route.auth), (Kind::Certkey, &route.certificate)]
            {
                let Some(name) = name else { continue };
                let key = OBJECTS.path(ObjectKey::new(kind, &name.group, &name.name));
                self.count_credential(key, change, step);
            }
        }
        let own = holdings.into_iter().map(|it| (Arc::clone(service), it));
        for (service, (node, holding)) in own.chain(of_others) {
            let service = &service;
            let of_node = self.holdings.entry(node).or_default();
            let held = of_node.entry(Arc::clone(service)).or_default();
            let _ = if change > 0 { held.insert(holding) } else { held.remove(&holding) };
            if held.is_empty() {
                of_node.remove(service);
            }
            step.holdings.entry(node).or_default().insert(Arc::clone(service));
        }
    }

    fn count_credential(&mut self, key: String, change: isize, step: &mut Step) {
        let count = self.credentials.entry(key.clone()).or_default();
        *count += change;
        if *count == 0 || *count == change {
            self.credentials.retain(|_, count| *count > 0);
            let place = Place { is_edge: true, ..Place::default() };
            step.rows.entry(key).or_insert((place, None));
        }
    }
}

/// Returns whether containers on different nodes can meet on a network with this name.
pub(crate) fn is_shared_network(name: &str) -> bool {
    !matches!(name, "" | "default" | "bridge" | "host" | "none") && !name.contains(':')
}
