//! Records a request in the audit log, with the objects that it changes.

use std::sync::{Arc, Mutex, PoisonError};

use smr_model::ObjectKey;
use smr_planning::{Actor, TxnPart};
use smr_wire::AuditEntry;

use crate::{History, now};

const MAX_OBJECTS: usize = 20;

const MAX_PATH_CHARS: usize = 256;

tokio::task_local! {
    static NOTES: Arc<Mutex<Notes>>;
}

/// What the handler of a request has found out about it.
#[derive(Default)]
struct Notes {
    objects: Vec<String>,
    is_preview: bool,
}

fn with_notes(change: impl FnOnce(&mut Notes)) {
    let _ =
        NOTES.try_with(|notes| change(&mut notes.lock().unwrap_or_else(PoisonError::into_inner)));
}

/// Adds an object to the entry of the current request, if there is one.
pub fn note(object: &ObjectKey) {
    with_notes(|Notes { objects, .. }| {
        let name = object.to_string();
        if objects.len() < MAX_OBJECTS && !objects.contains(&name) {
            objects.push(name);
        }
    });
}

/// Leaves out the current request if it is a dry run. The router cannot see that in a body.
pub(crate) fn note_preview(is_preview: bool) {
    with_notes(|notes| notes.is_preview = is_preview);
}

/// A request that is recorded when this is dropped, so a client cannot avoid that by disconnecting.
pub struct Audited {
    history: Arc<dyn History>,
    entry: AuditEntry,
    notes: Arc<Mutex<Notes>>,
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
        Self { history: Arc::clone(history), entry, notes: Arc::default() }
    }

    /// Runs the request's handler.
    pub async fn run<B>(
        mut self,
        handler: impl Future<Output = http::Response<B>>,
    ) -> http::Response<B> {
        let response = NOTES.scope(Arc::clone(&self.notes), handler).await;
        self.entry.status = response.status().as_u16();
        response
    }
}

impl Drop for Audited {
    fn drop(&mut self) {
        let Notes { objects, is_preview } =
            std::mem::take(&mut *self.notes.lock().unwrap_or_else(PoisonError::into_inner));
        if !is_preview {
            self.history.record(AuditEntry { objects, ..std::mem::take(&mut self.entry) });
        }
    }
}

/// Adds the objects that planned parts change.
pub(crate) fn note_parts(parts: &[TxnPart]) {
    parts.iter().flat_map(|part| &part.events).for_each(|event| note(&event.object));
}
