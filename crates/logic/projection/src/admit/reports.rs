//! A worker's statuses and events. It can lie about its own replicas, but about nothing else.

use std::net::IpAddr;

use serde::Deserialize;
use smr_keyspace::RowKey;
use smr_keyspace::{
    ASSIGNMENTS, EVENTS, HISTORY, JOB_RUNS, LOCATIONS, OBJECTS, STATUSES, SUBNETS,
    WORKER_EVENT_SLOTS, decode, encode,
};
use smr_mesh::{Lease, NetworkConfig, SubnetKey};
use smr_model::{Event, Exposure, Kind, ReplicaKey, ReplicaStatus, spec::ContainersSpec};
use smr_model::{JobProgress, JobRun, JobRunState};
use smr_state::{KeyValue, Op, Txn};

use super::{MAX_VALUE_BYTES, Worker, parse, refused_key};
use crate::Error;

/// The most bytes of events that one write stores.
const MAX_EVENT_BYTES: usize = 64 << 10;

#[derive(Deserialize)]
struct Record {
    definition: Definition,
}

#[derive(Deserialize)]
struct Definition {
    spec: Exposure,
}

/// The overlay, and a worker's subnets in it.
pub(super) struct Ranges {
    overlay: Option<NetworkConfig>,
    own: Vec<SubnetKey>,
}

impl Ranges {
    /// Other nodes send clients to the addresses in the overlay, and to all those of `cluster`.
    fn allows(&self, network: &str, address: IpAddr) -> bool {
        let mut overlay = self.overlay.iter().flat_map(NetworkConfig::networks);
        let is_routed = network == "cluster" || overlay.any(|it| it.contains(&address));
        !is_routed || self.own.iter().flat_map(|it| it.networks()).any(|it| it.contains(&address))
    }
}

impl Worker<'_> {
    /// Returns the operation for a status, unless the replica has nothing to do with this worker.
    pub(super) fn admit_status(
        self,
        replica: &ReplicaKey,
        value: Option<&str>,
        ranges: &Ranges,
    ) -> Result<Option<Op>, Error> {
        let key = STATUSES.key((replica, self.id));
        let Some(value) = value else { return Ok(Some(key.delete())) };
        if value.len() > MAX_VALUE_BYTES || !self.has(replica)? {
            return Ok(None);
        }
        let (node_id, node) = (self.id, self.name.to_owned());
        let mut status =
            ReplicaStatus { key: replica.clone(), node_id, node, ..parse(&key, value)? };
        for addresses in [&mut status.addresses, &mut status.serving, &mut status.serving_v6] {
            addresses.retain(|network, it| it.parse().is_ok_and(|it| ranges.allows(network, it)));
        }
        // Other nodes serve the routes and ports that a status names.
        if let Some(exposure) = &status.exposure
            && !self.is_defined(replica, exposure)?
        {
            status.exposure = None;
        }
        Ok(Some(key.put(&status)))
    }

    /// Returns the operation for those events that are about the worker or its replicas.
    pub(super) fn admit_events(self, slot: u64, events: Vec<Event>) -> Result<Option<Op>, Error> {
        let (mut kept, mut bytes) = (Vec::new(), 0);
        for event in events {
            let event = Event { node: self.name.to_owned(), ..event };
            bytes += encode(&event).len();
            if bytes <= MAX_EVENT_BYTES && self.may_report(&event)? {
                kept.push(event);
            }
        }
        Ok((!kept.is_empty()).then(|| EVENTS.key((self.id, slot % WORKER_EVENT_SLOTS)).put(&kept)))
    }

    /// A worker may claim the run of a replica that is assigned to it, and report what became of it.
    pub(super) fn admit_run(
        self,
        replica: &ReplicaKey,
        key: &RowKey<JobRun>,
        run: JobRun,
        txn: &mut Txn,
    ) -> Result<Op, Error> {
        let assignment =
            self.raw(&ASSIGNMENTS.key(replica))?.and_then(|kv| ASSIGNMENTS.decode(&kv).ok());
        let assigned = assignment.and_then(|it| it.node);
        let (_, (_, job)) = JOB_RUNS.parse(key.as_str()).ok_or_else(|| refused_key(key))?;
        let stored = self.guarded(key, txn)?.filter(|it| {
            (it.is_open() && it.node(&job, assigned) == Some(self.id)) || it.is_owed_by(self.id)
        });
        let stored = stored
            .filter(|_| run.progress.state != JobRunState::Waiting)
            .ok_or_else(|| refused_key(key))?;
        let (node_id, node) = (Some(self.id), self.name.to_owned());
        let message = run.progress.message.truncated(1000);
        let step = run.progress.step.truncated(200);
        Ok(key.put(&JobRun {
            progress: JobProgress { node_id, node, message, step, ..run.progress },
            ..stored
        }))
    }

    /// Returns whether the replica is assigned to this worker, or has yet to leave it.
    pub(super) fn has(self, replica: &ReplicaKey) -> Result<bool, Error> {
        let assignment = self.raw(&ASSIGNMENTS.key(replica))?;
        let assignment = assignment.and_then(|kv| ASSIGNMENTS.decode(&kv).ok());
        if assignment.is_some_and(|it| it.node == Some(self.id))
            || self.raw(&STATUSES.key((replica, self.id)))?.is_some()
        {
            return Ok(true);
        }
        let located = self.raw(&LOCATIONS.key(replica))?.and_then(|kv| LOCATIONS.decode(&kv).ok());
        Ok(located.is_some_and(|it| it.volumes.iter().any(|volume| volume.node == self.id)))
    }

    fn may_report(self, Event { object, kind, .. }: &Event) -> Result<bool, Error> {
        let generated = object.name.strip_prefix(&object.group).and_then(|it| it.strip_prefix('-'));
        let replica = generated.and_then(|it| it.rsplit_once('-')).and_then(|(name, index)| {
            Some(ReplicaKey::new(&object.group, name, index.parse().ok()?))
        });
        Ok(match object.kind {
            // Every node opens the published ports, and creates networks and volumes.
            Kind::Containers if kind == "port_taken" || kind == "route_failed" => true,
            Kind::Network | Kind::Volume => true,
            Kind::Containers => replica.map_or(Ok(false), |it| self.has(&it))?,
            Kind::Custom => object.group == "node" && object.name == self.name,
            _ => false,
        })
    }

    /// Returns the addresses that other nodes take from a status, and those that are this worker's.
    pub(super) fn ranges(self) -> Result<Ranges, Error> {
        // Every write of statuses gets here, so skip the other nodes' leases without parsing them.
        let mention = format!("\"Node\":{}", self.id);
        let is_own = |kv: &KeyValue| {
            str::from_utf8(&kv.value).is_ok_and(|it| it.contains(&mention))
                && Lease::parse(&kv.key, &kv.value).is_ok_and(|it| it.node() == Some(self.id))
        };
        let own = self.source.rows(SUBNETS.range())?.into_iter().filter(is_own);
        let own = own.filter_map(|kv| SubnetKey::parse(&kv.key).ok()).collect();
        Ok(Ranges { overlay: self.network_config()?, own })
    }

    /// Returns whether a kept generation of the replica's object has these ports and routes.
    fn is_defined(self, replica: &ReplicaKey, exposure: &Exposure) -> Result<bool, Error> {
        let object = replica.object();
        for range in [OBJECTS.key(&object).range(), HISTORY.under(&object).range()] {
            for kv in self.source.rows(range)? {
                let Ok(Record { definition: Definition { spec } }) = decode(&kv) else { continue };
                let (ports, routes) = (spec.ports, spec.routes);
                let spec = ContainersSpec { ports, routes, ..ContainersSpec::default() };
                if Exposure::from_spec(&spec).as_ref() == Some(exposure) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}
