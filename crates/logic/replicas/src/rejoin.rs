//! Reconnects containers that were externally disconnected from one of their networks.

use std::collections::BTreeSet;

use smr_model::{EngineState, ObjectKey, Spec};
use smr_reconcile::{ContainerSlot, RenderedTarget};

use crate::{
    Command, Controller, ListedContainer, Records, controller::LIST_RETRY_DELAY,
    node_state::NodeState,
};

impl<R: Records> Controller<R> {
    /// Queues a reconnect for each listed container that is missing from a network.
    pub(crate) fn rejoin(&mut self, containers: &[ListedContainer], listed_at: u64) {
        let mut is_any_disconnected = false;
        for container in containers.iter().filter(|it| it.part != ContainerSlot::Init) {
            let key = &container.replica;
            let Some(entry) = self.state.entries.get(key) else { continue };
            let desired = entry.replica.wanted.as_ref();
            let target = desired.and_then(|desired| desired.target.as_ref().ok()).cloned();
            let Some(target) = target.filter(|it| it.main_hash == container.observed.spec_hash)
            else {
                continue;
            };
            // A kept container may be about to join a new network, or have joined it since the list.
            let is_updating = entry.replica.has_pending_update()
                || (entry.replica.status.run.is_some() && entry.changed_at > listed_at);
            let networks = if entry.replica.is_changing() || is_updating {
                Vec::new()
            } else {
                self.state.disconnected_networks(container, &target)
            };
            let disconnected = (!networks.is_empty()).then(|| {
                format!("the container was disconnected from network `{}`", networks.join("`, `"))
            });
            if let Some(entry) = self.state.entries.get_mut(key)
                && entry.disconnected != disconnected
            {
                entry.disconnected = disconnected;
                self.dirty.insert(key.clone());
            }
            if networks.is_empty() {
                continue;
            }
            is_any_disconnected = true;
            self.commands.push(Command::Reconnect {
                key: key.clone(),
                container: container.observed.id.clone(),
                spec: Box::new(target.rendered.main.clone()),
                networks,
            });
        }
        if is_any_disconnected {
            self.commands.push(Command::List(LIST_RETRY_DELAY));
        }
    }

    /// Sets the networks whose bridge has disappeared. Replicas on them have no connectivity.
    pub fn networks_lost(&mut self, lost: &BTreeSet<ObjectKey>) {
        if self.state.lost_bridges == *lost {
            return;
        }
        let changed: Vec<ObjectKey> =
            self.state.lost_bridges.symmetric_difference(lost).cloned().collect();
        self.state.lost_bridges.clone_from(lost);
        for object in changed {
            self.dirty.extend(self.state.affected_by(&object));
        }
    }
}

impl<R: Records> NodeState<R> {
    /// Returns the managed networks that a running container should be connected to but is not.
    fn disconnected_networks(
        &self,
        container: &ListedContainer,
        target: &RenderedTarget,
    ) -> Vec<String> {
        let mode = target.rendered.main.network_mode.as_str();
        let is_attachable = !matches!(mode, "host" | "none") && !mode.starts_with("container:");
        if container.observed.state != EngineState::Running || !is_attachable {
            return Vec::new();
        }
        // With other drivers, a connected container may have no address.
        let has_addresses = |key: &ObjectKey| match self.object(key).map(|it| &it.definition.spec) {
            Some(Spec::Network(spec)) => matches!(spec.driver.as_str(), "" | "bridge" | "overlay"),
            _ => false,
        };
        let exists = |name: &str| {
            target.rendered.needs.iter().any(|it| {
                it.name == name && has_addresses(it) && self.infrastructure.get(it) == Some(&Ok(()))
            })
        };
        let listed = target.rendered.main.networks.iter().map(|it| it.network.clone());
        listed.filter(|name| !container.addresses.contains_key(name) && exists(name)).collect()
    }
}
