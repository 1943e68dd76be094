//! Asks whether a move or a restart may stop a member of a set.

use smr_keyspace::{
    ASSIGNMENTS, NODE_SETTINGS, OBJECTS, RESTARTS, STATUSES, STOPS, no_member_stopped_since,
};
use smr_model::{
    ClusterMember, CopyState, Kind, MemberFacts, MemberReport, MemberState, ObjectKey, ReplicaKey,
    ServiceKey, Spec, StopCause, may_stop,
};
use smr_reconcile::pinning_volume;

use crate::{
    plan::{Plan, Result, StoredObject, refused},
    rows::StoredCopy,
};

/// When a member is to be stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopTime {
    /// At once, as for a restart.
    Now,
    /// Once its data is copied. A member that is not ready now may work by then.
    AfterCopy,
}

impl Plan<'_> {
    /// Refuses to stop a member while another one of its set is not ready. Other replicas pass.
    pub fn require_turn(&mut self, replica: &ReplicaKey, time: StopTime) -> Result {
        let Some(missing) = self.missing_member(replica, StopCause::Other, time)? else {
            return Ok(());
        };
        refused(
            format!(
                "{} is a member, and cannot stop while {} is not ready",
                replica.generated_name(),
                missing.generated_name()
            ),
            "try again once it is ready, or accept the risk with `--force`",
        )
    }

    /// Returns the member that must be ready before `replica` may stop. If there is none, the plan
    /// commits only if no other member is stopped first.
    pub(super) fn missing_member(
        &mut self,
        replica: &ReplicaKey,
        cause: StopCause,
        time: StopTime,
    ) -> Result<Option<ReplicaKey>> {
        let services = self.services_of_set(&replica.object())?;
        if services.is_empty() {
            return Ok(None);
        }

        let copies = self.copies()?;
        let mut set = Vec::new();
        for (service, object) in &services {
            let Spec::Containers(spec, _) = &object.definition.spec else { continue };
            for index in 1..=spec.replica_count() {
                let key = ReplicaKey::new(&service.group, &service.name, index);
                set.push(self.cluster_member(key, object, !spec.readiness.is_empty(), &copies)?);
            }
        }

        let Some(mut member) = set.iter().find(|it| it.key == *replica).cloned() else {
            return Ok(None);
        };
        if time == StopTime::AfterCopy {
            member.state = MemberState::Unsettled;
        }

        let missing = may_stop(&member, &set, cause).err();
        if missing.is_none() {
            for compare in no_member_stopped_since(services.iter().map(|it| &it.0), self.start) {
                self.require(compare);
            }
        }
        Ok(missing.map(|it| it.key.clone()))
    }

    /// Returns the services whose replicas form a set with those of this one, if it has members.
    fn services_of_set(&self, key: &ObjectKey) -> Result<Vec<(ServiceKey, StoredObject)>> {
        let set_of = |object: &StoredObject| match &object.definition.spec {
            Spec::Containers(spec, _) => {
                spec.member_set(&object.definition.meta.name).map(str::to_owned)
            }
            _ => None,
        };
        let Some(set) = self.object(key)?.as_ref().and_then(set_of) else { return Ok(Vec::new()) };

        let mut services = Vec::new();
        for row in self.records.range(OBJECTS.of_kind(Kind::Containers).query())? {
            let Some(other) = OBJECTS.key_of(&row).filter(|it| it.group == key.group) else {
                continue;
            };
            let object = self.records.decode_object(&row)?;
            if set_of(&object).as_ref() == Some(&set) {
                services.push((other.service(), object));
            }
        }
        Ok(services)
    }

    fn cluster_member(
        &self,
        key: ReplicaKey,
        object: &StoredObject,
        is_checked: bool,
        copies: &[StoredCopy],
    ) -> Result<ClusterMember> {
        let assignment = self.read(&ASSIGNMENTS.key(&key))?.filter(|it| it.uid == object.uid);
        let assigned = assignment.as_ref().and_then(|it| it.node);
        let locations = self.locations()?;
        let data = locations.get(&key).and_then(|known| pinning_volume(known, &object.definition));

        let report = match assigned {
            Some(node) if self.is_up(node)? => self.read(&STATUSES.key((&key, node)))?,
            _ => None,
        };
        let report = report.as_ref().map(MemberReport::from);
        let restart = self.read_raw(&RESTARTS.key(&key))?;
        let restart = restart.as_ref().map(|row| String::from_utf8_lossy(&row.value));
        let is_leaving =
            self.read(&STOPS.key(key.service()))?.is_some_and(|it| it.contains(key.index))
                || copies
                    .iter()
                    .any(|it| it.copy.state == CopyState::Incoming && it.copy.set.has(&key))
                || data.is_some_and(|it| Some(it.node) != assigned);

        let facts =
            assignment.as_ref().zip(report.as_ref()).map(|(assignment, report)| MemberFacts {
                assignment,
                report,
                restart_token: restart.as_deref(),
                is_leaving,
                is_checked,
            });
        let state = facts.map_or(MemberState::NotReady, |it| it.state(self.now).0);

        let node = assigned.or(data.map(|it| it.node));
        let settings = node.map(|node| self.read(&NODE_SETTINGS.key(node))).transpose()?.flatten();
        let is_shutting_down = settings.is_some_and(|it| it.shutdown.is_some());
        Ok(ClusterMember { key, node, is_shutting_down, state })
    }
}
