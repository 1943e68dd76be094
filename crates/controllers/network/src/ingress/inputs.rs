//! Reads everything that the plan for ports and routes depends on into one value.
//!
//! Several sources can change at once, and only one of them ends a wait. So the reason for waking
//! up decides nothing: the loop compares the whole value with the one that it last planned with.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use smr_agent::{HostPorts, Networks};
use smr_control::{Control, Reflector};
use smr_endpoints::LocalEndpoints;
use smr_ingress::Exposures;
use smr_mesh::TransitPath;
use tokio::sync::watch;

use super::{Ingress, route_relays::RouteRelays};

/// The inputs of one plan.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Inputs {
    /// Stands for [`Sources::exposures`], which is too large to copy and compare at each change.
    exposures_version: u64,
    pub(super) down_after: Option<Duration>,
    pub(super) local: Arc<LocalEndpoints>,
    pub(super) networks: Networks,
    /// The ports that Docker binds for local replicas.
    pub(super) docker_ports: HostPorts,
    pub(super) transit: Option<TransitPath>,
    pub(super) unreachable: BTreeSet<u64>,
    pub(super) relays: RouteRelays,
    pub(super) has_leader: bool,
}

/// The caches and channels that the inputs come from.
pub(super) struct Sources {
    control: Control,
    pub(super) exposures: Exposures,
    exposure_changes: Reflector,
    exposures_version: u64,
    relays: RouteRelays,
    relay_changes: Reflector,
    local: watch::Receiver<Arc<LocalEndpoints>>,
    pub(super) networks: watch::Receiver<Networks>,
    docker_ports: watch::Receiver<HostPorts>,
    pub(super) transit: watch::Receiver<Option<TransitPath>>,
    unreachable: watch::Receiver<BTreeSet<u64>>,
    leadership: watch::Receiver<smr_store::Leadership>,
}

impl Sources {
    /// Subscribes to all sources. Call [`load`](Self::load) next.
    pub(super) fn new(ingress: &Ingress) -> Self {
        let (control, shared) = (&ingress.context.control, &ingress.context.shared);
        Self {
            control: control.clone(),
            exposures: Exposures::default(),
            exposure_changes: Reflector::for_cache::<Exposures>(control.store())
                .without(control.objects().withheld()),
            exposures_version: 0,
            relays: RouteRelays::default(),
            relay_changes: RouteRelays::changes(control),
            local: ingress.local.clone(),
            networks: ingress.networks.clone(),
            docker_ports: ingress.docker_ports.clone(),
            transit: shared.watch_transit_path(),
            unreachable: shared.unreachable_nodes(),
            leadership: control.store().leadership(),
        }
    }

    /// Reads the stored state.
    pub(super) async fn load(&mut self) {
        self.relay_changes.changed().await;
        self.relays.update(&self.control);
        self.exposure_changes.update(&mut self.exposures).await;
    }

    pub(super) fn read(&mut self) -> Inputs {
        self.exposures_version += u64::from(self.exposures.take_changed());

        // Each value has its own statement, so that no two channels are locked at once.
        let local = Arc::clone(&self.local.borrow_and_update());
        let networks = self.networks.borrow_and_update().clone();
        let docker_ports = self.docker_ports.borrow_and_update().clone();
        let transit = self.transit.borrow_and_update().clone();
        let unreachable = self.unreachable.borrow_and_update().clone();
        let has_leader = self.leadership.borrow_and_update().leader.is_some();
        Inputs {
            exposures_version: self.exposures_version,
            down_after: self.exposures.down_after(),
            local,
            networks,
            docker_ports,
            transit,
            unreachable,
            relays: self.relays.clone(),
            has_leader,
        }
    }

    /// Waits until any source may have changed. This is cancel safe.
    pub(super) async fn changed(&mut self) {
        tokio::select! {
            () = self.exposure_changes.update(&mut self.exposures) => {}
            () = self.relay_changes.changed() => self.relays.update(&self.control),
            Ok(()) = self.local.changed() => {}
            Ok(()) = self.networks.changed() => {}
            Ok(()) = self.docker_ports.changed() => {}
            Ok(()) = self.transit.changed() => {}
            Ok(()) = self.unreachable.changed() => {}
            Ok(()) = self.leadership.changed() => {}
        }
    }
}
