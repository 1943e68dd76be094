//! Changes the networks and limits of an existing container.

use std::collections::{BTreeSet, HashMap};

use bollard::{
    models::{
        ContainerUpdateBody, EndpointSettings, HostConfig, NetworkConnectRequest,
        NetworkDisconnectRequest,
    },
    query_parameters::InspectContainerOptions,
};
use smr_model::EngineSpec;

use super::{
    DockerEngine,
    client::ApiVersion,
    convert::{NO_CONTAINER, create_body, network_plan, sorted},
    failure::OperationContext,
};
use crate::{error::Error, reference::is_name};

impl DockerEngine {
    pub(super) async fn update_container(&self, id: &str, spec: &EngineSpec) -> Result<(), Error> {
        let context = OperationContext::container("update", id);
        if !is_name(id) {
            return Err(context.refused("invalid container name"));
        }

        let (connection, limit) = (&self.connection, self.connection.limits.write);
        let found = connection
            .call(&context, limit, |api| async move {
                api.docker.inspect_container(id, None::<InspectContainerOptions>).await
            })
            .await?;
        let config = found.config.unwrap_or_default();
        if !self.owner.owns(&sorted(config.labels)) {
            return Err(context.not_ours());
        }

        let wanted = create_body(spec, Default::default(), None, HashMap::new()).host_config;
        let limits =
            changed_limits(&found.host_config.unwrap_or_default(), wanted.unwrap_or_default());
        if let Some(body) = limits.map_err(|reason| context.refused(reason))? {
            let update = |api: std::sync::Arc<super::client::Api>| {
                let body = body.clone();
                async move { api.docker.update_container(id, body).await }
            };
            connection.call(&context, limit, update).await?;
        }

        let version = connection.api().await?.version.max(ApiVersion::MANY_NETWORKS);
        let is_running = found.state.is_some_and(|it| it.running == Some(true));
        let full_id = found.id.unwrap_or_else(|| id.to_owned());
        let mut wanted = network_plan(spec, version).at_creation;
        let mut joined = found.network_settings.and_then(|it| it.networks).unwrap_or_default();
        // Leave the default networks as they were at creation. The container's published ports may
        // depend on the default bridge.
        for networks in [&mut wanted, &mut joined] {
            networks.retain(|name, _| !matches!(name.as_str(), "bridge" | "host" | "none"));
        }

        let implicit =
            [id.get(..12).unwrap_or(id), &config.hostname.unwrap_or_default()].map(str::to_owned);
        for (network, settings) in &joined {
            if is_running && self.is_failed_join(&full_id, network, settings).await? {
                continue;
            }
            let has_options = spec.options.network_options.contains_key(network);
            let is_unchanged = wanted.get(network).is_some_and(|it| {
                aliases(it, &implicit) == aliases(settings, &implicit)
                    && (!has_options || has_options_of(settings, it))
            });
            if is_unchanged {
                wanted.remove(network);
                continue;
            }
            self.disconnect_endpoint(id, network).await?;
        }

        for (network, settings) in &wanted {
            if let Err(error) = self.connect_endpoint(id, network, settings).await {
                self.undo_join(id, network).await;
                return Err(error);
            }
        }
        Ok(())
    }

    /// Returns whether a running container lists a network on which it has no interface. The engine
    /// keeps the entry of a join that failed, with an address but without a gateway.
    async fn is_failed_join(
        &self,
        id: &str,
        network: &str,
        settings: &EndpointSettings,
    ) -> Result<bool, Error> {
        if settings.gateway.as_ref().is_some_and(|it| !it.is_empty()) {
            return Ok(false);
        }

        let context = OperationContext::network("inspect", network);
        let found = self
            .connection
            .call(&context, self.connection.limits.read, |api| async move {
                api.docker.inspect_network(network, None).await
            })
            .await;
        match found {
            Ok(found) => Ok(found.containers.is_some_and(|it| !it.contains_key(id))),
            Err(Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Removes the entry of a failed join, which would make the container join at its next start.
    /// The engine lets a running container leave only a network that it is really on, so this
    /// joins it first, without the options that may have caused the failure.
    async fn undo_join(&self, id: &str, network: &str) {
        let _ = self.connect_endpoint(id, network, &EndpointSettings::default()).await;
        if let Err(error) = self.disconnect_endpoint(id, network).await {
            tracing::debug!(container = id, network, %error, "a failed join was not undone");
        }
    }

    async fn disconnect_endpoint(&self, id: &str, network: &str) -> Result<(), Error> {
        let context = OperationContext::network("leave", network);
        self.connection
            .call(&context, self.connection.limits.write, |api| async move {
                let request =
                    NetworkDisconnectRequest { container: id.to_owned(), force: Some(true) };
                api.docker.disconnect_network(network, request).await
            })
            .await
    }

    async fn connect_endpoint(
        &self,
        id: &str,
        network: &str,
        settings: &EndpointSettings,
    ) -> Result<(), Error> {
        let context = OperationContext::network("join", network);
        self.connection
            .call(&context, self.connection.limits.write, |api| async move {
                let endpoint_config = Some(settings.clone());
                let request = NetworkConnectRequest { container: id.to_owned(), endpoint_config };
                api.docker.connect_network(network, request).await
            })
            .await
    }
}

/// Returns the aliases that a user chose. Engines add the `implicit` ones, and the node adds
/// generated ones only while its resolver is off.
fn aliases<'a>(settings: &'a EndpointSettings, implicit: &[String]) -> BTreeSet<&'a String> {
    let all = settings.aliases.iter().flatten();
    all.filter(|alias| !implicit.contains(alias) && !alias.ends_with(".private")).collect()
}

/// Returns whether an endpoint has the wanted `networkOptions`. The engine reports a MAC address
/// only while the container runs, and chooses one if none is wanted.
fn has_options_of(current: &EndpointSettings, wanted: &EndpointSettings) -> bool {
    let lists = |it: &EndpointSettings| {
        let local = it.ipam_config.as_ref().and_then(|it| it.link_local_ips.clone());
        // A project's names change with each new service, which is no reason to reconnect.
        let links = it.links.iter().flatten().filter(|link| !link.starts_with(NO_CONTAINER));
        [links.cloned().collect(), local.unwrap_or_default()]
    };
    let driver = current.driver_opts.clone().unwrap_or_default();
    let address = current.mac_address.as_ref().filter(|it| !it.is_empty());
    lists(current) == lists(wanted)
        && wanted.driver_opts.iter().flatten().all(|(key, value)| driver.get(key) == Some(value))
        && address.zip(wanted.mac_address.as_ref()).is_none_or(|(a, b)| a.eq_ignore_ascii_case(b))
}

/// Returns the request that changes the limits from `current` to `wanted`, if they differ. The
/// engine treats 0 as "unchanged", so most limits cannot be removed.
fn changed_limits(
    current: &HostConfig,
    wanted: HostConfig,
) -> Result<Option<ContainerUpdateBody>, String> {
    let change = |name: &str, current: Option<i64>, wanted: Option<i64>| match (
        current.unwrap_or(0).max(0),
        wanted,
    ) {
        (1.., None) => Err(format!("the engine cannot remove `{name}` from an existing container")),
        (current, wanted) => Ok(wanted.filter(|wanted| *wanted != current)),
    };
    let memory = change("memory", current.memory, wanted.memory)?;
    // By default, the engine limits memory plus swap to twice the memory limit. It rejects a new
    // memory limit above that total, so update both.
    let swap = wanted.memory_swap.or(memory.map(|memory| memory.saturating_mul(2)));
    let is_swap_changed = swap != current.memory_swap
        && (current.memory_swap != Some(-1) || wanted.memory_swap.is_some());
    let body = ContainerUpdateBody {
        memory,
        memory_swap: swap.filter(|_| is_swap_changed),
        memory_reservation: change(
            "memoryReservation",
            current.memory_reservation,
            wanted.memory_reservation,
        )?,
        nano_cpus: change("cpus", current.nano_cpus, wanted.nano_cpus)?,
        cpu_shares: change("cpuShares", current.cpu_shares, wanted.cpu_shares)?,
        pids_limit: change("pidsLimit", current.pids_limit, wanted.pids_limit).unwrap_or(Some(-1)),
        cpuset_cpus: wanted.cpuset_cpus.filter(|cpus| current.cpuset_cpus.as_ref() != Some(cpus)),
        cpuset_mems: wanted.cpuset_mems.filter(|mems| current.cpuset_mems.as_ref() != Some(mems)),
        blkio_weight: wanted.blkio_weight.filter(|it| current.blkio_weight != Some(*it)),
        cpu_period: change("CpuPeriod", current.cpu_period, wanted.cpu_period)?,
        cpu_quota: change("CpuQuota", current.cpu_quota, wanted.cpu_quota)?,
        cpu_realtime_period: change(
            "CpuRealtimePeriod",
            current.cpu_realtime_period,
            wanted.cpu_realtime_period,
        )?,
        cpu_realtime_runtime: change(
            "CpuRealtimeRuntime",
            current.cpu_realtime_runtime,
            wanted.cpu_realtime_runtime,
        )?,
        ..ContainerUpdateBody::default()
    };
    Ok((body != ContainerUpdateBody::default()).then_some(body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_limits_are_sent_and_swap_follows_memory() {
        let limits =
            |memory, pids_limit| HostConfig { memory, pids_limit, ..HostConfig::default() };
        let current = HostConfig { memory_swap: Some(20), ..limits(Some(10), Some(5)) };
        assert_eq!(changed_limits(&current, limits(Some(10), Some(5))), Ok(None));
        let body = changed_limits(&current, limits(Some(30), None)).unwrap().unwrap();
        assert_eq!(
            (body.memory, body.memory_swap, body.pids_limit),
            (Some(30), Some(60), Some(-1))
        );
        assert!(changed_limits(&current, limits(None, Some(5))).unwrap_err().contains("`memory`"));
    }
}
