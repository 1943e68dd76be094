//! Lets nothing start on a copy, or on data that may have become one.
//!
//! A node starts replicas from its local keyspace. After a crash, that may lack a switch to another node,
//! or the mark of a restore. So before either can happen, the node writes a file: the fence. If it finds
//! one at its start, it starts nothing on that data until a quorum has brought it up to date.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use smr_model::{CopyState, MaskedText, ReplicaKey, Task};
use smr_reconcile::{Cause, Restriction, Sources};

use crate::{
    plan::{Plan, Result},
    rows::{StoredCopy, may_still_switch},
};

/// The content of a fence's file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// The first replica of the set.
    pub first: ReplicaKey,
    /// The names and paths of its volumes.
    pub sources: BTreeSet<String>,
}

/// The fences of a node.
#[derive(Debug, Default)]
pub struct Fences {
    all: BTreeMap<ReplicaKey, BTreeSet<String>>,
    /// The sets for which this node may have reported a move as complete.
    awaiting_switch: BTreeSet<ReplicaKey>,
    has_unreadable: bool,
    needs_barrier: bool,
    /// Why the last attempt to take over or to delete a copy has failed.
    errors: BTreeMap<ReplicaKey, MaskedText>,
}

/// What follows from a node's fences and copies.
#[derive(Debug, Default)]
pub struct Review {
    /// Where nothing may start.
    pub restrictions: Vec<Restriction>,
    /// The sets whose fences are to be deleted.
    pub obsolete: Vec<ReplicaKey>,
}

impl Fences {
    /// Takes the files that a node has found at its start. `None` stands for one that cannot be read,
    /// which may be about any volume.
    pub fn new(files: Vec<Option<Fence>>) -> Self {
        Self {
            needs_barrier: !files.is_empty(),
            has_unreadable: files.contains(&None),
            awaiting_switch: files.iter().flatten().map(|it| it.first.clone()).collect(),
            all: files.into_iter().flatten().map(|fence| (fence.first, fence.sources)).collect(),
            errors: BTreeMap::new(),
        }
    }

    /// Returns whether the node must pass a read barrier, and then call [`caught_up`](Self::caught_up).
    pub fn needs_barrier(&self) -> bool {
        self.needs_barrier
    }

    /// Records that the local keyspace has all that was committed before this process started.
    pub fn caught_up(&mut self) {
        self.needs_barrier = false;
    }

    /// Adds a fence, and returns the content for its file. With `awaits_switch`, nothing starts on it
    /// until the move has ended.
    pub fn raise(&mut self, Fence { first, sources }: Fence, awaits_switch: bool) -> Fence {
        if awaits_switch {
            self.awaiting_switch.insert(first.clone());
        }
        let fenced = self.all.entry(first.clone()).or_default();
        fenced.extend(sources);
        Fence { first, sources: fenced.clone() }
    }

    /// Records why a copy could not take over, for the status. Returns whether the error has changed.
    pub fn note_error(&mut self, first: &ReplicaKey, error: &MaskedText) -> bool {
        self.errors.insert(first.clone(), error.clone()).as_ref() != Some(error)
    }

    /// Brings the fences up to date with the keyspace. After an error, the last review stays in force.
    pub fn review(&mut self, plan: &Plan<'_>) -> Result<Review> {
        let mut review = Review::default();
        let mut in_force = Vec::new();
        // The runs are read before the copies. A move that has ended by then has left its record.
        for (first, sources) in &self.all {
            if self.needs_barrier
                || (self.awaiting_switch.contains(first) && plan.may_switch_away(first)?)
            {
                in_force.push(Restriction {
                    cause: Cause::MayHaveMoved,
                    replica: Some(first.clone()),
                    sources: Sources::Data(sources.clone()),
                });
                continue;
            }
            self.awaiting_switch.remove(first);
            if !plan.needs_fence(first)? {
                review.obsolete.push(first.clone());
            }
        }
        let mut own = plan.copies()?;
        own.retain(|stored| stored.node == plan.records.node_id());
        self.errors.retain(|first, _| own.iter().any(|stored| stored.first == *first));
        self.all.retain(|first, _| !review.obsolete.contains(first));
        let mut restrict = |cause, sources| {
            review.restrictions.push(Restriction { cause, replica: None, sources })
        };
        for StoredCopy { first, copy, .. } in &own {
            for source in copy.set.sources().map(str::to_owned) {
                let cause = match copy.state {
                    CopyState::Promoted => {
                        Cause::TakingOver(self.errors.get(first).map(ToString::to_string))
                    }
                    state => {
                        let node = plan.records.node_name().to_owned();
                        Cause::OnlyCopy { of: first.clone(), source: source.clone(), state, node }
                    }
                };
                restrict(cause, Sources::Data([source].into()));
            }
        }
        if self.needs_barrier && self.has_unreadable {
            restrict(Cause::MayHaveMoved, Sources::AllData);
        }
        review.restrictions.extend(in_force);
        Ok(review)
    }
}

impl Plan<'_> {
    /// Returns whether the leader may yet switch for a move that this node has sent.
    fn may_switch_away(&self, first: &ReplicaKey) -> Result<bool> {
        Ok(self.runs_of(first)?.iter().any(|stored| {
            matches!(stored.task, Task::Move { .. })
                && may_still_switch(&stored.run)
                && stored.run.progress.node_id == Some(self.records.node_id())
        }))
    }

    /// Returns whether an outdated keyspace could make this node start on the wrong data.
    fn needs_fence(&self, first: &ReplicaKey) -> Result<bool> {
        let matters = |stored: &StoredCopy| {
            stored.node == self.records.node_id() || stored.copy.state.is_updated()
        };
        Ok(self.is_working_on(first)?
            || self.has_incomplete_restore(first)?
            || self.copies_of(first)?.iter().any(matters)
            || self.has_renamed_copy(first)?)
    }
}
