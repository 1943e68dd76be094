//! Remembers the service of each task that was seen. A task's id is a digest that does not reveal
//! its service, so without this every lookup reads the tasks of all services.
//!
//! An entry is only a hint, which the lookup verifies. One index can therefore serve the process.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

/// The number of entries at which the index starts again.
const MAX_TASKS: usize = 50_000;

static SERVICES: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

pub(super) fn record(task: &str, service: &str) {
    let mut services = SERVICES.lock().unwrap_or_else(PoisonError::into_inner);
    if !services.contains_key(task) {
        if services.len() >= MAX_TASKS {
            services.clear();
        }
        services.insert(task.to_owned(), service.to_owned());
    }
}

/// Returns the id of the service in which the task with this full id was last seen.
pub(super) fn service_of(task: &str) -> Option<String> {
    SERVICES.lock().unwrap_or_else(PoisonError::into_inner).get(task).cloned()
}
