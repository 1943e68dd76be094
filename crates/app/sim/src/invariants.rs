//! Safety invariants, checked at the points where they could be violated.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::{ASSIGNMENTS, TABLES, Writer, own_range};
use smr_model::ReplicaKey;
use smr_state::{Command, KeyRange, MemoryView, Op, Txn};

use crate::{
    check::{Check, Failure},
    log::{Entry, Payload},
    mirror::Mirror,
    replica::State,
};

/// The invariant checker, which observes all nodes.
#[derive(Debug, Default)]
pub(crate) struct InvariantChecker {
    /// The leader of each term.
    leaders: BTreeMap<u64, u64>,
    /// Term and request of every committed entry, from index 1.
    committed: Vec<(u64, Option<(u64, u64)>)>,
    /// Digest of the state after each entry.
    digests: BTreeMap<u64, u64>,
    /// The node that has the data of a replica, by replica and source.
    data: BTreeMap<(ReplicaKey, String), u64>,
    /// The node and counter value of each named volume.
    counters: BTreeMap<String, (u64, u64)>,
    /// Nodes whose removal is committed, whether or not they know it.
    pub(crate) removed: BTreeSet<u64>,
    /// The first violation found.
    failure: Option<Failure>,
    /// The newest revision that a node has applied.
    pub(crate) revision: u64,
    /// Acknowledged writes so far.
    pub(crate) acknowledged: u64,
}

impl InvariantChecker {
    pub(crate) fn fail(&mut self, check: Check, message: String) {
        self.failure.get_or_insert(Failure { check, message });
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// Returns the number of committed entries.
    pub(crate) fn committed_count(&self) -> u64 {
        self.committed.len() as u64
    }

    /// Checks that `node`, in one of `roles`, is a writer of the table of each row that it puts.
    pub(crate) fn check_writer(&mut self, node: u64, roles: &[Writer], txn: &Txn) {
        for op in &txn.then {
            let Op::Put(put) = op else { continue };
            // The registers of the linearizability check are in no table.
            if !own_range().contains(&put.key) {
                continue;
            }
            let is_its_own = match smr_keyspace::VOLUME_DATA.parse(&put.key) {
                Some((owner, _)) => owner == node,
                None => {
                    let ring = smr_keyspace::EVENTS.parse(&put.key);
                    ring.map_or_else(
                        || put.key.ends_with(&format!("/{node}")),
                        |(owner, _)| owner == node,
                    )
                }
            };
            let may_write =
                |it: &Writer| roles.contains(it) && (*it != Writer::NodeInKey || is_its_own);
            let table = TABLES.iter().find(|table| table.owns(&put.key));
            if !table.is_some_and(|table| table.rules.writers.iter().any(may_write)) {
                let why = format!("n{node} writes `{}` as one of {roles:?}", put.key);
                self.fail(Check::DeclaredWriters, why);
            }
        }
    }

    /// Checks a newly elected leader: it is the only one in its term and has every committed entry.
    pub(crate) fn check_elected(
        &mut self,
        node: u64,
        term: u64,
        base: u64,
        log: impl Iterator<Item = (u64, u64)>,
    ) {
        let known = *self.leaders.entry(term).or_insert(node);
        if known != node {
            self.fail(
                Check::OneLeader,
                format!("n{known} and n{node} are both leaders in term {term}"),
            );
        }
        let mut last = base;
        for (index, entry_term) in log {
            last = index;
            if let Some((committed, _)) = self.committed.get(index as usize - 1)
                && *committed != entry_term
            {
                let why = format!(
                    "entry {index} on n{node}, leader of term {term}, differs from the committed one"
                );
                return self.fail(Check::LeaderCompleteness, why);
            }
        }
        if last < self.committed_count() {
            let all = self.committed_count();
            self.fail(
                Check::LeaderCompleteness,
                format!(
                    "n{node}, leader of term {term}, has only {last} of {all} committed entries"
                ),
            );
        }
    }

    /// Checks a leader's commit. A deposed leader that has not noticed yet may still commit an
    /// entry of its own that its successor kept.
    pub(crate) fn check_leader_commit(&mut self, node: u64, term: u64, index: u64) {
        let taken_over = self.committed.get(index as usize - 1).is_some_and(|(it, _)| *it == term);
        if let Some((last, _)) = self.committed.last()
            && *last > term
            && !taken_over
        {
            let last = *last;
            self.fail(Check::DeposedCommitsNothing, format!(
                "n{node}, deposed leader of term {term}, commits entry {index} after term {last}"
            ));
        }
    }

    /// Checks an entry that a node considers committed.
    pub(crate) fn check_committed(&mut self, node: u64, entry: &Entry) {
        let request = entry.origin.map(|it| (it.node, it.request));
        let position = entry.index as usize - 1;
        if position == self.committed.len() {
            self.committed.push((entry.term, request));
            return self.check_assigned_by_leader(entry);
        }
        match self.committed.get(position) {
            Some(known) if *known == (entry.term, request) => {}
            Some((term, _)) => {
                let (index, node_term, term) = (entry.index, entry.term, *term);
                self.fail(Check::CommittedStays, format!(
                    "entry {index} was committed in both term {term} and, on n{node}, term {node_term}"
                ));
            }
            None => {
                let index = entry.index;
                self.fail(
                    Check::CommittedStays,
                    format!("n{node} commits entry {index} before earlier entries"),
                );
            }
        }
    }

    /// Checks that only the leader of the term writes assignments.
    fn check_assigned_by_leader(&mut self, entry: &Entry) {
        let Payload::Command(command) = &entry.payload else { return };
        if !assigned(command).any(|_| true) {
            return;
        }
        let leader = self.leaders.get(&entry.term).copied();
        let origin = entry.origin;
        let right = origin.is_some_and(|it| Some(it.node) == leader && it.term == Some(entry.term));
        if !right {
            let (index, term) = (entry.index, entry.term);
            self.fail(Check::LeaderAssigns, format!(
                "entry {index} of term {term} assigns replicas but is not from that term's leader: {origin:?}"
            ));
        }
    }

    /// Checks a container that writes to volumes. Nothing moves or removes this data, so it
    /// must be on the node where the replica first wrote.
    pub(crate) fn check_data_location<'a>(
        &mut self,
        node: u64,
        replica: &ReplicaKey,
        sources: impl Iterator<Item = &'a str>,
    ) {
        for source in sources {
            let volume = (replica.clone(), source.to_owned());
            let first = *self.data.entry(volume).or_insert(node);
            if first != node {
                let message =
                    format!("{replica} starts on n{node}, but its data ({source}) is on n{first}");
                self.fail(Check::DataStays, message);
            }
        }
    }

    /// Registers a volume that predates the cluster, with its counter.
    pub(crate) fn seed_counter(&mut self, volume: &str, node: u64, count: u64) {
        self.counters.insert(volume.to_owned(), (node, count));
    }

    /// Checks that a started container continued its volume's counter. Data on a removed node is
    /// allowed to be lost.
    pub(crate) fn check_counter(
        &mut self,
        node: u64,
        replica: &ReplicaKey,
        volume: &str,
        count: u64,
    ) {
        // A removed node that has not been notified yet keeps writing to its own copy.
        if self.removed.contains(&node) {
            return;
        }
        if let Some((host, before)) = self.counters.get(volume).copied()
            && count != before + 1
            && !self.removed.contains(&host)
        {
            let message = format!(
                "{replica} has count {count} in {volume} on n{node}, but {before} on n{host}"
            );
            self.fail(Check::CountersContinue, message);
        }
        self.counters.insert(volume.to_owned(), (node, count));
    }

    /// Checks that a node's state after an entry matches that of the other nodes.
    pub(crate) fn check_applied(&mut self, node: u64, state: &State) {
        self.revision = self.revision.max(state.revision());
        let known = *self.digests.entry(state.applied).or_insert(state.digest);
        if known != state.digest {
            let index = state.applied;
            self.fail(
                Check::CopiesAgree,
                format!("the state of n{node} after entry {index} differs from other nodes"),
            );
        }
    }

    /// Checks that an acknowledged write is a committed entry.
    pub(crate) fn acknowledge(&mut self, index: u64, request: (u64, u64)) {
        self.acknowledged += 1;
        let kept = self.committed.get(index as usize - 1).is_some_and(|it| it.1 == Some(request));
        if !kept {
            self.fail(
                Check::AcknowledgedStays,
                format!(
                    "write {request:?} was acknowledged as entry {index}, but that entry differs"
                ),
            );
        }
    }

    /// Checks that a leader assigns nothing new to a node that its own copy shows as unschedulable.
    pub(crate) fn check_assignments(&mut self, node: u64, own: &Mirror, command: &Command) {
        for (key, assignment) in assigned(command) {
            let Some(target) = assignment.and_then(|it| it.node) else { continue };
            let before = own.assignments.get(&key).and_then(|(it, _)| it.node);
            let uid = own.objects.get(&key.object()).map(|it| it.uid.clone());
            let is_new = before != Some(target)
                || own.assignments.get(&key).map(|(it, _)| it.uid.clone()) != uid;
            if is_new && !own.node(target).is_some_and(|it| it.is_active()) {
                self.fail(Check::SchedulableNodesOnly, format!(
                    "n{node} assigns {key} to n{target}, which is down, paused, drained or not a member"
                ));
            }
        }
    }

    /// Checks that two copies at the same index are byte-identical.
    pub(crate) fn compare(&mut self, left: (u64, &MemoryView), right: (u64, &MemoryView)) {
        if left.1 != right.1 {
            self.fail(
                Check::CopiesAgree,
                format!("n{} and n{} hold different bytes at the same index", left.0, right.0),
            );
        }
    }
}

/// Returns the assignments that a command writes, with `None` for deletions.
pub(crate) fn assigned(
    command: &Command,
) -> impl Iterator<Item = (ReplicaKey, Option<smr_model::Assignment>)> {
    let ops = match command {
        Command::Txn(txn) => txn.then.as_slice(),
        _ => &[],
    };
    ops.iter().filter_map(|op| match op {
        Op::Put(put) => {
            let key = ASSIGNMENTS.parse(&put.key)?;
            Some((key, serde_json::from_slice(&put.value).ok()))
        }
        Op::DeleteRange { range: KeyRange::Key(key), .. } => Some((ASSIGNMENTS.parse(key)?, None)),
        Op::DeleteRange { .. } | Op::Range(_) | Op::Txn(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use smr_keyspace::{INSTANCES, RESTARTS};

    use super::*;

    #[test]
    fn a_row_is_put_only_by_a_writer_of_its_table() {
        let restart = RESTARTS.key(ReplicaKey::new("g", "n", 1));
        for (role, row, is_allowed) in [
            (Writer::NodeInKey, INSTANCES.key(1), true),
            (Writer::NodeInKey, INSTANCES.key(11), false),
            (Writer::User, restart.clone(), true),
            (Writer::Leader, restart, false),
        ] {
            let mut checker = InvariantChecker::default();
            checker.check_writer(1, &[role], &Txn::new().then(row.put_raw("")));
            assert_eq!(checker.failure().is_none(), is_allowed, "{role:?} {row}");
        }
    }
}
