//! The rows of one worker, and how they change from one revision to another.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use smr_keyspace::{EVENTS, NODE_SETTINGS, STATUSES};
use smr_model::ReplicaKey;

use crate::{
    Catalog, Error, Row, Source, Step,
    catalog::{Entry, Holding},
    outline,
    part::{Claim, Part},
    place::{NODE_TABLES, Place, Service},
};

/// What one worker sees. Its own rows take precedence over those of the [`Catalog`].
#[derive(Debug, Default)]
pub struct View {
    node: u64,
    /// The rows with its id in their key.
    own: BTreeMap<String, Arc<Row>>,
    parts: BTreeMap<Service, Part>,
    /// The rows of all parts, each with the number of parts that have it.
    private: BTreeMap<String, (Arc<Row>, usize)>,
    networks: Arc<BTreeSet<String>>,
    groups: BTreeSet<String>,
    outlined: BTreeSet<Service>,
    is_edge: bool,
}

/// The difference between two revisions of a [`View`].
#[derive(Debug, Default)]
pub struct Changes {
    /// The rows that are new, or may have changed.
    pub puts: Vec<Arc<Row>>,
    /// The keys that are gone, from the keyspace or only from the view.
    pub deletes: Vec<String>,
}

impl View {
    /// Computes a node's view at the catalog's revision, which `source` must have too.
    pub fn new(node: u64, catalog: &Catalog, source: &dyn Source) -> Result<Self, Error> {
        let mut view = Self { node, ..Self::default() };
        let mut ranges: Vec<_> = NODE_TABLES.iter().map(|it| it.key(node).range()).collect();
        ranges.push(EVENTS.under(node).range());
        ranges.push(smr_keyspace::VOLUME_DATA.under(node).range());
        ranges.push(smr_keyspace::VOLUME_REMOVALS.under(node).range());
        ranges.push(smr_keyspace::ASIDE_COPIES.under(node).range());
        ranges.push(smr_keyspace::SEEDED_FILES.under(node).range());
        for (service, holdings) in catalog.holdings.get(&node).into_iter().flatten() {
            for holding in holdings {
                if let Holding::Status(index) = holding {
                    let replica = ReplicaKey::new(&service.group, &service.name, *index);
                    ranges.push(STATUSES.key((&replica, node)).range());
                }
            }
            view.update_part(service, true, (catalog, source), &mut BTreeSet::new())?;
        }
        for range in ranges {
            let rows = source.rows(range)?;
            view.own.extend(rows.iter().map(|kv| (kv.key.clone(), outline::for_owner(kv))));
        }
        view.update_surroundings();
        let seen = catalog.services.iter().filter(|(service, entry)| view.sees(service, entry));
        view.outlined = seen.map(|(service, _)| Arc::clone(service)).collect();
        view.is_edge = view.has_edge_label();
        Ok(view)
    }

    /// Returns all rows.
    pub fn rows(&self, catalog: &Catalog) -> Vec<Arc<Row>> {
        let outlines = self.outlined.iter().filter_map(|it| catalog.services.get(it));
        let edge =
            catalog.edge.iter().filter(|it| self.is_edge && catalog.edge_row(it.0).is_some());
        let common = catalog.shared.iter().chain(outlines.flat_map(|it| &it.outline)).chain(edge);
        let is_replaced =
            |key: &String| self.own.contains_key(key) || self.private.contains_key(key);
        let common = common.filter(|(key, _)| !is_replaced(key)).map(|(_, row)| row);
        let private = self.private.values().map(|(row, _)| row);
        common.chain(self.own.values()).chain(private).cloned().collect()
    }

    /// Follows a step of the catalog. `source` must have the revision after it.
    pub fn follow(
        &mut self,
        step: &Step,
        catalog: &Catalog,
        source: &dyn Source,
    ) -> Result<Changes, Error> {
        let mut keys = BTreeSet::new();
        let mut outdated = self.outdated_parts(step, catalog);
        for (key, (place, own)) in &step.rows {
            let is_own = place.node == Some(self.node);
            if is_own {
                self.own.remove(key);
                self.own.extend(own.iter().map(|row| (key.clone(), Arc::clone(row))));
            }
            let is_outlined =
                place.outline_of.as_ref().is_some_and(|it| self.outlined.contains(it));
            if is_own || is_outlined || place.is_shared || (place.is_edge && self.is_edge) {
                keys.insert(key.clone());
            }
        }
        let has_parts_changed = !outdated.is_empty();
        while let Some((service, renders)) = outdated.pop_first() {
            self.update_part(&service, renders, (catalog, source), &mut keys)?;
        }
        let mut uncertain = step.services.iter().collect::<Vec<_>>();
        uncertain.extend(step.holdings.get(&self.node).into_iter().flatten());
        if has_parts_changed && self.update_surroundings() {
            uncertain.extend(catalog.services.keys());
        }
        for service in uncertain {
            let entry = catalog.services.get(service);
            let has_flipped = if entry.is_some_and(|entry| self.sees(service, entry)) {
                self.outlined.insert(Arc::clone(service))
            } else {
                self.outlined.remove(service)
            };
            if let Some(entry) = entry.filter(|_| has_flipped) {
                keys.extend(entry.outline.keys().cloned());
            }
        }
        if keys.contains(&*NODE_SETTINGS.key(self.node)) && self.is_edge != self.has_edge_label() {
            self.is_edge = !self.is_edge;
            keys.extend(catalog.edge.keys().cloned());
        }
        let mut changes = Changes::default();
        for key in keys {
            match self.row(&key, catalog) {
                Some(row) => changes.puts.push(Arc::clone(row)),
                None => changes.deletes.push(key),
            }
        }
        Ok(changes)
    }

    /// Returns the networks of the worker's replicas.
    pub fn networks(&self) -> &Arc<BTreeSet<String>> {
        &self.networks
    }

    /// Returns whether the worker serves routes itself.
    pub fn is_edge(&self) -> bool {
        self.is_edge
    }

    fn row<'a>(&'a self, key: &str, catalog: &'a Catalog) -> Option<&'a Arc<Row>> {
        let outline = || {
            let service = Place::of(key).outline_of.filter(|it| self.outlined.contains(it))?;
            catalog.services.get(&service)?.outline.get(key)
        };
        self.own
            .get(key)
            .or_else(|| self.private.get(key).map(|(row, _)| row))
            .or_else(|| catalog.shared.get(key))
            .or_else(outline)
            .or_else(|| catalog.edge_row(key).filter(|_| self.is_edge))
    }

    /// Returns the parts to read again, each with whether its replicas must be rendered again.
    fn outdated_parts(&self, step: &Step, catalog: &Catalog) -> BTreeMap<Service, bool> {
        let mut outdated = BTreeMap::new();
        for service in step.holdings.get(&self.node).into_iter().flatten() {
            let claim = Claim::of(catalog, self.node, service);
            if claim.as_ref() != self.parts.get(service).map(|part| &part.claim) {
                outdated.insert(Arc::clone(service), false);
            }
        }
        // A label can grant or withhold a backup target.
        if step.rows.contains_key(&*NODE_SETTINGS.key(self.node)) {
            outdated.extend(self.parts.keys().map(|service| (Arc::clone(service), true)));
        }
        for (place, _) in step.rows.values().filter(|_| !self.parts.is_empty()) {
            if let Some(service) = place.part_of.as_ref().filter(|it| self.parts.contains_key(*it))
            {
                outdated.entry(Arc::clone(service)).or_insert(false);
            }
            if let Some(key) = &place.referred_as {
                let users = self.parts.iter().filter(|(_, part)| part.inputs.contains(key));
                outdated.extend(users.map(|(service, _)| (Arc::clone(service), true)));
            }
        }
        outdated
    }

    /// Reads a part again, and adds the keys of the rows that this changes to `keys`.
    fn update_part(
        &mut self,
        service: &Service,
        renders: bool,
        state: (&Catalog, &dyn Source),
        keys: &mut BTreeSet<String>,
    ) -> Result<(), Error> {
        let Part { rows: old, references, .. } = self.parts.remove(service).unwrap_or_default();
        if let Some(claim) = Claim::of(state.0, self.node, service) {
            let known = if renders { Default::default() } else { references };
            let part = Part::read(state, (self.node, service), claim, known)?;
            for row in &part.rows {
                let key = &row.kv.key;
                let (before, count) = self.private.remove(key).unzip();
                if before.is_none_or(|before| !before.is_same(row)) {
                    keys.insert(key.clone());
                }
                self.private.insert(key.clone(), (Arc::clone(row), count.unwrap_or(0) + 1));
            }
            self.parts.insert(Arc::clone(service), part);
        }
        for key in old.iter().map(|row| &row.kv.key) {
            if let Some((_, count)) = self.private.get_mut(key).filter(|(_, count)| *count > 1) {
                *count -= 1;
            } else {
                self.private.remove(key);
                keys.insert(key.clone());
            }
        }
        Ok(())
    }

    /// Collects the networks and groups of all parts. Returns whether they have changed.
    fn update_surroundings(&mut self) -> bool {
        let all = |names: fn(&Part) -> &BTreeSet<String>| -> BTreeSet<String> {
            self.parts.values().flat_map(names).cloned().collect()
        };
        let (networks, groups) = (all(|it| &it.networks), all(|it| &it.groups));
        let has_changed = networks != *self.networks || groups != self.groups;
        (self.networks, self.groups) = (Arc::new(networks), groups);
        has_changed
    }

    fn sees(&self, service: &Service, entry: &Entry) -> bool {
        entry.public_rows > 0
            || self.parts.contains_key(service)
            || self.groups.contains(&service.group)
            || !entry.networks.is_disjoint(&self.networks)
    }

    fn has_edge_label(&self) -> bool {
        let settings = self.own.get(&*NODE_SETTINGS.key(self.node));
        settings.is_some_and(|row| NODE_SETTINGS.decode(&row.kv).is_ok_and(|it| it.is_edge()))
    }
}
