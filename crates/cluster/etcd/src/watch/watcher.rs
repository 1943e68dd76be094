//! One watch of a stream.

use smr_state::{EventKind, Revision};
use smr_store::{Error, Watch, WatchBatch};
use tokio::sync::OwnedSemaphorePermit;

use crate::{
    area::{self, Target},
    convert,
    proto::{
        etcdserverpb::{WatchCreateRequest, WatchResponse, watch_create_request::FilterType},
        mvccpb,
    },
    shared::Shared,
};

/// A watch with the options that the client requested.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) id: i64,
    /// Distinguishes successive watches with the same ID.
    pub(super) serial: u64,
    target: Target,
    prev_kv: bool,
    fragment: bool,
    no_puts: bool,
    no_deletes: bool,
    pub(super) progress_notify: bool,
    /// Whether anything was sent since the last round of progress notifications.
    pub(super) active: bool,
    _permit: OwnedSemaphorePermit,
}

impl Watcher {
    pub(super) fn new(
        id: i64,
        serial: u64,
        target: Target,
        request: &WatchCreateRequest,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        let filters = |filter: FilterType| request.filters.contains(&(filter as i32));
        Self {
            id,
            serial,
            target,
            prev_kv: request.prev_kv,
            fragment: request.fragment,
            no_puts: filters(FilterType::Noput),
            no_deletes: filters(FilterType::Nodelete),
            progress_notify: request.progress_notify,
            active: false,
            _permit: permit,
        }
    }

    /// Converts the events of a revision into responses. Returns none if no event matches.
    pub(super) fn responses(
        &self,
        shared: &Shared,
        batch: &WatchBatch,
        max_bytes: usize,
    ) -> Vec<WatchResponse> {
        let mut chunks: Vec<Vec<mvccpb::Event>> = Vec::new();
        let mut bytes = 0;
        for event in batch.events.iter() {
            let unwanted = match event.kind {
                EventKind::Put => self.no_puts,
                EventKind::Delete => self.no_deletes,
            };
            if unwanted || !self.target.contains(&event.kv.key) || !area::is_visible(&event.kv.key)
            {
                continue;
            }
            let mut event = event.clone();
            if !self.prev_kv {
                event.prev = None;
            }
            let Some(event) = area::to_visible_event(event) else { continue };
            let event = convert::event(event, self.prev_kv);
            let size = prost::Message::encoded_len(&event) + 8;
            match chunks.last_mut() {
                Some(chunk) if !self.fragment || bytes + size <= max_bytes => {
                    bytes += size;
                    chunk.push(event);
                }
                _ => {
                    bytes = size;
                    chunks.push(vec![event]);
                }
            }
        }
        let last = chunks.len().saturating_sub(1);
        let header = shared.header(batch.revision);
        let response = |(index, events)| WatchResponse {
            header,
            watch_id: self.id,
            fragment: index < last,
            events,
            ..WatchResponse::default()
        };
        chunks.into_iter().enumerate().map(response).collect()
    }
}

/// Opens the watch in the store. Returns `Ok(Err(first))` with the oldest available revision if the
/// start is compacted.
pub(super) fn open(
    shared: &Shared,
    target: &Target,
    start_revision: i64,
) -> Result<Result<Watch, Revision>, Error> {
    let from = match start_revision {
        0 => None,
        // A negative revision means from the beginning, as in etcd.
        revision => Some(Revision::try_from(revision).unwrap_or(1)),
    };
    match shared.store().watch(target.cover(), from) {
        Ok(watch) => Ok(Ok(watch)),
        Err(Error::Compacted { compacted, .. }) => Ok(Err(compacted + 1)),
        Err(error) => Err(error),
    }
}

/// Returns the revision up to which the store has dispatched all events to its watches.
pub(super) fn published_revision(shared: &Shared) -> Revision {
    match shared.store().watch(area::impossible_key(), None) {
        Ok(watch) => watch.next_revision().saturating_sub(1),
        Err(_) => 0,
    }
}
