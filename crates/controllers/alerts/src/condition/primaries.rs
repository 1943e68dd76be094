//! Conditions of sets of members that have no primary, or several.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_model::{Election, MemberRole, NodeHealth, ProblemSubject, ReplicaStatus, ServiceKey};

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
            if election.primaries == 0 && members.iter().any(|it| self.serves_without_engine(it)) {
                continue;
            }
            let losses = members.iter().filter_map(|it| Some(self.lost_node(it)?.since));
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

    /// Such a primary keeps its clients, and its node has a problem of its own.
    fn serves_without_engine(&self, member: &ReplicaStatus) -> bool {
        member.role.is_some_and(MemberRole::is_primary)
            && self.lost_node(member).is_some_and(NodeHealth::is_down_by_engine)
    }

    /// Returns the health of a member's node, if that is down.
    fn lost_node(&self, member: &ReplicaStatus) -> Option<&NodeHealth> {
        let node = self.nodes.iter().find(|it| member.node_down && it.status.id == member.node_id);
        node?.health.as_ref()
    }
}
