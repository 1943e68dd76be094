//! Conditions of sets of members that have no primary, or several.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_model::{Election, ProblemSubject, ReplicaStatus, ServiceKey};

use super::{ClusterView, Condition, Evaluation, argument};

impl ClusterView {
    pub(super) fn evaluate_primaries(&self, evaluation: &mut Evaluation, now: Timestamp) {
        let mut sets = BTreeMap::<ServiceKey, Vec<&ReplicaStatus>>::new();
        for replica in self.replicas.iter().filter(|it| !it.member_set.is_empty()) {
            let set = ServiceKey::new(&replica.key.group, &replica.member_set);
            sets.entry(set).or_default().push(replica);
        }

        for (set, members) in sets {
            let Some(mut election) = Election::of(&members) else { continue };
            let losses = members.iter().filter_map(|it| self.lost_at(it));
            election.since = losses.fold(election.since, Ord::max).min(now);

            let object = ProblemSubject::Primary(set);
            if now < election.deadline() {
                evaluation.expire_at(Some(election.deadline()));
                evaluation.unsettled.insert(object);
                continue;
            }

            let has_none = election.primaries == 0;
            let state = if has_none { "no primary" } else { "several primaries" };
            let first = &members[0].key;
            let help = format!("smrctl logs {} --tail 50", argument(&first.group, &first.name));
            let mut condition = Condition::new(state, election.fault(), help, election.since);
            condition.services.extend(members.iter().map(|it| it.key.service()));
            evaluation.conditions.insert(object, Condition { cuts_traffic: has_none, ..condition });
        }
    }

    /// Returns when the node of a member went down, if it has.
    fn lost_at(&self, member: &ReplicaStatus) -> Option<Timestamp> {
        let node = self.nodes.iter().find(|it| member.node_down && it.status.id == member.node_id);
        Some(node?.health.as_ref()?.since)
    }
}
