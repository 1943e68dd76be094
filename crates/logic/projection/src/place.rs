//! Decides from its key which workers a row concerns.

use std::sync::Arc;

use smr_keyspace::{
    ASSIGNMENTS, AUTHORITIES, COPIES, EVENTS, HISTORY, HOLDS, IMAGES, INSTANCES, INVENTORIES,
    JOB_RUNS, KEPT_FILES, KEY_REQUESTS, LOCATIONS, NODE_SETTINGS, NODES, OBJECTS, PROJECT_NAMES,
    PROJECT_RESTORES, PROJECTS, PULLED_IMAGES, RESTARTS, RUNS, Raw, SERVICE_ADDRESSES, SITES,
    STATUSES, STOPS, TROUBLES, TRUST, Table, VOLUME_DATA, VOLUME_REMOVALS, VOLUMES, WorkerView,
    service_of, table_of,
};
use smr_model::{Kind, ObjectKey, ReplicaKey, ServiceKey};

/// The group and name of a `containers` object.
pub(crate) type Service = Arc<ServiceKey>;

/// The tables with one row for each node, which only that worker gets.
pub(crate) const NODE_TABLES: [Table<u64, Raw>; 8] = [
    INSTANCES.view(),
    INVENTORIES.view(),
    KEY_REQUESTS.view(),
    NODES.view(),
    NODE_SETTINGS.view(),
    TROUBLES.view(),
    TRUST.view(),
    VOLUMES.view(),
];

/// The ways in which a row gets into views. The default is none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Place {
    /// Every worker gets it.
    pub(crate) is_shared: bool,
    /// It is in the outline of this service.
    pub(crate) outline_of: Option<Service>,
    /// The workers that have replicas of this service get it.
    pub(crate) part_of: Option<Service>,
    /// This worker gets it.
    pub(crate) node: Option<u64>,
    /// It, or a version of it, is an input of the replicas that refer to this key.
    pub(crate) referred_as: Option<String>,
    /// Edge workers may get it.
    pub(crate) is_edge: bool,
}

impl Place {
    pub(crate) fn of(key: &str) -> Self {
        match table_of(key).map_or(WorkerView::Nothing, |table| table.rules.worker) {
            WorkerView::Nothing => Self::default(),
            WorkerView::Whole => Self { is_shared: true, ..Self::default() },
            WorkerView::Own | WorkerView::Projected => Self::of_partial_table(key),
        }
    }

    fn of_partial_table(key: &str) -> Self {
        let none = Self::default();
        if let Some((replica, node)) = STATUSES.parse(key) {
            return Self { outline_of: Some(service(replica)), node: Some(node), ..none };
        }
        if let Some(object) = OBJECTS.parse(key) {
            return Self {
                is_shared: matches!(object.kind, Kind::Network | Kind::Volume),
                outline_of: service_of_object(&object),
                is_edge: matches!(object.kind, Kind::Custom | Kind::Certkey | Kind::Httpauth),
                referred_as: Some(key.to_owned()),
                ..none
            };
        }
        if let Some((object, _)) = HISTORY.parse(key) {
            return Self { referred_as: Some(OBJECTS.path(&object)), ..none };
        }
        let outlined = || STOPS.parse(key).or_else(|| SERVICE_ADDRESSES.parse(key)).map(Arc::new);
        let replica = || {
            RESTARTS
                .parse(key)
                .or_else(|| RUNS.parse(key))
                .or(LOCATIONS.parse(key))
                .or_else(|| smr_keyspace::REPLICA_FILES.parse(key))
                .or_else(|| Some(JOB_RUNS.parse(key)?.0))
                .or_else(|| Some(COPIES.parse(key)?.0))
        };
        let object = || HOLDS.parse(key).or_else(|| Some(KEPT_FILES.parse(key)?.0)).map(Arc::new);
        let node = || {
            NODE_TABLES
                .iter()
                .find_map(|table| table.parse(key))
                .or_else(|| Some(VOLUME_DATA.parse(key)?.0))
                .or_else(|| Some(VOLUME_REMOVALS.parse(key)?.0))
                .or_else(|| Some(smr_keyspace::ASIDE_COPIES.parse(key)?.0))
                .or_else(|| Some(smr_keyspace::SEEDED_FILES.parse(key)?.0))
        };
        Self {
            is_shared: key == AUTHORITIES.as_str(),
            outline_of: ASSIGNMENTS.parse(key).map(service).or_else(outlined),
            part_of: replica().map(service).or_else(object),
            node: EVENTS.parse(key).map(|(node, _)| node).or_else(node),
            referred_as: (IMAGES.contains(key)
                || PULLED_IMAGES.contains(key)
                || PROJECT_RESTORES.contains(key)
                || PROJECTS.contains(key)
                || PROJECT_NAMES.contains(key))
            .then(|| key.to_owned()),
            is_edge: SITES.contains(key),
        }
    }
}

pub(crate) fn service(replica: ReplicaKey) -> Service {
    Arc::new(ServiceKey::new(replica.group, replica.name))
}

fn service_of_object(object: &ObjectKey) -> Option<Service> {
    service_of(object).map(|(group, name)| Arc::new(ServiceKey::new(group, name)))
}
