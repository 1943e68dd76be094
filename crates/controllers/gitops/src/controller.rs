//! The leader's loop that schedules the reconciliation of repositories.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use jiff::{SignedDuration, Timestamp};
use smr_control::{Change, Error, Reflector};
use smr_keyspace::{GITOPS, GITOPS_REQUESTS, OBJECTS, VARIABLES};
use smr_model::{DEFAULT_PREFIX, Kind, ObjectKey};
use smr_store::WatchBatch;
use tokio::task::{Id, JoinError, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::{Gitops, failure::Failure, reconcile::Reconciled};

/// Maximum number of concurrent reconciliations, not counting slow ones.
const MAX_QUICK_RUNS: usize = 4;
/// Maximum number of concurrent slow reconciliations. The separate limit keeps them from starving
/// the others.
const MAX_SLOW_RUNS: usize = 2;
/// Maximum total number of concurrent reconciliations.
const MAX_TOTAL_RUNS: usize = 8;
/// The duration after which a reconciliation counts as slow.
const SLOW_THRESHOLD: Duration = Duration::from_secs(10);
/// The debounce interval for changes.
const DEBOUNCE: SignedDuration = SignedDuration::from_millis(100);
/// The retry delay after a transient cluster error.
const RETRY_DELAY: SignedDuration = SignedDuration::from_secs(2);
/// The retry delay after a panic, which is likely to recur.
const AFTER_PANIC: SignedDuration = SignedDuration::from_secs(60);
/// Maximum sleep before the schedule is checked again.
const MAX_SLEEP: Duration = Duration::from_secs(3600);

type Name = (String, String);

/// The scheduling state of one repository.
#[derive(Default)]
struct Entry {
    /// Objects whose changes trigger a reconciliation.
    watched: BTreeSet<ObjectKey>,
    /// The time of the next reconciliation.
    due: Option<Timestamp>,
    running: Option<Running>,
    /// Whether the previous reconciliation was slow.
    is_slow: bool,
}

/// A reconciliation in progress.
struct Running {
    task: Id,
    started: Instant,
    /// Cancels the reading of the repository's files.
    cancel: CancellationToken,
}

impl Entry {
    fn schedule(&mut self, when: Timestamp) {
        self.due = Some(self.due.map_or(when, |due| due.min(when)));
    }
}

/// The number of reconciliations in progress.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Load {
    quick: usize,
    slow: usize,
}

impl Load {
    fn from_entries<'e>(entries: impl Iterator<Item = &'e Entry>) -> Self {
        let mut load = Self::default();
        for entry in entries {
            match &entry.running {
                Some(running) if entry.is_slow || running.started.elapsed() >= SLOW_THRESHOLD => {
                    load.slow += 1
                }
                Some(_) => load.quick += 1,
                None => {}
            }
        }
        load
    }

    /// Returns whether another reconciliation may start.
    fn has_capacity(self, is_slow: bool) -> bool {
        let is_free = if is_slow { self.slow < MAX_SLOW_RUNS } else { self.quick < MAX_QUICK_RUNS };
        is_free && self.quick + self.slow < MAX_TOTAL_RUNS
    }
}

impl Gitops {
    /// Reconciles all repositories as the leader of `term`, until the future is dropped.
    pub async fn run(&self, term: u64) {
        self.comparisons.clear();
        let ranges = [OBJECTS.range(), GITOPS_REQUESTS.range(), VARIABLES.range()];
        let mut changes = Reflector::new(self.control().store(), ranges);
        let mut entries: BTreeMap<Name, Entry> = BTreeMap::new();
        let mut running: JoinSet<(Name, Result<Reconciled, Failure>)> = JoinSet::new();
        if let Err(error) = self.prune_clones().await {
            tracing::debug!(%error, "failed to prune old repository clones");
        }

        loop {
            let now = Timestamp::now();
            let mut load = Load::from_entries(entries.values());
            for (name, entry) in &mut entries {
                let is_due = entry.due.is_some_and(|due| due <= now);
                if !is_due || entry.running.is_some() || !load.has_capacity(entry.is_slow) {
                    continue;
                }
                entry.due = None;
                let cancel = CancellationToken::new();
                let (gitops, name) = (self.with_cancellation(cancel.clone()), name.clone());
                let task = running.spawn(async move {
                    let reconciled = gitops.reconcile(term, &name.0, &name.1).await;
                    (name, reconciled)
                });
                entry.running = Some(Running { task: task.id(), started: Instant::now(), cancel });
                *(if entry.is_slow { &mut load.slow } else { &mut load.quick }) += 1;
            }

            let pause = time_until_wake_up(&entries, load, now);
            tokio::select! {
                change = changes.next() => match change {
                    Change::One(batch) => schedule_affected(&batch, &mut entries),
                    Change::Everything => if let Err(error) = self.schedule_all(&mut entries) {
                        tracing::warn!(%error, "failed to list repositories, retrying");
                        changes.resync();
                    },
                },
                Some(ended) = running.join_next(), if !running.is_empty() => match ended {
                    Ok((name, reconciled)) => record_result(name, reconciled, &mut entries),
                    Err(error) => record_panic(&error, &mut entries),
                },
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Schedules every repository that has a `gitops` object or a leftover status.
    fn schedule_all(&self, entries: &mut BTreeMap<Name, Entry>) -> Result<(), Error> {
        let now = Timestamp::now();
        let existing = self.control().keys(&OBJECTS)?.into_iter().filter_map(repository_of);
        let reported = self.control().keys(&GITOPS)?.into_iter().map(|it| (it.group, it.name));
        for name in existing.chain(reported) {
            entries.entry(name).or_default().schedule(now);
        }
        Ok(())
    }
}

fn time_until_wake_up(entries: &BTreeMap<Name, Entry>, load: Load, now: Timestamp) -> Duration {
    let waiting = entries.values().filter(|entry| entry.running.is_none());
    let next = waiting.filter(|it| load.has_capacity(it.is_slow)).filter_map(|it| it.due).min();
    let pause = next.map_or(MAX_SLEEP, |next| {
        Duration::try_from(next.duration_since(now)).unwrap_or_default().min(MAX_SLEEP)
    });

    // Wake up when a reconciliation becomes slow, which frees its slot.
    let in_progress = entries.values().filter_map(|entry| entry.running.as_ref());
    let until_slow =
        in_progress.filter_map(|it| SLOW_THRESHOLD.checked_sub(it.started.elapsed())).min();
    until_slow.map_or(pause, |until_slow| pause.min(until_slow))
}

/// Schedules a retry of the reconciliation that panicked.
fn record_panic(error: &JoinError, entries: &mut BTreeMap<Name, Entry>) {
    let is_it = |it: &Running| it.task == error.id();
    let found = entries.iter_mut().find(|(_, it)| it.running.as_ref().is_some_and(is_it));
    if let Some(((group, name), entry)) = found {
        tracing::error!(%error, "reconciliation of gitops/{group}/{name} panicked");
        entry.running = None;
        entry.schedule(Timestamp::now() + AFTER_PANIC);
    }
}

/// Returns the name of the repository that an object defines. Objects with a foreign prefix are only
/// stored.
fn repository_of(key: ObjectKey) -> Option<Name> {
    (key.kind == Kind::Gitops && key.prefix == DEFAULT_PREFIX).then_some((key.group, key.name))
}

/// Schedules the repositories affected by a batch of keyspace changes.
fn schedule_affected(batch: &WatchBatch, entries: &mut BTreeMap<Name, Entry>) {
    let soon = Timestamp::now() + DEBOUNCE;
    for change in batch.events.iter().map(smr_keyspace::Change::from) {
        if let Some((name, _action)) = change.key(&GITOPS_REQUESTS) {
            if change.written.is_some() {
                entries.entry((name.group, name.name)).or_default().schedule(soon);
            }
            continue;
        }
        // A repository that lacks a variable has no objects yet, which would tell its project.
        if change.key(&VARIABLES).is_some() {
            for entry in entries.values_mut() {
                entry.schedule(soon);
            }
        }
        let Some(key) = change.key(&OBJECTS) else { continue };
        for entry in entries.values_mut().filter(|entry| entry.watched.contains(&key)) {
            entry.schedule(soon);
        }
        if let Some(name) = repository_of(key) {
            let entry = entries.entry(name).or_default();
            entry.schedule(soon);
            // The `gitops` object changed, so the read in progress is obsolete.
            if let Some(running) = &entry.running {
                running.cancel.cancel();
            }
        }
    }
}

/// Records the result of a reconciliation and schedules the next one.
fn record_result(
    name: Name,
    reconciled: Result<Reconciled, Failure>,
    entries: &mut BTreeMap<Name, Entry>,
) {
    let Some(entry) = entries.get_mut(&name) else { return };
    // If the object changed during the run, the duration says nothing about the new version.
    let is_slow = |it: Running| it.started.elapsed() >= SLOW_THRESHOLD && !it.cancel.is_cancelled();
    entry.is_slow = entry.running.take().is_some_and(is_slow);
    match reconciled {
        Ok(Reconciled { is_gone: true, .. }) if entry.due.is_none() => drop(entries.remove(&name)),
        Ok(Reconciled { watched, next, .. }) => {
            entry.watched = watched;
            if let Some(next) = next {
                entry.schedule(next);
            }
        }
        Err(failure) => {
            let reason = failure.reason.message;
            tracing::warn!(reason, "failed to reconcile gitops/{}/{}, retrying", name.0, name.1);
            entry.schedule(Timestamp::now() + RETRY_DELAY);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_with_a_foreign_prefix_schedules_no_repository() {
        let mut key = ObjectKey::new(Kind::Gitops, "shop", "app");
        assert_eq!(repository_of(key.clone()), Some(("shop".to_owned(), "app".to_owned())));
        key.prefix = "example.com/v1".to_owned();
        assert_eq!(repository_of(key), None);
    }

    #[test]
    fn slow_repositories_leave_capacity_for_the_others() {
        let has =
            |quick, slow| [false, true].map(|is_slow| Load { quick, slow }.has_capacity(is_slow));
        assert_eq!(has(0, 0), [true, true]);
        assert_eq!(has(0, MAX_SLOW_RUNS), [true, false]);
        assert_eq!(has(MAX_QUICK_RUNS, 0), [false, true]);
        // Running reconciliations can become slow, so their number may exceed `MAX_SLOW_RUNS`.
        assert_eq!(has(0, MAX_QUICK_RUNS), [true, false]);
        assert_eq!(has(0, MAX_TOTAL_RUNS), [false, false]);
    }
}
