//! A replica together with controller state that the planner does not need.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use jiff::Timestamp;
use smr_model::{EngineState, Mask, ObjectKey, Reason, ReplicaStatus};
use smr_reconcile::{
    Action, ActionKind, ContainerSlot, Outcome, RenderedTarget, Replica, record_outcome,
};

use crate::ListedContainer;

/// Addresses by network name.
pub(crate) type Addresses = BTreeMap<String, String>;

pub(crate) struct ReplicaEntry {
    pub(crate) replica: Replica,
    /// The cached rendering and its inputs.
    pub(crate) rendering: Option<Rendering>,
    /// The confidential values of its renderings.
    pub(crate) mask: Mask,
    /// The scheduled wakeup.
    pub(crate) wake_at: Option<Timestamp>,
    /// Status as last reported.
    pub(crate) reported: Option<ReplicaStatus>,
    /// The change counter at the last action or event. Container lists from before it are stale.
    pub(crate) changed_at: u64,
    /// The groups that contain its dependencies.
    pub(crate) dependency_groups: BTreeSet<String>,
    /// Addresses of its containers, by id.
    pub(crate) addresses: BTreeMap<String, Addresses>,
    /// IPv6 addresses of the containers in `addresses`, by id.
    addresses_v6: BTreeMap<String, Addresses>,
    /// The addresses last published through
    /// [`Controller::take_address_changes`](crate::Controller::take_address_changes).
    pub(crate) published_addresses: BTreeMap<String, Addresses>,
    /// Image digests, by container id.
    pub(crate) images: BTreeMap<String, Vec<String>>,
    /// Containers that the action in progress is stopping.
    pub(crate) stopping: BTreeSet<String>,
    /// The status message for a running container that was disconnected from a network.
    pub(crate) disconnected: Option<String>,
    /// The containers whose namespaces its main container has joined, by name.
    pub(crate) joined: BTreeMap<String, OwnerRun>,
    /// Its volume record when it last planned a claim. The watch may deliver the new record first.
    pub(crate) claimed_from: smr_model::ReplicaVolumes,
    pub(crate) seed_sync: SeedSync,
    pub(crate) secret_rewrite: SecretRewrite,
    /// The check that the driver repeats for it.
    pub(crate) primary_check: Option<crate::PrimaryCheck>,
}

pub(crate) struct Rendering {
    pub(crate) uid: String,
    pub(crate) generation: u64,
    pub(crate) used: BTreeSet<ObjectKey>,
    pub(crate) target: Result<Arc<RenderedTarget>, Reason>,
    /// The container's digest without image pinning; `None` if no image is pinned.
    pub(crate) unpinned_hash: Option<String>,
}

/// One run of a container that owns a namespace.
pub(crate) struct OwnerRun {
    pub(crate) id: String,
    pub(crate) started_at: Option<Timestamp>,
}

/// The progress of rewriting a replica's secrets.
#[derive(Default)]
pub(crate) struct SecretRewrite {
    /// The container id and rendered spec of the last rewrite; `None` if it failed.
    pub(crate) last: Option<(String, Arc<RenderedTarget>)>,
    /// Whether a rewrite is in progress. Only one runs at a time, so that an older value cannot
    /// overwrite a newer one.
    pub(crate) is_running: bool,
    /// The last reported error, which retries do not report again.
    pub(crate) error: Option<String>,
}

/// The progress of syncing a replica's seeds.
#[derive(Default)]
pub(crate) struct SeedSync {
    /// The rendering of the last sync, unless it failed.
    pub(crate) last: Option<Arc<RenderedTarget>>,
    /// Only one sync runs at a time, so that older files cannot overwrite newer ones.
    pub(crate) is_running: bool,
    /// What the last sync has added to the warnings in the status.
    pub(crate) warnings: Vec<String>,
    /// A newer rendering is waiting for the running sync to finish.
    pub(crate) is_outdated: bool,
}

impl Rendering {
    /// Returns whether a change of this object outdates it. A network may be named without its group.
    pub(crate) fn depends_on(&self, object: &ObjectKey) -> bool {
        let without_group = || ObjectKey::new(object.kind, "", &object.name);
        self.used.contains(object)
            || (object.kind == smr_model::Kind::Network && self.used.contains(&without_group()))
    }
}

impl ReplicaEntry {
    pub(crate) fn new(status: ReplicaStatus) -> Self {
        Self {
            replica: Replica::new(status),
            rendering: None,
            mask: Mask::default(),
            wake_at: None,
            reported: None,
            changed_at: 0,
            dependency_groups: BTreeSet::new(),
            addresses: BTreeMap::new(),
            addresses_v6: BTreeMap::new(),
            published_addresses: BTreeMap::new(),
            images: BTreeMap::new(),
            stopping: BTreeSet::new(),
            disconnected: None,
            joined: BTreeMap::new(),
            claimed_from: smr_model::ReplicaVolumes::default(),
            seed_sync: SeedSync::default(),
            secret_rewrite: SecretRewrite::default(),
            primary_check: None,
        }
    }

    /// Copies the serving container's addresses into the status.
    pub(crate) fn update_serving(&mut self) {
        // The engine is unreachable: keep the last known addresses.
        if self.replica.engine_down.is_some() {
            return;
        }
        let serving = self.replica.serving().filter(|id| !self.stopping.contains(*id));
        let addresses = serving.and_then(|id| self.addresses.get(id));
        self.addresses_v6.retain(|id, _| self.addresses.contains_key(id));
        let addresses_v6 = serving.and_then(|id| self.addresses_v6.get(id));
        self.replica.status.serving = addresses.cloned().unwrap_or_default();
        self.replica.status.serving_v6 = addresses_v6.cloned().unwrap_or_default();
    }

    /// Applies the observed state of a started container before the start's outcome arrives.
    pub(crate) fn started(&mut self, container: &ListedContainer) {
        let observed = &container.observed;
        self.set_addresses(&observed.id, container.addresses.clone());
        self.set_addresses_v6(container);
        if let Some(main) = self.replica.main.as_mut().filter(|main| main.id == observed.id) {
            main.details.clone_from(&observed.details);
        }
        if self.replica.status.run.is_some() {
            return;
        }
        let main = self.replica.main.as_mut().filter(|main| main.id == observed.id);
        let is_starting = |state| matches!(state, EngineState::Created | EngineState::Running);
        if let Some(main) = main.filter(|main| is_starting(main.state))
            && observed.state == EngineState::Running
        {
            main.state = observed.state;
            main.started_at = observed.started_at;
        }
    }

    /// Records the outcome of an action. The exit event of a container that the action removed may
    /// arrive later and then matches no slot, so its addresses are released here.
    pub(crate) fn record_outcome(&mut self, now: Timestamp, kind: ActionKind, outcome: Outcome) {
        let container_ids = |replica: &Replica| {
            ContainerSlot::ALL.map(|slot| replica.container(slot).map(|it| it.id.clone()))
        };
        let before = container_ids(&self.replica);
        record_outcome(now, &mut self.replica, kind, outcome);
        let after = container_ids(&self.replica);
        for id in before.iter().filter(|id| !after.contains(id)).flatten() {
            self.addresses.remove(id);
        }
    }

    /// Sets a container's addresses and returns whether they changed.
    pub(crate) fn set_addresses(&mut self, id: &str, addresses: Addresses) -> bool {
        if self.replica.main.as_ref().is_some_and(|main| main.id == id) {
            self.replica.status.addresses.clone_from(&addresses);
        }
        self.addresses.insert(id.to_owned(), addresses.clone()) != Some(addresses)
    }

    /// Sets a container's IPv6 addresses and returns whether they changed.
    pub(crate) fn set_addresses_v6(&mut self, container: &ListedContainer) -> bool {
        let (id, addresses) = (container.observed.id.clone(), &container.addresses_v6);
        self.addresses_v6.insert(id, addresses.clone()).unwrap_or_default() != *addresses
    }
}

/// Returns the ids of the containers that an action stops.
pub(crate) fn stopped_by(action: &Action) -> BTreeSet<String> {
    match action {
        Action::Stop { id, .. } | Action::RemoveOld { id, .. } => BTreeSet::from([id.clone()]),
        Action::Remove { ids, .. } => ids.iter().cloned().collect(),
        _ => BTreeSet::new(),
    }
}
