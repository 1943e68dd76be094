//! Records a request in the audit log, with the objects that it changes.

use std::sync::{Arc, Mutex, PoisonError};

use smr_model::ObjectKey;
use smr_planning::{Actor, TxnPart};
use smr_wire::AuditEntry;

use crate::{History, now};

const MAX_OBJECTS: usize = 20;

const MAX_PATH_CHARS: usize = 256;

tokio::task_local! {
    static OBJECTS: Arc<Mutex<Vec<String>>>;
}

/// Adds an object to the entry of the current request, if there is one.
pub fn note(object: &ObjectKey) {
    let _ = OBJECTS.try_with(|objects| {
        let (mut objects, name) =
            (objects.lock().unwrap_or_else(PoisonError::into_inner), object.to_string());
        if objects.len() < MAX_OBJECTS && !objects.contains(&name) {
            objects.push(name);
        }
    });
}

/// A request that is recorded when this is dropped, so a client cannot avoid that by disconnecting.
pub struct Audited {
    history: Arc<dyn History>,
    entry: AuditEntry,
    objects: Arc<Mutex<Vec<String>>>,
}

impl Audited {
    /// Begins the entry for a request.
    pub fn new(
        history: &Arc<dyn History>,
        actor: &Actor,
        api: &str,
        method: &str,
        path: &str,
    ) -> Self {
        let entry = AuditEntry {
            time: now(),
            user: actor.name.clone(),
            role: actor.role.to_string(),
            api: api.to_owned(),
            method: method.to_owned(),
            path: path.chars().take(MAX_PATH_CHARS).collect(),
            ..AuditEntry::default()
        };
        Self { history: Arc::clone(history), entry, objects: Arc::default() }
    }

    /// Runs the request's handler.
    pub async fn run<B>(
        mut self,
        handler: impl Future<Output = http::Response<B>>,
    ) -> http::Response<B> {
        let response = OBJECTS.scope(Arc::clone(&self.objects), handler).await;
        self.entry.status = response.status().as_u16();
        response
    }
}

impl Drop for Audited {
    fn drop(&mut self) {
        let objects =
            std::mem::take(&mut *self.objects.lock().unwrap_or_else(PoisonError::into_inner));
        self.history.record(AuditEntry { objects, ..std::mem::take(&mut self.entry) });
    }
}

/// Adds the objects that planned parts change.
pub(crate) fn note_parts(parts: &[TxnPart]) {
    parts.iter().flat_map(|part| &part.events).for_each(|event| note(&event.object));
}
