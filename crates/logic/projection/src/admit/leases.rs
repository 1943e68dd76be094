//! A worker's subnet leases. They decide which addresses it gets traffic for, and may send from.

use std::collections::BTreeSet;

use smr_keyspace::{NETWORK_CONFIG, SUBNETS};
use smr_mesh::{
    Lease, Leases, NetworkConfig, PublicKey, SubnetKey, choose_isolated, choose_subnet, reserved,
};
use smr_state::{Op, Txn};

use super::{Worker, refused, refused_key};
use crate::Error;

/// The largest lease. Every node gets all of them.
const MAX_LEASE_BYTES: usize = 1024;

impl Worker<'_> {
    /// Returns all readable leases.
    fn leases(self) -> Result<Leases, Error> {
        let rows = self.source.rows(SUBNETS.range())?;
        let parse = |kv: &smr_state::KeyValue| {
            SubnetKey::parse(&kv.key).ok().zip(Lease::parse(&kv.key, &kv.value).ok())
        };
        Ok(rows.iter().filter_map(parse).collect())
    }

    pub(super) fn network_config(self) -> Result<Option<NetworkConfig>, Error> {
        Ok(self.raw(&NETWORK_CONFIG)?.and_then(|kv| NetworkConfig::parse(&kv.value).ok()))
    }

    /// Admits changes of the worker's own leases, and one free subnet in each of its networks.
    pub(super) fn admit_leases(
        self,
        rows: Vec<(String, Option<String>)>,
        txn: &mut Txn,
    ) -> Result<(), Error> {
        if rows.is_empty() {
            return Ok(());
        }
        let config = self.network_config()?.ok_or_else(|| refused("a lease without an overlay"))?;
        let (mut leases, pools) = (self.leases()?, (self.pools)()?);
        let is_own = |lease: &Lease| lease.node() == Some(self.id);
        let held: BTreeSet<_> = leases
            .values()
            .filter(|it| is_own(it))
            .map(|it| it.network().map(str::to_owned))
            .collect();
        for (key, value) in rows {
            let subnet = SubnetKey::parse(&key).map_err(|_| refused_key(&key))?;
            let row = SUBNETS.key(subnet.to_string());
            let stored = self.raw(&row)?;
            if *row != *key || (stored.is_some() && !leases.get(&subnet).is_some_and(is_own)) {
                return Err(refused_key(&key));
            }
            txn.compares.push(row.unchanged(stored.map_or(0, |kv| kv.mod_revision)));
            let Some(value) = value else {
                leases.remove(&subnet);
                txn.then.push(Op::delete(key));
                continue;
            };
            let lease = Lease::parse(&key, value.as_bytes()).ok();
            let lease = lease.filter(|it| is_own(it) && value.len() <= MAX_LEASE_BYTES);
            let lease =
                lease.filter(|it| !it.is_service_lease()).ok_or_else(|| refused_key(&key))?;
            let is_free = match (leases.get(&subnet), lease.network()) {
                (Some(known), network) => known.network() == network,
                (None, None) => {
                    let taken = reserved(&leases, &pools, None);
                    choose_subnet(&config, &taken, Some(subnet), self.id).ok() == Some(subnet)
                }
                (None, Some(name)) => {
                    let chosen =
                        choose_isolated(&config, &leases, &pools, name, Some(subnet), self.id);
                    (self.networks.contains(name) || held.contains(&Some(name.to_owned())))
                        && chosen.ok() == Some(subnet)
                }
            };
            let is_copied = |other: &Lease| keys(other).any(|key| keys(&lease).any(|it| it == key));
            if !is_free || leases.values().any(|other| !is_own(other) && is_copied(other)) {
                return Err(refused_key(&key));
            }
            txn.then.push(row.put_raw(lease.to_json()));
            leases.insert(subnet, lease);
        }
        let own: Vec<_> = leases.values().filter(|it| is_own(it)).map(Lease::network).collect();
        if own.iter().collect::<BTreeSet<_>>().len() < own.len() {
            return Err(refused("a second subnet of a network"));
        }
        Ok(())
    }
}

fn keys(lease: &Lease) -> impl Iterator<Item = PublicKey> {
    let data = &lease.backend_data;
    [data.public_key, data.next_public_key, data.previous_public_key].into_iter().flatten()
}
