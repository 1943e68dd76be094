//! Chooses among the running containers that a name could lead to.
//!
//! Clients should reach only healthy replicas, but a poor one is better than none: all health checks
//! fail together when a shared database is away, and the members of a cluster become ready only once
//! they have reached each other.

use std::collections::BTreeMap;

use crate::{Condition, Endpoint, LocalEndpoints, record::Status};
use smr_model::ReplicaKey;

/// A container's addresses, by network name.
pub(crate) type Addresses = BTreeMap<String, String>;

/// How suitable a running container is for clients, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    Healthy,
    Unhealthy,
    /// It serves on a node that the overlay cannot reach. That node may only be restarting.
    Unreachable,
    AwaitingPeers,
    /// Only names that list single replicas lead to it.
    Starting,
}

impl Rank {
    fn serving(is_unhealthy: bool) -> Self {
        if is_unhealthy { Self::Unhealthy } else { Self::Healthy }
    }

    fn starting(awaits_peers: bool) -> Self {
        if awaits_peers { Self::AwaitingPeers } else { Self::Starting }
    }
}

impl Status {
    pub(crate) fn is_running(&self) -> bool {
        self.engine_state == "running"
    }

    /// Returns the rank and addresses of the container that serves or starts.
    pub(crate) fn ranked(&self) -> (Rank, &Addresses) {
        if self.serving.is_empty() && self.state.awaits_readiness() && self.is_running() {
            (Rank::starting(self.awaits_peers), &self.addresses)
        } else {
            (Rank::serving(self.ready && self.fails_check), &self.serving)
        }
    }
}

impl LocalEndpoints {
    /// Returns the rank and addresses of each replica in a range that serves or starts.
    pub(crate) fn ranked(
        &self,
        keys: std::ops::RangeInclusive<ReplicaKey>,
    ) -> impl Iterator<Item = (&ReplicaKey, Rank, &Addresses)> {
        let serving = self
            .replicas
            .range(keys.clone())
            .map(|(key, it)| (key, Rank::serving(self.is_unhealthy(key)), it));
        let starting = self.conditions.range(keys).filter_map(|(key, it)| match it {
            Condition::Starting { addresses, awaits_peers } => {
                Some((key, Rank::starting(*awaits_peers), addresses))
            }
            Condition::Unhealthy => None,
        });
        serving.chain(starting)
    }
}

/// Keeps the endpoints that have the best rank among those with the same `key`.
pub(crate) fn best<'a, K: Ord>(
    ranked: impl Iterator<Item = (Rank, Endpoint<'a>)>,
    key: impl Fn(&Endpoint<'a>) -> K,
) -> impl Iterator<Item = Endpoint<'a>> {
    let mut ranked: Vec<_> = ranked.collect();
    let mut best = BTreeMap::new();
    for (rank, endpoint) in &ranked {
        let known = best.entry(key(endpoint)).or_insert(*rank);
        *known = (*rank).min(*known);
    }
    ranked.retain(|(rank, endpoint)| best[&key(endpoint)] == *rank);
    ranked.into_iter().map(|(_, endpoint)| endpoint)
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use smr_keyspace::STATUSES;
    use smr_model::{EngineState, ReplicaState, ReplicaStatus};
    use smr_state::{Cache as _, KeyValue};

    use super::*;
    use crate::{CLUSTER, Endpoints};

    /// Returns the status of replica `index`, which runs on the node with that id.
    fn status(index: u32, kind: char) -> ReplicaStatus {
        let key = ReplicaKey::new("shop", "web", index);
        let mut status = ReplicaStatus::new(key, "n", index.into(), Timestamp::UNIX_EPOCH);
        status.addresses.insert(CLUSTER.to_owned(), format!("10.10.{index}.2"));
        status.engine_state = Some(EngineState::Running);
        (status.state, status.ready) = match kind {
            'H' | 'U' => (ReplicaState::Running, true),
            'K' => (ReplicaState::Kill, false),
            _ => (ReplicaState::ReadinessCheck, false),
        };
        status.awaits_peers = kind == 'P';
        status.container.health = if kind == 'U' { "unhealthy" } else { "" }.to_owned();
        status.serving = if status.ready { status.addresses.clone() } else { Addresses::new() };
        status
    }

    #[test]
    fn a_service_leads_to_its_best_replicas_and_single_names_to_all_that_run() {
        // Healthy, Unhealthy, awaiting Peers, Starting, being Killed.
        for (kinds, service, running) in
            [("HUPS", "1", "1234"), ("UUPK", "12", "123"), ("PSKP", "14", "124"), ("SK", "", "1")]
        {
            let statuses: Vec<_> = (1..).zip(kinds.chars()).map(|(i, it)| status(i, it)).collect();
            let stored = |it: &ReplicaStatus| KeyValue {
                key: STATUSES.path((&it.key, it.node_id)),
                value: serde_json::to_vec(it).unwrap(),
                ..KeyValue::default()
            };
            // Each node knows its own replica from its agent.
            for own in &statuses {
                let mut endpoints = Endpoints::new(own.node_id);
                endpoints.replace(1, &statuses.iter().map(stored).collect::<Vec<_>>());
                let mut local = LocalEndpoints::default();
                local.set_condition(&own.key, Condition::from_status(own));
                local.replicas.extend(own.ready.then(|| (own.key.clone(), own.serving.clone())));
                let text = |found: Vec<Endpoint<'_>>| {
                    let mut nodes: Vec<_> = found.iter().map(|it| it.node.to_string()).collect();
                    nodes.sort();
                    nodes.concat()
                };
                assert_eq!(text(endpoints.for_object(&local, "shop", "web").collect()), service);
                assert_eq!(text(endpoints.running(&local, "shop", "web").collect()), running);
                let single = statuses.iter().flat_map(|it| endpoints.for_replica(&local, &it.key));
                assert_eq!(text(single.collect()), running);
            }
        }
    }
}
