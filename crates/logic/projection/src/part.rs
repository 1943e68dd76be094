//! The rows that a worker gets because it has, or had, replicas of one object.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use smr_keyspace::{
    COPIES, HISTORY, HOLDS, JOB_RUNS, KEPT_FILES, LOCATIONS, OBJECTS, PROJECT_RESTORES, RESTARTS,
    RUNS,
};
use smr_model::{Kind, ReplicaKey, ServiceKey};
use smr_state::KeyRange;

use crate::{
    Catalog, Error, Row, Source,
    catalog::{Holding, is_shared_network},
    outline,
    place::{Place, Service},
};

/// What a worker's holdings of one object entitle it to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Claim {
    /// The index and generation of each assigned replica.
    assigned: BTreeSet<(u32, u64)>,
    /// Whether it may have a container. Otherwise it has only data.
    is_active: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Part {
    pub(crate) claim: Claim,
    pub(crate) rows: Vec<Arc<Row>>,
    /// The keys whose changes make it render the replicas again.
    pub(crate) inputs: BTreeSet<String>,
    /// The networks and groups whose objects it sees in outline.
    pub(crate) networks: BTreeSet<String>,
    pub(crate) groups: BTreeSet<String>,
    pub(crate) references: References,
}

/// [`Source::references`] by index and generation.
pub(crate) type References = BTreeMap<(u32, u64), BTreeSet<String>>;

impl Claim {
    /// Returns `None` if the node has nothing of the service.
    pub(crate) fn of(catalog: &Catalog, node: u64, service: &Service) -> Option<Self> {
        let current = catalog.services.get(service).map(|it| &it.uid);
        let mut claim = Self::default();
        for holding in catalog.holdings.get(&node)?.get(service)? {
            claim.is_active |= matches!(holding, Holding::Assignment { .. } | Holding::Status(_));
            // An assignment outlives its object for a moment, and the name may be in use again.
            if let Holding::Assignment { index, generation, uid }
            | Holding::Successor { index, generation, uid, .. } = holding
                && Some(uid) == current
            {
                claim.assigned.insert((*index, *generation));
            }
        }
        Some(claim)
    }
}

impl Part {
    /// Reads the rows of a claim. `known` has the references that are still valid.
    pub(crate) fn read(
        (catalog, source): (&Catalog, &dyn Source),
        (node, service): (u64, &Service),
        claim: Claim,
        mut known: References,
    ) -> Result<Self, Error> {
        let (ServiceKey { group, name }, object) = (&**service, service.object());
        let mut part = Self { inputs: [OBJECTS.path(&object)].into(), ..Self::default() };
        let is_assigned = !claim.assigned.is_empty();
        for kv in source.rows(OBJECTS.key(&object).range())? {
            part.rows.push(if is_assigned { Row::whole(kv) } else { outline::masked(&kv) });
        }
        for kv in source.rows(HISTORY.under(&object).range())? {
            let generation = HISTORY.key_of(&kv).map(|(_, generation)| generation);
            let runs = claim.assigned.iter().any(|(_, it)| Some(*it) == generation);
            part.rows.push(if runs { Row::whole(kv) } else { outline::masked(&kv) });
        }
        let mut ranges = vec![
            COPIES.of_service(group, name).range(),
            HOLDS.key((group, name)).range(),
            JOB_RUNS.of_service(group, name).range(),
            LOCATIONS.of_service(group, name).range(),
            RESTARTS.of_service(group, name).range(),
            RUNS.of_service(group, name).range(),
        ];
        part.inputs.insert(PROJECT_RESTORES.path(group));
        ranges.push(PROJECT_RESTORES.key(group).range());
        ranges.extend(is_assigned.then(|| KEPT_FILES.under((group, name)).range()));
        // Also for a replica that leaves, whose last writes have yet to be saved.
        ranges.push(smr_keyspace::REPLICA_FILES.of_service(group, name).range());
        for &(index, generation) in &claim.assigned {
            let replica = ReplicaKey::new(group, name, index);
            let render = || source.references(&replica, generation, node);
            let keys = known.remove(&(index, generation)).map_or_else(render, Ok)?;
            part.references.insert((index, generation), keys);
        }
        for key in part.references.values().flatten().collect::<BTreeSet<_>>() {
            part.inputs.extend(Place::of(key.trim_end_matches(smr_keyspace::WITHHELD)).referred_as);
            match OBJECTS.parse(key).filter(|it| it.kind == Kind::Network) {
                Some(network) => drop(part.networks.insert(network.name)),
                None if key.ends_with(smr_keyspace::WITHHELD) => {}
                None => ranges.push(KeyRange::key(key)),
            }
        }
        for range in ranges {
            part.rows.extend(source.rows(range)?.into_iter().map(Row::whole));
        }
        if let Some(entry) = catalog.services.get(service).filter(|_| claim.is_active) {
            part.networks.extend(entry.networks.iter().cloned());
            part.groups.extend(entry.groups.iter().chain([group]).cloned());
        }
        part.networks.retain(|name| is_shared_network(name));
        Ok(Self { claim, ..part })
    }
}
