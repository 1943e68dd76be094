//! Tracks nodes on which a program outside the cluster holds an object's host ports, or which do not
//! reach its shared storage.
//!
//! Nodes report this in replica statuses, which disappear once the replica moves, so it is cached
//! here for a while. A new leader starts from the current statuses.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use smr_model::{ReasonCode, ReplicaStatus, ServiceKey};

/// How long a port conflict is remembered before the node is tried again.
const CONFLICT_TTL: SignedDuration = SignedDuration::from_mins(10);

/// Expiry time of each conflict, by object and node, and whether it is about shared storage.
#[derive(Debug, Default)]
pub(super) struct PortConflicts(BTreeMap<(ServiceKey, u64), (Timestamp, bool)>);

impl PortConflicts {
    /// Applies a replica status and returns whether the object's blocked nodes changed.
    pub(super) fn observe(
        &mut self,
        object: &ServiceKey,
        node: u64,
        status: &ReplicaStatus,
        now: Timestamp,
    ) -> bool {
        let key = (object.clone(), node);
        if status.ready {
            return self.0.remove(&key).is_some();
        }

        let lacks_share = match status.reason.as_ref().map(|reason| &reason.code) {
            Some(ReasonCode::ShareMissing) => true,
            Some(ReasonCode::HostPortTaken) => false,
            _ => return false,
        };
        self.0.insert(key, (now + CONFLICT_TTL, lacks_share)).is_none()
    }

    /// Returns whether a node is avoided because it does not reach the object's shared storage.
    pub(super) fn lacks_share(&self, object: &ServiceKey) -> bool {
        self.0.range((object.clone(), 0)..=(object.clone(), u64::MAX)).any(|(_, it)| it.1)
    }

    /// Returns the nodes that an object must avoid.
    pub(super) fn nodes(&self, object: &ServiceKey) -> BTreeSet<u64> {
        let all = self.0.range((object.clone(), 0)..=(object.clone(), u64::MAX));
        all.map(|((_, node), _)| *node).collect()
    }

    /// Drops expired conflicts and returns the affected objects.
    pub(super) fn expire(&mut self, now: Timestamp) -> BTreeSet<ServiceKey> {
        let old = self.0.extract_if(.., |_, (until, _)| *until <= now);
        old.map(|((object, _), _)| object).collect()
    }

    /// Returns the time of the next expiry.
    pub(super) fn wake_at(&self) -> Option<Timestamp> {
        self.0.values().map(|(until, _)| *until).min()
    }
}

#[cfg(test)]
mod tests {
    use smr_model::{Reason, ReplicaKey};

    use super::*;

    #[test]
    fn a_port_conflict_is_remembered_until_it_expires_or_the_bind_succeeds() {
        let now = Timestamp::UNIX_EPOCH;
        let (web, db) = (ServiceKey::new("g", "web"), ServiceKey::new("g", "db"));
        let mut failed = ReplicaStatus::new(ReplicaKey::new("g", "web", 1), "n", 1, now);
        let mut blocked = PortConflicts::default();
        assert!(!blocked.observe(&web, 1, &failed, now));
        failed.reason = Some(Reason::new(ReasonCode::HostPortTaken, "`8080`"));
        assert!(blocked.observe(&web, 1, &failed, now));
        assert!(!blocked.observe(&web, 1, &failed, now), "no news");
        assert!(blocked.observe(&web, 2, &failed, now));
        assert_eq!(blocked.nodes(&web), [1, 2].into());
        assert!(blocked.nodes(&db).is_empty());
        let ready = ReplicaStatus { ready: true, ..failed };
        assert!(blocked.observe(&web, 2, &ready, now));
        assert_eq!(blocked.nodes(&web), [1].into());
        assert!(blocked.expire(now).is_empty());
        let later = blocked.wake_at().unwrap();
        assert_eq!(blocked.expire(later), [web.clone()].into());
        assert!(blocked.nodes(&web).is_empty() && blocked.wake_at().is_none());
    }
}
