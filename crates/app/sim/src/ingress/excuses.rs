//! The faults that excuse a lost connection. Reaching the wrong object is never excused.

use std::{collections::BTreeSet, net::IpAddr};

use smr_model::{
    ServiceKey,
    spec::{ContainersSpec, Port},
};

use super::{Expected, clients::Connection};
use crate::{engine::Addresses, mirror::Object, time::Ms, world::World};

/// How long nodes may take to notice that a container has died or was withdrawn, if there is no
/// other fault. Independent of `smr_ingress::DRAIN_TIME`, so that the checks fail if the drain time
/// is made too short.
const NOTICE_TIME: Ms = 3000;

/// How a container stopped serving.
#[derive(Debug, Default)]
pub(super) struct Departure {
    /// When the container exited unexpectedly.
    pub(super) died_at: Option<Ms>,
    /// When the container's node stopped routing its own clients to it.
    pub(super) withdrawn_at: Option<Ms>,
    /// The ID and boot number of each node that had confirmed the withdrawal when the stop signal
    /// was sent; `None` before the signal.
    pub(super) notified: Option<BTreeSet<(u64, u64)>>,
}

impl World {
    /// Returns whether a fault explains why a connection was not served.
    pub(super) fn is_excused(&self, connection: &Connection<'_>) -> bool {
        let Connection { object, replica, entry, target, address } = *connection;
        let reached = address.and_then(|address| match address.ip() {
            IpAddr::V4(address) => target.engine.bridge.last_holders.get(&address),
            IpAddr::V6(_) => None,
        });
        if reached.is_some_and(|it| self.is_departure_excused(connection, it)) {
            return true;
        }
        // Otherwise, the loss is excused only if every container that the entry node expected on
        // the target has an excuse.
        let mut meant = connection.expected().peekable();
        // The client's next attempt succeeds once the target has caught up.
        let is_unknown = |it: &Expected| address.is_none() && target.ingress.revision < it.revision;
        let is_port_removed = replica.is_none()
            && target.ingress.revision > entry.ingress.revision
            && !target.ingress.plan.objects.iter().any(|ServiceKey { name, .. }| name == object);
        // A port that the definition has dropped stays only while a replica serves it, so the entry
        // node learns of its end later than the target.
        let definition =
            target.mirror.objects.values().find(|it| it.definition.meta.name == object);
        let is_dropped = |spec: &ContainersSpec| !spec.ports.iter().any(Port::is_ingress);
        let has_port_ended = replica.is_none()
            && address.is_none()
            && definition.and_then(Object::spec).is_some_and(is_dropped);
        is_port_removed
            || has_port_ended
            || meant.peek().is_some()
                && meant.all(|it| {
                    is_unknown(it) || self.is_departure_excused(connection, &it.addresses)
                })
    }

    /// Returns whether the entry node could not have known in time that a container left.
    fn is_departure_excused(&self, connection: &Connection<'_>, container: &Addresses) -> bool {
        let Connection { entry, target, .. } = *connection;
        let Some(departure) = target.ingress.departures.get(container) else { return false };
        let is_recent = |at: Ms| self.now < at + NOTICE_TIME;
        if departure.died_at.is_some_and(is_recent) {
            return true;
        }
        let is_unnoticed =
            !target.ingress.is_planning() || !target.up || !target.agent.has_listed(&target.engine);
        let is_in_transit = entry.id != target.id
            && (!target.agent.reporter.is_idle() || entry.ingress.revision < self.checker.revision);
        if !is_unnoticed && !is_in_transit {
            return false;
        }
        // Drains are kept only in memory, so a restart of the target node ends them.
        let is_drain_over = |at: Ms| !is_recent(at) || at <= target.ingress.planning_since;
        let missed_barrier = |notified: &BTreeSet<_>| !notified.contains(&(entry.id, entry.boot));
        departure.died_at.is_some()
            || departure.withdrawn_at.is_some_and(is_drain_over)
            || departure.notified.as_ref().is_some_and(missed_barrier)
    }
}
