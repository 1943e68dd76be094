//! Isolated networks (driver `overlay`): their address pools, and what they refuse.

use std::collections::BTreeMap;

use smr_keyspace::OBJECTS;
use smr_mesh::{Pools, check_pool};
use smr_model::{
    Definition, Kind, ObjectKey, Spec,
    spec::{ContainersSpec, ENCRYPTED_OPTION, NetworkSpec},
};

use crate::{Error, Planner};

/// Name of the cluster network, which isolated networks cannot use.
const CLUSTER_NETWORK: &str = "cluster";

/// A network with driver `overlay`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OverlayNetwork {
    /// Key of its object. The object's name is also its engine name, which is unique in the
    /// cluster.
    pub key: ObjectKey,
    /// Its definition.
    pub spec: NetworkSpec,
}

impl OverlayNetwork {
    /// Returns the network that a definition describes, if it has driver `overlay`.
    pub fn from_definition(definition: &Definition) -> Option<Self> {
        match &definition.spec {
            Spec::Network(spec) if spec.is_overlay() && definition.meta.name != CLUSTER_NETWORK => {
                Some(Self { key: definition.key(), spec: spec.clone() })
            }
            _ => None,
        }
    }

    /// Returns the containers' MTU in bytes, capped at the overlay's MTU `overlay`.
    pub fn mtu(&self, overlay: u16) -> u16 {
        self.spec.mtu().map_or(overlay, |mtu| mtu.min(overlay))
    }
}

/// Returns the address pools of the networks that define one.
pub fn pools(networks: &BTreeMap<String, OverlayNetwork>) -> Pools {
    let pool = |(name, network): (&String, &OverlayNetwork)| {
        Some((name.clone(), network.spec.ipv4_address_pool.parse().ok()?))
    };
    networks.iter().filter_map(pool).collect()
}

impl Planner<'_> {
    /// Rejects a fixed address on an overlay network, where each node has its own subnet.
    fn check_fixed_addresses(&self, key: &ObjectKey, spec: &ContainersSpec) -> Result<(), Error> {
        for name in spec.engine.networks_with_fixed_address() {
            if name == CLUSTER_NETWORK || self.overlay_networks()?.contains_key(name) {
                let message =
                    format!("a fixed address cannot be kept on `{name}`, which spans nodes");
                let hint = "remove it and use the service's name; in a Compose file, \
                    `x-smr: {ignore: [ipv4_address, ipv6_address]}` runs the service without it";
                return Err(Error::invalid(key, "spec.networkOptions", message, hint));
            }
        }
        Ok(())
    }

    /// Rejects a network with driver `overlay`, or an address on one, that conflicts with the
    /// existing configuration.
    pub(crate) fn check_overlay_network(&self, wanted: &Definition) -> Result<(), Error> {
        let key = wanted.key();
        if let Spec::Containers(spec, _) = &wanted.spec {
            return self.check_fixed_addresses(&key, spec);
        }
        let Spec::Network(spec) = &wanted.spec else { return Ok(()) };
        if spec.is_overlay() && key.name == CLUSTER_NETWORK {
            let (message, hint) = (
                "the name `cluster` is reserved for the built-in network that all containers can join",
                "choose another name",
            );
            return Err(Error::invalid(&key, "meta.name", message, hint));
        }
        let Some(network) = OverlayNetwork::from_definition(wanted) else { return Ok(()) };
        let prefix = ObjectKey::new(Kind::Network, "", "").prefix;
        if key.prefix != prefix {
            let message = "networks with driver `overlay` must use the default prefix";
            return Err(Error::invalid(&key, "prefix", message, format!("use `{prefix}`")));
        }
        let state = self.network_state()?;
        if let Some(backend) = state.config.as_ref().map(|it| it.backend.family())
            && backend != "wireguard"
            && spec.options.contains_key(ENCRYPTED_OPTION)
        {
            let message = format!("the overlay backend `{backend}` encrypts no network");
            let hint =
                "set `overlay.backend` to `wireguard`, or remove the option to send plain text";
            return Err(Error::invalid(&key, "spec.options.encrypted", message, hint));
        }
        // Without an overlay there is nothing to check against. The replicas' status will report
        // that.
        let (Ok(pool), Some(config)) = (network.spec.ipv4_address_pool.parse(), state.config)
        else {
            return Ok(());
        };
        let others = self.address_pools()?;
        check_pool(&config, &state.leases, &others, &key.name, pool).map_err(|error| {
            let hint = format!(
                "choose an unused range within `{}` (`smrctl net status` shows the leases), or omit the field",
                config.network
            );
            Error::invalid(&key, "spec.ipv4AddressPool", error.to_string(), hint)
        })
    }

    /// Returns the networks with driver `overlay` by name, from the local copy.
    pub fn overlay_networks(&self) -> Result<BTreeMap<String, OverlayNetwork>, Error> {
        let found = self.scan(OBJECTS.of_kind(Kind::Network).query())?;
        let mut networks = BTreeMap::new();
        for kv in &found.kvs {
            // The agent reports unreadable objects.
            let Ok(object) = self.decode(kv) else { continue };
            if let Some(network) = OverlayNetwork::from_definition(&object.definition) {
                networks.insert(network.key.name.clone(), network);
            }
        }
        Ok(networks)
    }

    /// Returns the address pools that are reserved for isolated networks.
    pub fn address_pools(&self) -> Result<Pools, Error> {
        Ok(pools(&self.overlay_networks()?))
    }
}
