//! Conditions of sets of members that have no primary.
//!
//! Followers are healthy, so nothing else shows that their clients get no answer.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use smr_model::{MemberRole, ProblemSubject, ReplicaStatus, ServiceKey};

use super::{ClusterView, Condition, Evaluation, argument};

/// How long an election may take.
const ELECTION_TIME: SignedDuration = SignedDuration::from_secs(30);

impl ClusterView {
    pub(super) fn evaluate_primaries(&self, evaluation: &mut Evaluation, now: Timestamp) {
        let mut sets = BTreeMap::<ServiceKey, Vec<&ReplicaStatus>>::new();
        for replica in self.replicas.iter().filter(|it| !it.member_set.is_empty()) {
            let set = ServiceKey::new(&replica.key.group, &replica.member_set);
            sets.entry(set).or_default().push(replica);
        }

        for (set, members) in sets {
            // Without a running member, the replicas have problems of their own, or were stopped.
            let mut running = members.iter().filter(|it| it.ready && !it.node_down);
            let Some(first) = running.clone().next() else { continue };
            if running.any(|it| it.role.is_none_or(MemberRole::is_primary)) {
                continue;
            }

            let since = members.iter().map(|it| self.last_change(it)).max().unwrap_or(now).min(now);
            let object = ProblemSubject::Primary(set);
            if now < since + ELECTION_TIME {
                evaluation.expire_at(Some(since + ELECTION_TIME));
                evaluation.unsettled.insert(object);
                continue;
            }

            let reason = "no member passes the `primary` check, so its clients get no answer";
            let help =
                format!("smrctl logs {} --tail 50", argument(&first.key.group, &first.key.name));
            let mut condition = Condition::new("no primary", reason, help, since);
            condition.services.extend(members.iter().map(|it| it.key.service()));
            evaluation.conditions.insert(object, Condition { cuts_traffic: true, ..condition });
        }
    }

    /// Returns the last time at which a member may have been the primary.
    fn last_change(&self, member: &ReplicaStatus) -> Timestamp {
        let node = self.nodes.iter().find(|it| member.node_down && it.status.id == member.node_id);
        let down_since = node.and_then(|it| Some(it.health.as_ref()?.since));
        member.role.map(MemberRole::since).max(down_since).unwrap_or_default()
    }
}
