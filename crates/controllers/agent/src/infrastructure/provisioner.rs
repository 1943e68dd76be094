//! Creates or verifies one network or volume and returns the outcome.

use ipnet::IpNet;
use smr_engine::{
    ContainerEngine, Ensured, Error, ErrorClass, Network, NetworkOutcome, NetworkRequest,
    VolumeRequest,
};
use smr_model::{MadeState, ObjectKey};

use super::work_queue::{Outcome, Request};
use crate::{
    convert::error_chain,
    host::Host,
    network::{BRIDGE, BRIDGE_NAME_OPTION, CLUSTER, cluster_network},
};

/// The engine and host handles for creating networks and volumes.
#[derive(Clone, Copy)]
pub(super) struct Provisioner<'a> {
    pub(super) control: &'a smr_control::Control,
    pub(super) engine: &'a dyn ContainerEngine,
    pub(super) host: Option<&'a dyn Host>,
}

impl Outcome {
    fn new(state: MadeState, message: impl Into<String>) -> Self {
        let retry = !matches!(state, MadeState::Ready | MadeState::Unused);
        Self { state, message: message.into(), retry }
    }

    fn ready() -> Self {
        Self::new(MadeState::Ready, "")
    }

    fn failed(error: &Error) -> Self {
        let state = match error.class() {
            ErrorClass::Unavailable => MadeState::Waiting,
            _ => MadeState::Failed,
        };
        Self::new(state, error_chain(error))
    }
}

impl Provisioner<'_> {
    pub(super) async fn ensure(self, key: &ObjectKey, request: &Request) -> Outcome {
        match request {
            Request::Network(request) => self.ensure_local_network(request).await,
            Request::Overlay(request, is_lost) => self.ensure_overlay(key, request, *is_lost).await,
            Request::PendingCluster(why) => self.without_subnet(why).await,
            Request::Volume(request, is_used) => {
                let mut mask = smr_model::Mask::default();
                for (option, value) in request.options.iter().filter(|it| it.0 != "type") {
                    mask.add_input(&format!("spec.driver_opts.{option}"), value);
                }
                let outcome = self.ensure_volume(request, *is_used).await;
                Outcome { message: mask.foreign(&outcome.message), ..outcome }
            }
        }
    }

    /// Ensures a node-local network.
    async fn ensure_local_network(self, request: &NetworkRequest) -> Outcome {
        match self.range_conflict(request).await {
            Ok(None) => {}
            Ok(Some(why)) => return Outcome::new(MadeState::Failed, why),
            Err(error) => return Outcome::failed(&error),
        }
        let mut outcome = self.engine.ensure_network(request).await;
        if let Ok(found) = &outcome
            && let Ensured::Differs(differences) = &found.ensured
        {
            let message = differences.join("; ");
            if !found.ours {
                let message = format!(
                    "network `{}` already exists on the engine and was not created by smr, so it is used as is: \
                     {message}",
                    request.name
                );
                return Outcome::new(MadeState::Differs, message);
            }
            if let Err(error) = self.engine.remove_network(&request.name).await {
                let why = if error.class() == ErrorClass::Conflict {
                    "it will be recreated once no containers are connected to it".to_owned()
                } else {
                    error_chain(&error)
                };
                return Outcome::new(MadeState::Differs, format!("{message}; {why}"));
            }
            outcome = self.engine.ensure_network(request).await;
        }
        match outcome {
            Ok(found) if found.ensured == Ensured::Created && request.subnet.is_empty() => {
                self.check_auto_subnet(request).await
            }
            Ok(_) => Outcome::ready(),
            Err(error) => Outcome::failed(&error),
        }
    }

    /// Returns the reason that the network's range conflicts with the host. A network that already
    /// has this range is accepted.
    async fn range_conflict(self, request: &NetworkRequest) -> Result<Option<String>, Error> {
        let (Some(host), Ok(range)) = (self.host, request.subnet.parse::<IpNet>()) else {
            return Ok(None);
        };
        if !matches!(request.driver.as_str(), "" | BRIDGE) {
            return Ok(None);
        }
        let existing = self.engine.network(&request.name).await?;
        if existing.as_ref().is_some_and(|it| it.subnets.contains(&request.subnet)) {
            return Ok(None);
        }
        let bridge = existing.as_ref().map(bridge_name);
        Ok(host.range_conflict(range, bridge.as_deref()).await)
    }

    /// Checks a range that the engine chose. The engine avoids directly attached networks, but not
    /// routed ones.
    async fn check_auto_subnet(self, request: &NetworkRequest) -> Outcome {
        let (Some(host), Ok(Some(created))) = (self.host, self.engine.network(&request.name).await)
        else {
            return Outcome::ready();
        };
        if created.driver != BRIDGE {
            return Outcome::ready();
        }
        let bridge = bridge_name(&created);
        for range in created.subnets.iter().filter_map(|subnet| subnet.parse::<IpNet>().ok()) {
            let Some(why) = host.range_conflict(range, Some(&bridge)).await else { continue };
            if let Err(error) = self.engine.remove_network(&request.name).await {
                return Outcome::failed(&error);
            }
            let message =
                format!("the engine chose its address range: {why}; set `ipv4AddressPool`");
            return Outcome::new(MadeState::Failed, message);
        }
        Outcome::ready()
    }

    /// Ensures a network that spans nodes. It is recreated only if its subnet or driver changed,
    /// and containers never get addresses outside the node's subnet.
    async fn ensure_overlay(
        self,
        key: &ObjectKey,
        request: &NetworkRequest,
        is_lost: bool,
    ) -> Outcome {
        let (differences, ours) = match self.engine.ensure_network(request).await {
            Ok(NetworkOutcome { ensured: Ensured::Differs(differences), ours, .. }) => {
                (differences, ours)
            }
            Ok(found) if found.ensured == Ensured::Existed && is_lost => {
                return self.restore_bridge(request).await;
            }
            Ok(_) => return Outcome::ready(),
            Err(error) => return Outcome::failed(&error),
        };
        let message = differences.join("; ");

        if !ours && *key == cluster_network() {
            return match self.remove_foreign_cluster().await {
                Ok(()) => self.recreate_network(request).await,
                Err(outcome) => outcome,
            };
        }
        if !ours {
            return self.name_conflict(&request.name).await;
        }

        let must_recreate = differences
            .iter()
            .any(|it| it.starts_with("address range") || it.starts_with("driver"));
        if !must_recreate {
            tracing::debug!(network = %request.name, differs = %message, "leaving the network unchanged");
            return if is_lost { self.restore_bridge(request).await } else { Outcome::ready() };
        }

        if self.engine.remove_network(&request.name).await.is_ok() {
            tracing::info!(network = %request.name, differs = %message, "recreating the network");
            return self.recreate_network(request).await;
        }
        let message = format!(
            "network `{}` on the engine does not match this node's current subnet ({message}); it will be recreated \
             once no containers are connected to it",
            request.name
        );
        Outcome::new(MadeState::Waiting, message)
    }

    /// Creates a network whose predecessor has just been removed.
    async fn recreate_network(self, request: &NetworkRequest) -> Outcome {
        match self.engine.ensure_network(request).await {
            Ok(_) => Outcome::ready(),
            Err(error) => Outcome::failed(&error),
        }
    }

    /// Returns the failure for a name that belongs to a network that smr did not create.
    async fn name_conflict(self, name: &str) -> Outcome {
        let existing = self.engine.network(name).await.ok().flatten();
        let project = existing
            .and_then(|existing| existing.labels.get(smr_model::COMPOSE_PROJECT_LABEL).cloned());
        let message = match project {
            Some(project) => format!(
                "network `{name}` already exists and belongs to the Compose project `{project}`; move that \
                 into the cluster with `smrctl apply . --take-over`"
            ),
            None => {
                format!(
                    "network `{name}` already exists and was not created by smr; remove it with `docker network rm`"
                )
            }
        };
        Outcome::new(MadeState::Failed, message)
    }

    /// Recreates the deleted bridge of a network that still exists in the engine.
    async fn restore_bridge(self, request: &NetworkRequest) -> Outcome {
        let Some(host) = self.host else { return Outcome::ready() };
        let network = match self.engine.network(&request.name).await {
            Ok(Some(network)) => network,
            Ok(None) => {
                return Outcome::new(MadeState::Waiting, "it no longer exists on the engine");
            }
            Err(error) => return Outcome::failed(&error),
        };
        let range = request.subnet.parse::<IpNet>().ok();
        let gateway = crate::bridge_address(&network);
        let gateway = range
            .zip(gateway)
            .and_then(|(range, gateway)| IpNet::new(gateway.into(), range.prefix_len()).ok());
        let Some(gateway) = gateway else { return Outcome::ready() };
        match host.restore_bridge(&bridge_name(&network), gateway).await {
            Ok(()) => Outcome::ready(),
            Err(why) => Outcome::new(MadeState::Failed, format!("its bridge is missing: {why}")),
        }
    }

    /// Handles the `cluster` network while the node has no subnet for it. The cause may be another
    /// program's network with the same name.
    async fn without_subnet(self, why: &str) -> Outcome {
        let waiting = |message: &str| Outcome::new(MadeState::Waiting, message);
        match self.engine.network(CLUSTER).await {
            Ok(Some(existing)) if !self.engine.owner().owns(&existing.labels) => {
                match self.remove_foreign_cluster().await {
                    Ok(()) => {
                        waiting("removed a network with the same name that another program created")
                    }
                    Err(outcome) => outcome,
                }
            }
            Ok(_) => waiting(why),
            Err(error) => Outcome::failed(&error),
        }
    }

    /// Removes another program's network named `cluster`, unless containers use it.
    async fn remove_foreign_cluster(self) -> Result<(), Outcome> {
        match self.engine.remove_foreign_network(CLUSTER).await {
            Ok(users) if users.is_empty() => {
                tracing::info!(
                    "removed an unused network `{CLUSTER}` that another program created"
                );
                Ok(())
            }
            Ok(users) => {
                let message = format!(
                    "network `{CLUSTER}` was not created by smr and has containers connected ({}); remove them, or \
                     disable the overlay network (`overlay.enabled`)",
                    users.join(", ")
                );
                Err(Outcome::new(MadeState::Failed, message))
            }
            Err(error) => Err(Outcome::failed(&error)),
        }
    }

    /// Ensures a volume. It is created only if a local replica uses it, because an empty copy on
    /// another node could be mistaken for the data.
    async fn ensure_volume(self, request: &VolumeRequest, is_used: bool) -> Outcome {
        let held_data = || {
            crate::volume_checks::is_plain(request)
                && self.control.data().data_plan().is_recorded_here(&request.name).unwrap_or(true)
        };
        match self.engine.volume_exists(&request.name).await {
            Ok(false) if !is_used => return Outcome::new(MadeState::Unused, ""),
            // An empty one would hide the loss. The check before a start reports that, or creates it.
            Ok(false) if held_data() => return Outcome::ready(),
            Ok(_) => {}
            Err(error) => return Outcome::failed(&error),
        }
        match self.engine.ensure_volume(request).await {
            Ok(found) => match found.ensured {
                Ensured::Differs(differences) => {
                    let message = format!(
                        "{}; an existing volume cannot be changed because it holds data: remove the object and apply \
                         it again, which deletes the data, or use a different name",
                        differences.join("; ")
                    );
                    Outcome { state: MadeState::Differs, message, retry: false }
                }
                Ensured::Created | Ensured::Existed => Outcome::ready(),
            },
            // Here `NotFound` means that the driver is missing.
            Err(error) if error.class() == ErrorClass::NotFound => {
                let why = std::error::Error::source(&error)
                    .map_or_else(|| error_chain(&error), error_chain);
                let driver = if request.driver.is_empty() { "local" } else { &request.driver };
                let message = format!("volume driver `{driver}` not found on the engine: {why}");
                Outcome::new(MadeState::Failed, message)
            }
            Err(error) => Outcome::failed(&error),
        }
    }
}

/// Returns the name of a network's bridge interface.
fn bridge_name(network: &Network) -> String {
    let default_name = || format!("br-{}", network.id.get(..12).unwrap_or(&network.id));
    network.options.get(BRIDGE_NAME_OPTION).cloned().unwrap_or_else(default_name)
}
