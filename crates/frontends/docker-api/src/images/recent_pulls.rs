//! Correlates a pull with the `create` requests before and after it.
//!
//! `docker run` sends `create`, pulls after a 404, and sends `create` again. Only the pull has
//! credentials, and only `create` knows which node needs the image.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use smr_docker_spec::images::familiar_name;

use crate::call::Call;

/// How long credentials and nodes are remembered.
const LIFETIME: Duration = Duration::from_mins(10);
/// The maximum number of entries per map. When a map is full, its oldest entry is evicted.
const MAX_ENTRIES: usize = 512;

/// Recent pulls by caller and image. They are kept only in this node's memory.
#[derive(Default)]
pub(crate) struct RecentPulls {
    nodes: Expiring<u64>,
    credentials: Expiring<String>,
}

type Key = (String, String);

#[derive(Default)]
struct Expiring<T>(Mutex<HashMap<Key, (Instant, T)>>);

impl<T> Expiring<T> {
    fn current(&self, now: Instant) -> MutexGuard<'_, HashMap<Key, (Instant, T)>> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|_, (since, _)| now.duration_since(*since) < LIFETIME);
        entries
    }

    fn insert(&self, key: Key, value: T, now: Instant) {
        let mut entries = self.current(now);
        entries.insert(key, (now, value));
        if entries.len() > MAX_ENTRIES {
            let oldest = entries.iter().min_by_key(|(_, (since, _))| *since);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                entries.remove(&oldest);
            }
        }
    }
}

impl Call {
    fn pull_key(&self, reference: &str) -> Key {
        (self.actor.name.clone(), familiar_name(reference))
    }

    /// Sends this caller's next pull of the image to `node`.
    pub(crate) fn expect_pull(&self, reference: &str, node: u64) {
        self.api.pulls.nodes.insert(self.pull_key(reference), node, Instant::now());
    }

    /// Returns the credentials of this caller's recent pull of the image, as a value for
    /// `registryAuth`.
    pub(crate) fn pull_credentials(&self, reference: &str) -> Option<String> {
        let entries = self.api.pulls.credentials.current(Instant::now());
        entries.get(&self.pull_key(reference)).map(|(_, credentials)| credentials.clone())
    }

    pub(super) fn take_expected_node(&self, reference: &str) -> Option<u64> {
        let mut entries = self.api.pulls.nodes.current(Instant::now());
        entries.remove(&self.pull_key(reference)).map(|(_, node)| node)
    }

    pub(super) fn remember_credentials(&self, reference: &str, credentials: String) {
        self.api.pulls.credentials.insert(self.pull_key(reference), credentials, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_limited_in_number_and_age() {
        let (entries, start) = (Expiring::default(), Instant::now());
        let key = |index: usize| ("me".to_owned(), index.to_string());
        for index in 0..=MAX_ENTRIES {
            entries.insert(key(index), index, start + Duration::from_millis(index as u64));
        }
        assert_eq!(entries.current(start).len(), MAX_ENTRIES);
        assert!(!entries.current(start).contains_key(&key(0)));
        assert!(entries.current(start + LIFETIME + Duration::from_secs(1)).is_empty());
    }
}
