//! Isolated networks (driver `overlay`) and this node's subnet leases in them.

use std::collections::BTreeMap;

use smr_keyspace::OBJECTS;
use smr_mesh::{Lease, Pools, SubnetKey, choose_isolated};
use smr_planning::{OverlayNetwork, pools};
use smr_state::Txn;

use crate::{
    Error, LeaseError, NetworkHandle,
    network::{lease_key, take_subnet},
};

impl NetworkHandle<'_> {
    /// Leases a subnet of network `name` for this node, or keeps its current one. `previous` is its
    /// earlier subnet. The node must already have a subnet of the cluster network.
    pub async fn lease_network(
        self,
        name: &str,
        previous: Option<SubnetKey>,
    ) -> Result<SubnetKey, LeaseError> {
        let own_id = self.control.node_id();
        self.control
            .update("subnet", async |tx| {
                let state = self.state()?;
                let networks = self.overlay_networks()?;
                let own = state
                    .leases
                    .values()
                    .find(|it| it.node() == Some(own_id) && it.network().is_none());
                let (Some(config), Some(own)) = (&state.config, own) else {
                    return Err(LeaseError::NoClusterSubnet);
                };
                let Some(network) = networks.get(name) else {
                    return Err(LeaseError::NoNetwork { name: name.to_owned() });
                };
                let is_mine =
                    |lease: &Lease| lease.node() == Some(own_id) && lease.network() == Some(name);
                let own_subnets: Vec<SubnetKey> = state
                    .leases
                    .iter()
                    .filter(|(_, it)| is_mine(it))
                    .map(|(subnet, _)| *subnet)
                    .collect();
                let known =
                    previous.filter(|it| own_subnets.contains(it)).or(own_subnets.first().copied());
                let pools = pools(&networks);
                let subnet = choose_isolated(
                    config,
                    &state.leases,
                    &pools,
                    name,
                    known.or(previous),
                    own_id,
                )?;
                take_subnet(
                    tx,
                    state.revision,
                    subnet,
                    &own.clone().for_network(name),
                    &own_subnets,
                )?;
                tx.require(OBJECTS.key(&network.key).exists());
                Ok(subnet)
            })
            .await
    }

    /// Releases this node's subnet of an isolated network. Ignores subnets of the cluster network.
    pub async fn release_network(self, subnet: &SubnetKey) -> Result<(), LeaseError> {
        let key = lease_key(subnet);
        let Some(kv) = self.control.raw_row(&key)? else { return Ok(()) };
        let is_mine = Lease::parse(&key, &kv.value)
            .is_ok_and(|it| it.node() == Some(self.control.node_id()) && it.network().is_some());
        if is_mine {
            let txn = Txn::new().when(key.unchanged(kv.mod_revision)).then(key.delete());
            self.control.store().txn(txn).await.map_err(Error::from)?;
        }
        Ok(())
    }
}

impl NetworkHandle<'_> {
    /// Returns the networks with driver `overlay` by name, from the local copy.
    pub fn overlay_networks(self) -> Result<BTreeMap<String, OverlayNetwork>, Error> {
        Ok(self.control.planner().overlay_networks()?)
    }

    /// Returns the address pools that are reserved for isolated networks.
    pub fn address_pools(self) -> Result<Pools, Error> {
        Ok(self.control.planner().address_pools()?)
    }
}
