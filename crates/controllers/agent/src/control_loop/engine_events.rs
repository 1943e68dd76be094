//! Translates the engine's events and container lists for the controller.

use std::{net::IpAddr, sync::Arc, time::Duration};

use jiff::Timestamp;
use smr_engine::{Container, EngineEvent, EngineEventKind, Error, Role};
use smr_reconcile::ContainerSlot;
use smr_replicas::{ContainerChange, ContainerEvent, ListedContainer};
use tokio::time::Instant;

use super::{ControlLoop, Message, RETRY_DELAY};
use crate::{
    convert::{error_chain, health_text, observed_container},
    monitor::EngineStatus,
    one_offs,
};

impl ControlLoop {
    /// Schedules a container list within `delay`.
    pub(super) fn list_within(&mut self, delay: Duration) {
        if delay.is_zero() {
            return self.list();
        }
        let at = Instant::now() + delay;
        self.list_at = Some(self.list_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Lists all containers in the background.
    pub(super) fn list(&mut self) {
        if self.listing.is_some() {
            self.listing = Some(true);
            return;
        }
        self.listing = Some(false);
        let (engine, messages) = (Arc::clone(&self.deps.engine), self.deps.messages.clone());
        let (images, counter) = (Arc::clone(&self.images), self.controller.change_counter());
        tokio::spawn(async move {
            let containers = engine.list().await;
            if let Ok(containers) = &containers {
                images.fetch_digests(engine.as_ref(), containers).await;
            }
            let _ = messages.send(Message::Listed { change_counter: counter, containers });
        });
    }

    pub(super) fn engine_down(&mut self, why: &str) {
        let status = EngineStatus::Down(why.to_owned());
        if self.deps.status.send_replace(status.clone()) != status {
            tracing::warn!(error = %why, "the container engine is unreachable, waiting for it");
        }
        self.deps.desired.send_if_modified(|desired| std::mem::take(&mut desired.engine_up));
        self.executor.container_changes.announce(None);
        self.controller.engine_down(why);
    }

    /// Handles a container list that was requested when the change counter was `change_counter`.
    pub(super) fn apply_list(
        &mut self,
        change_counter: u64,
        containers: Result<Vec<Container>, Error>,
    ) {
        let list_again = self.listing.take() == Some(true);
        let containers = match containers {
            Ok(containers) => containers,
            Err(error) => {
                self.engine_down(&error_chain(&error));
                // Retry here: the monitor triggers a new list only if the event stream broke too.
                return self.list_within(RETRY_DELAY);
            }
        };
        self.executor.container_changes.announce(None);
        self.deps.routes.check_all(&containers);
        let managed: Vec<ListedContainer> =
            containers.iter().filter_map(|it| self.listed_container(it)).collect();
        if self.controller.apply_container_list(Timestamp::now(), change_counter, &managed) {
            tracing::info!(containers = containers.len(), "the container engine is reachable");
            one_offs::remove_leftovers(&self.deps.engine, &containers);
            self.deps.images.record_running(&containers);
            self.deps.status.send_replace(EngineStatus::Ready);
            self.deps.desired.send_modify(|desired| {
                desired.engine_up = true;
                desired.engine_epoch += 1;
            });
            self.volumes_changed();
        }
        if list_again {
            self.list();
        }
    }

    /// Converts a container for the controller. Returns `None` for unmanaged and one-off
    /// containers.
    pub(super) fn listed_container(&self, container: &Container) -> Option<ListedContainer> {
        let owner = container.ownership.as_ref()?;
        let role = match owner.role {
            Role::Main => smr_reconcile::Role::Main,
            Role::Init => smr_reconcile::Role::Init,
            Role::OneOff => return None,
        };
        // An `engineName` may look like the name of a previous container.
        let suffix = container.name.strip_prefix(&owner.replica.generated_name());
        let as_text = |(network, ip): (&String, &IpAddr)| (network.clone(), ip.to_string());
        Some(ListedContainer {
            replica: owner.replica.clone(),
            part: ContainerSlot::classify(role, suffix.unwrap_or_default()),
            observed: observed_container(container),
            addresses: container.addresses.iter().map(as_text).collect(),
            addresses_v6: container.addresses_v6.iter().map(as_text).collect(),
            images: self.images.digests(&container.image_id),
        })
    }

    pub(super) fn engine_event(&mut self, event: &EngineEvent) {
        let change = match &event.kind {
            EngineEventKind::NetworksChanged => return self.deps.network_changes.send_replace(()),
            EngineEventKind::VolumeCreated(_) => return self.volumes_changed(),
            EngineEventKind::VolumeRemoved(name) => {
                self.volumes_changed();
                return self.volume_removed(name);
            }
            EngineEventKind::Created => return,
            EngineEventKind::Health(health) => ContainerChange::Health(health_text(*health)),
            EngineEventKind::Started => ContainerChange::Started,
            EngineEventKind::Signalled => ContainerChange::Signalled,
            EngineEventKind::Died(code) => ContainerChange::Died(*code),
            EngineEventKind::OutOfMemory => ContainerChange::OutOfMemory,
            EngineEventKind::Removed => ContainerChange::Removed,
            EngineEventKind::Paused => ContainerChange::Paused,
            EngineEventKind::Unpaused => ContainerChange::Unpaused,
            EngineEventKind::Connected(_) => ContainerChange::Connected,
            EngineEventKind::Disconnected(_) => ContainerChange::Disconnected,
        };
        self.executor.container_changes.announce(Some(&event.container_id));
        self.controller.container_changed(&ContainerEvent {
            container: event.container_id.clone(),
            replica: event.ownership.as_ref().map(|owner| owner.replica.clone()),
            time: event.time,
            change,
        });
    }

    /// Tells the volume lister that the engine's volumes changed.
    fn volumes_changed(&self) {
        let revision = self.controller.revision();
        self.deps.volume_query.send_modify(|it| it.request_refresh(revision));
    }

    fn volume_removed(&self, name: &str) {
        let control = self.deps.control.clone();
        let name = name.to_owned();
        tokio::spawn(
            async move { crate::volume_checks::report_deletion(&control, &name, false).await },
        );
    }
}
