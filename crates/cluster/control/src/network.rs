//! The overlay's state in the keyspace: configuration, subnet leases and link reports. It uses the
//! flannel-compatible formats of [`smr_mesh`].

mod conflict_check;
mod host_reservations;
mod isolated;
mod keys;
mod range;

use std::collections::BTreeSet;

use smr_mesh::{
    CONFIG_KEY, Exhausted, Lease, Leases, LinkReport, NetworkConfig, NoSubnet, REPORTS_PREFIX,
    Reports, SUBNETS_PREFIX, SubnetKey, choose_subnet, reserved,
};
use smr_model::{Kind, ObjectKey};
use smr_state::{Compare, Op, RangeQuery, Revision, Txn};

use crate::{
    Actor, Control, Error,
    cluster::{MAX_ATTEMPTS, unchanged},
    keyspace,
};

pub(crate) use conflict_check::ConflictCheck;
pub use host_reservations::{HostReservations, Listening};
pub use isolated::{OverlayNetwork, network_objects};
pub use keys::{OwnAnnouncement, PendingPeers};
pub use range::RangeChangePlan;

/// A snapshot of the overlay's state at one revision.
#[derive(Debug, Clone, Default)]
pub struct NetworkState {
    /// Revision this was read at.
    pub revision: Revision,
    /// The network configuration; `None` until a node has created it.
    pub config: Option<NetworkConfig>,
    /// All leases.
    pub leases: Leases,
    /// Link reports of all nodes.
    pub reports: Reports,
    /// One error message per unreadable record.
    pub problems: Vec<String>,
}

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
    Control(#[from] Error),
    /// Every attempt conflicted with another node's lease.
    #[error("other nodes leased the free subnets first; retrying")]
    Contended,
}

impl From<smr_store::Error> for LeaseError {
    fn from(error: smr_store::Error) -> Self {
        Self::Control(error.into())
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
        let found = self.control.scan(RangeQuery::prefix("/coreos.com/network/"))?;
        let mut state = NetworkState { revision: found.revision, ..NetworkState::default() };
        for kv in &found.kvs {
            if kv.key == CONFIG_KEY {
                match NetworkConfig::parse(&kv.value) {
                    Ok(config) => state.config = Some(config),
                    Err(error) => state.problems.push(error.to_string()),
                }
            } else if kv.key.starts_with(SUBNETS_PREFIX) {
                match (SubnetKey::parse(&kv.key), Lease::parse(&kv.key, &kv.value)) {
                    (Ok(subnet), Ok(lease)) => drop(state.leases.insert(subnet, lease)),
                    (Err(error), _) | (_, Err(error)) => state.problems.push(error.to_string()),
                }
            }
        }
        let reports = RangeQuery::prefix(REPORTS_PREFIX).at(found.revision);
        for kv in self.control.scan(reports)?.kvs {
            let Some(id) = keyspace::parse_id(REPORTS_PREFIX, &kv.key) else { continue };
            match LinkReport::parse(&kv.key, &kv.value) {
                Ok(report) => drop(state.reports.insert(id, report)),
                Err(error) => state.problems.push(error.to_string()),
            }
        }
        Ok(state)
    }

    /// Creates the network configuration if there is none, and returns the one in effect.
    pub async fn init_network(self, wanted: &NetworkConfig) -> Result<NetworkConfig, Error> {
        self.control.strict_barrier().await?;
        if let Some(config) = self.state()?.config {
            return Ok(config);
        }
        let txn = Txn::new()
            .when(Compare::absent(CONFIG_KEY))
            .then(Op::put(CONFIG_KEY, wanted.to_json().into_bytes()));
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
        for _ in 0..MAX_ATTEMPTS {
            self.control.strict_barrier().await?;
            let state = self.state()?;
            let own =
                state.leases.iter().filter(|(_, it)| it.node() == Some(self.control.node_id()));
            let (own, isolated): (Vec<_>, Vec<_>) = own.partition(|(_, it)| it.network().is_none());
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
            let key = subnet.key();
            let existing = self.control.store().get(&key)?;
            let value = lease.to_json().into_bytes();
            let is_new = existing.as_ref().is_none_or(|kv| kv.value != value);
            let others: Vec<&SubnetKey> = own.iter().filter(|it| **it != subnet).collect();
            // Update the node's isolated-network leases too: its endpoint is the same for all
            // networks.
            let isolated = isolated.into_iter().filter_map(|(subnet, existing)| {
                let wanted = lease.clone().for_network(existing.network()?);
                (*existing != wanted).then(|| Op::put(subnet.key(), wanted.to_json().into_bytes()))
            });
            let isolated: Vec<Op> = isolated.collect();
            if !is_new && others.is_empty() && isolated.is_empty() {
                return Ok(subnet);
            }
            let seen = existing.map_or(0, |kv| kv.mod_revision);
            let mut txn = Txn::new().when(unchanged(key.as_str(), seen)).then(Op::put(key, value));
            txn.then.extend(isolated);
            for other in others {
                txn = txn.then(Op::delete(other.key()));
            }
            if self.control.store().txn(txn).await?.succeeded {
                return Ok(subnet);
            }
        }
        Err(LeaseError::Contended)
    }

    /// Stores this node's link report. An empty report deletes the record.
    pub async fn put_link_report(self, report: &LinkReport) -> Result<(), Error> {
        let key = format!("{REPORTS_PREFIX}{}", self.control.node_id());
        let existing = self.control.store().get(&key)?;
        let op = match (*report == LinkReport::default(), existing) {
            (true, None) => return Ok(()),
            (true, Some(_)) => Op::delete(key),
            (false, Some(kv)) if kv.value == report.to_json().as_bytes() => return Ok(()),
            (false, _) => Op::put(key, report.to_json().into_bytes()),
        };
        self.control.store().txn(Txn::new().then(op)).await?;
        Ok(())
    }

    /// Returns the overlay keys left behind by removed nodes, each with its node id. Reads the
    /// local copy.
    pub fn network_of_removed(
        self,
        removed: &BTreeSet<u64>,
    ) -> Result<Vec<(u64, String)>, smr_store::Error> {
        let mut keys = Vec::new();
        for kv in self.control.store().list(SUBNETS_PREFIX)?.kvs {
            let node = Lease::parse(&kv.key, &kv.value).ok().and_then(|lease| lease.node());
            keys.extend(node.filter(|id| removed.contains(id)).map(|id| (id, kv.key)));
        }
        for kv in self.control.store().range(&RangeQuery::prefix(REPORTS_PREFIX).keys_only())?.kvs {
            let node = keyspace::parse_id(REPORTS_PREFIX, &kv.key);
            keys.extend(node.filter(|id| removed.contains(id)).map(|id| (id, kv.key)));
        }
        for prefix in [keyspace::KEYS_APPLIED, keyspace::KEY_REQUESTS] {
            for kv in self.control.store().range(&RangeQuery::prefix(prefix).keys_only())?.kvs {
                let node = keyspace::parse_id(prefix, &kv.key);
                keys.extend(node.filter(|id| removed.contains(id)).map(|id| (id, kv.key)));
            }
        }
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
