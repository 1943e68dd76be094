//! The overlay's state in the keyspace: configuration, subnet leases and link reports. It uses the
//! flannel-compatible formats of [`smr_mesh`].

pub(crate) mod host_reservations;
pub(crate) mod isolated;
pub(crate) mod keys;
pub(crate) mod range;
pub(crate) mod services;

use std::collections::BTreeSet;

use smr_keyspace::{
    KEY_REQUESTS, KEYS_APPLIED, LINK_REPORTS, NETWORK_CONFIG, Raw, RowKey, SUBNETS,
};
use smr_mesh::{
    Exhausted, Lease, LinkReport, NetworkConfig, NoSubnet, SubnetKey, choose_subnet, reserved,
};
use smr_model::{Kind, ObjectKey};
use smr_planning::{Actor, NetworkState};
use smr_state::{Revision, Txn};

use crate::{Control, Error, Transaction};

/// Why a node has no subnet.
#[derive(Debug, thiserror::Error)]
pub enum LeaseError {
    /// No subnet is free.
    #[error(transparent)]
    Exhausted(#[from] Exhausted),
    /// No subnet is free for an isolated network.
    #[error(transparent)]
    NoSubnet(#[from] NoSubnet),
    /// The node must lease a subnet of the cluster network first.
    #[error("this node has no overlay subnet yet")]
    NoClusterSubnet,
    /// The network is gone.
    #[error("network `{name}` with driver `overlay` no longer exists")]
    NoNetwork {
        /// Its name.
        name: String,
    },
    /// The keyspace could not be read or written.
    #[error(transparent)]
    Control(Error),
    /// Every attempt conflicted with another node's lease.
    #[error("other nodes leased the free subnets first; retrying")]
    Contended,
}

impl From<Error> for LeaseError {
    fn from(error: Error) -> Self {
        match error {
            Error::Contended { .. } => Self::Contended,
            error => Self::Control(error),
        }
    }
}

/// Reads and changes the overlay's state. [`Control::network`] returns it.
#[derive(Debug, Clone, Copy)]
pub struct NetworkHandle<'a> {
    control: &'a Control,
}

impl Control {
    /// Returns the handle for the overlay's state: leases, keys, the range and host reservations.
    pub fn network(&self) -> NetworkHandle<'_> {
        NetworkHandle { control: self }
    }
}

impl NetworkHandle<'_> {
    /// Reads the overlay's state from the local copy.
    pub fn state(self) -> Result<NetworkState, Error> {
        Ok(self.control.planner().network_state()?)
    }
}

fn lease_key(subnet: &SubnetKey) -> RowKey<Raw> {
    SUBNETS.key(subnet.to_string())
}

/// Stores the lease of `subnet`, which was chosen at revision `seen`, and releases the rest of `own`.
fn take_subnet(
    tx: &mut Transaction,
    seen: Revision,
    subnet: SubnetKey,
    lease: &Lease,
    own: &[SubnetKey],
) -> Result<(), Error> {
    let (key, value) = (lease_key(&subnet), lease.to_json());
    match tx.get_raw(&key)? {
        Some(kv) if kv.mod_revision > seen => return Err(tx.retry()),
        Some(kv) if kv.value == value.as_bytes() => {}
        _ => tx.push(key.put_raw(value)),
    }
    tx.extend(own.iter().filter(|it| **it != subnet).map(|it| lease_key(it).delete()));
    Ok(())
}

impl NetworkHandle<'_> {
    /// Creates the network configuration if there is none, and returns the one in effect.
    pub async fn init_network(self, wanted: &NetworkConfig) -> Result<NetworkConfig, Error> {
        self.control.strict_barrier().await?;
        if let Some(config) = self.state()?.config {
            return Ok(config);
        }
        let txn =
            Txn::new().when(NETWORK_CONFIG.absent()).then(NETWORK_CONFIG.put_raw(wanted.to_json()));
        self.control.store().txn(txn).await?;
        Ok(self.state()?.config.unwrap_or_else(|| wanted.clone()))
    }

    /// Leases a subnet for this node, or keeps its current one. `lease` is the value to store;
    /// `previous` is the subnet that the node remembers having.
    pub async fn lease_subnet(
        self,
        config: &NetworkConfig,
        previous: Option<SubnetKey>,
        lease: &Lease,
    ) -> Result<SubnetKey, LeaseError> {
        self.control
            .update("subnet", async |tx| {
                let state = self.state()?;
                let own =
                    state.leases.iter().filter(|(_, it)| it.node() == Some(self.control.node_id()));
                let (own, isolated): (Vec<_>, Vec<_>) =
                    own.partition(|(_, it)| it.network().is_none());
                let own: Vec<SubnetKey> = own.into_iter().map(|(subnet, _)| *subnet).collect();
                let known = previous.filter(|it| own.contains(it)).or(own.first().copied());
                // Address pools restrict only new leases; a subnet in use is kept.
                let taken = match known {
                    Some(_) => state.leases.clone(),
                    None => reserved(&state.leases, &self.address_pools()?, None),
                };
                let free = |it: &SubnetKey| isolated.iter().all(|(subnet, _)| *subnet != it);
                let previous = known.or(previous).filter(free);
                let subnet = choose_subnet(config, &taken, previous, self.control.node_id())?;
                take_subnet(tx, state.revision, subnet, lease, &own)?;
                // Update the node's isolated-network leases too: its endpoint is the same for all
                // networks.
                tx.extend(isolated.into_iter().filter_map(|(subnet, existing)| {
                    let wanted = lease.clone().for_network(existing.network()?);
                    (*existing != wanted).then(|| lease_key(subnet).put_raw(wanted.to_json()))
                }));
                Ok(subnet)
            })
            .await
    }

    /// Stores this node's link report. An empty report deletes the record.
    pub async fn put_link_report(self, report: &LinkReport) -> Result<(), Error> {
        let key = LINK_REPORTS.key(self.control.node_id());
        let existing = self.control.raw_row(&key)?;
        let op = match (*report == LinkReport::default(), existing) {
            (true, None) => return Ok(()),
            (true, Some(_)) => key.delete(),
            (false, Some(kv)) if kv.value == report.to_json().as_bytes() => return Ok(()),
            (false, _) => key.put_raw(report.to_json()),
        };
        self.control.write(vec![op]).await.map(drop)
    }

    /// Returns the overlay keys left behind by removed nodes, each with its node id. Reads the
    /// local copy.
    pub fn network_of_removed(
        self,
        removed: &BTreeSet<u64>,
    ) -> Result<Vec<(u64, RowKey<Raw>)>, smr_store::Error> {
        let mut keys = Vec::new();
        for kv in self.control.store().range(&SUBNETS.query())?.kvs {
            let node = Lease::parse(&kv.key, &kv.value).ok().and_then(|lease| lease.node());
            keys.extend(node.map(|id| (id, RowKey::listed(&kv))));
        }
        for table in [LINK_REPORTS, KEYS_APPLIED.view(), KEY_REQUESTS.view()] {
            let found = self.control.store().range(&table.query().keys_only())?.kvs;
            keys.extend(table.keys(&found).into_iter().map(|id| (id, table.key(id))));
        }
        keys.retain(|(id, _)| removed.contains(id));
        Ok(keys)
    }

    /// Creates the object of the `cluster` network if it does not exist.
    pub async fn ensure_cluster_network(self, group: &str, name: &str) -> Result<(), Error> {
        let key = ObjectKey::new(Kind::Network, group, name);
        if self.control.object(&key).await?.is_some() {
            return Ok(());
        }
        let text = format!(
            "prefix: {}\nkind: network\nmeta: {{group: {group}, name: {name}}}\nspec: {{driver: bridge}}\n",
            key.prefix
        );
        self.control
            .objects()
            .apply(
                &text,
                "the network of the cluster",
                false,
                &Actor::node(self.control.node_name()),
            )
            .await
            .map(drop)
    }
}
