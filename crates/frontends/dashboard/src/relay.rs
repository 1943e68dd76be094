//! A cache of one cluster's state, shared by any number of pages.

use std::{
    collections::{HashMap, VecDeque},
    fmt::Write as _,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use serde_json::json;
use smr_model::ReplicaStatus;
use smr_wire::{ApiError, Code, LinesQuery, Object};
use tokio::sync::watch;

use crate::{
    cluster::Cluster,
    table::{List, Table},
};

/// How long to follow the cluster for a page that is expected to open.
const PREFETCH_DURATION: Duration = Duration::from_secs(5);

/// Number of events kept for pages.
const MAX_EVENTS: usize = 500;

/// The cached state of one cluster.
pub(crate) struct Relay {
    cluster: Arc<dyn Cluster>,
    /// An id that distinguishes this relay's versions from those of another relay or process.
    epoch: String,
    state: Mutex<State>,
    version: watch::Sender<u64>,
    pages: watch::Sender<usize>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) table: Table,
    pub(crate) summarizer: crate::summary::Summarizer,
    /// Statuses by group and generated name.
    pub(crate) replicas: HashMap<String, ReplicaStatus>,
    events: VecDeque<String>,
    /// The current error of each source, and whether it has completed its initial sync.
    problems: [Option<ApiError>; 5],
    synced: [bool; 5],
    /// Why the cluster no longer accepts the user. This ends the relay.
    refusal: Option<ApiError>,
}

/// A source of updates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Objects,
    Replicas,
    Nodes,
    Events,
    Repositories,
}

impl Relay {
    pub(crate) fn new(cluster: Arc<dyn Cluster>, epoch: String) -> Self {
        Self {
            cluster,
            epoch,
            state: Mutex::default(),
            version: watch::Sender::new(0),
            pages: watch::Sender::new(0),
        }
    }

    pub(crate) fn cluster(&self) -> &dyn Cluster {
        &*self.cluster
    }

    /// Subscribes to the number of open pages.
    pub(crate) fn pages(&self) -> watch::Receiver<usize> {
        self.pages.subscribe()
    }

    /// Registers a page. A reconnecting page passes the `epoch` and `version` that it saw last.
    pub(crate) fn open(self: &Arc<Self>, epoch: &str, version: Option<u64>) -> Page {
        self.pages.send_modify(|pages| *pages += 1);
        let seen = version.filter(|_| epoch == self.epoch);
        let mut changed = self.version.subscribe();
        changed.mark_changed();
        Page { relay: Arc::clone(self), seen, changed }
    }

    /// Starts following the cluster for a page that is about to open, so that data arrives while
    /// the browser loads.
    pub(crate) fn expect_page(self: &Arc<Self>) {
        let page = self.open("", None);
        tokio::spawn(async move {
            tokio::time::sleep(PREFETCH_DURATION).await;
            drop(page);
        });
    }

    /// Updates the state and notifies the pages if anything changed.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let result = change(&mut state);
        let version = state.table.version();
        drop(state);
        self.version.send_if_modified(|known| std::mem::replace(known, version) != version);
        result
    }

    /// Waits until `find` finds something in the state.
    async fn wait<T>(&self, find: impl Fn(&State) -> Option<T>) -> T {
        let mut version = self.version.subscribe();
        loop {
            let found = find(&self.state.lock().unwrap_or_else(PoisonError::into_inner));
            if let Some(found) = found {
                return found;
            }
            // This only fails when the relay is dropped.
            let _ = version.changed().await;
        }
    }

    /// Returns the replicas of a log in the order of their keys, once they are known and satisfy
    /// `predicate`.
    pub(crate) async fn wait_for_replicas(
        &self,
        query: &LinesQuery,
        predicate: impl Fn(&[ReplicaStatus]) -> bool,
    ) -> Vec<ReplicaStatus> {
        self.wait(|state| {
            let selected = state.replicas.values().filter(|it| query.selects(&it.key));
            let mut statuses: Vec<_> = selected.cloned().collect();
            statuses.sort_by(|one, other| one.key.cmp(&other.key));
            (state.synced[Source::Replicas as usize] && predicate(&statuses)).then_some(statuses)
        })
        .await
    }

    /// Returns whether the cluster no longer accepts the user.
    pub(crate) fn is_refused(&self) -> bool {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).refusal.is_some()
    }

    /// Waits until the cluster no longer accepts the user, and returns why.
    pub(crate) async fn refused(&self) -> ApiError {
        self.wait(|state| state.refusal.clone()).await
    }
}

impl State {
    pub(crate) fn put_object(&mut self, object: &Object) -> String {
        let key = format!("{}/{}", object.key.group, object.key.name);
        self.table.put(List::Objects, &key, &json(object));
        self.summarizer.put_object(&key, object);
        key
    }

    pub(crate) fn put_replica(&mut self, mut status: ReplicaStatus) -> String {
        // The pages have no rules of their own, and `smrctl dashboard` may follow a node of 0.6.
        status.serving_state = Some(status.reported_serving_state(jiff::Timestamp::now()));

        let key = format!("{}/{}", status.key.group, status.key.generated_name());
        self.table.put(List::Replicas, &key, &json(&status));
        self.replicas.insert(key.clone(), status);
        key
    }

    pub(crate) fn put_event(&mut self, event: &smr_model::Event) {
        let object = &event.object;
        let key = format!("{:016}/{}/{}/{}", event.revision, event.kind, object.group, object.name);
        self.table.put(List::Events, &key, &json(event));
        if !self.events.contains(&key) {
            self.events.push_back(key);
        }
        while self.events.len() > MAX_EVENTS {
            let oldest = self.events.pop_front().unwrap_or_default();
            self.table.evict(List::Events, &oldest);
        }
    }

    /// Drops all that was read for a user whom the cluster has refused since.
    pub(crate) fn drop_refused(&mut self) {
        *self = Self { refusal: self.refusal.take(), ..Self::default() };
    }

    /// Removes an entry that was deleted from the cluster.
    pub(crate) fn remove(&mut self, list: List, key: &str) {
        if list == List::Objects {
            self.table.remove(List::Rollouts, key);
        }
        if list == List::Replicas {
            self.replicas.remove(key);
        }
        self.table.remove(list, key);
    }

    /// Updates the summary. That reads all lists, so it is done only when a page is about to get it.
    fn summarize(&mut self) {
        if self.synced.iter().all(|done| *done) {
            let is_current = self.problems.iter().all(Option::is_none);
            self.summarizer.refresh(&mut self.table, &self.replicas, is_current);
        }
    }

    /// Records a source's error, and whether it has completed its initial sync.
    pub(crate) fn set_source_status(
        &mut self,
        source: Source,
        problem: Option<ApiError>,
        synced: bool,
    ) {
        if problem.as_ref().is_some_and(|it| it.code == Code::Unauthenticated) {
            self.refusal.clone_from(&problem);
        }

        self.problems[source as usize] = problem;
        self.synced[source as usize] |= synced;
        let synced = self.synced.iter().all(|done| *done);
        let problem = self.problems.iter().flatten().next();
        self.table.put(List::Link, "", &json!({"synced": synced, "problem": problem}).to_string());
    }
}

fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("a node always serializes to JSON")
}

/// An open page and the last version sent to it.
pub(crate) struct Page {
    relay: Arc<Relay>,
    seen: Option<u64>,
    changed: watch::Receiver<u64>,
}

impl Page {
    /// Waits until the state changes.
    pub(crate) async fn changed(&mut self) {
        // This only fails when the relay is dropped, and this page keeps it alive.
        let _ = self.changed.changed().await;
    }

    /// Returns whether all sources have completed their initial sync.
    pub(crate) fn is_complete(&self) -> bool {
        let state = self.relay.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.synced.iter().all(|done| *done)
    }

    /// Returns a message with the unsent changes, if there are any.
    pub(crate) fn take_changes(&mut self) -> Option<String> {
        let mut state = self.relay.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.summarize();
        let changes = state.table.since(self.seen);
        drop(state);
        self.seen = Some(changes.version);
        if changes.lines.is_empty() && !changes.reset {
            return None;
        }
        let length: usize = changes.lines.iter().map(|line| line.len() + 1).sum();
        let mut text = String::with_capacity(length + 128);
        let _ = write!(
            text,
            "{{\"changes\":{{\"epoch\":\"{}\",\"version\":{},\"reset\":{},\"items\":[",
            self.relay.epoch, changes.version, changes.reset
        );
        for (index, line) in changes.lines.iter().enumerate() {
            text.push_str(if index > 0 { "," } else { "" });
            text.push_str(line);
        }
        text.push_str("]}}");
        Some(text)
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        self.relay.pages.send_modify(|pages| *pages -= 1);
    }
}
