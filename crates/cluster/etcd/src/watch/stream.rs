//! One watch stream: reads requests, polls its watches and writes responses.

use std::{collections::HashMap, pin::Pin, time::Duration};

use futures_util::{
    FutureExt, StreamExt,
    future::{AbortHandle, Abortable, Aborted},
    stream::FuturesUnordered,
};
use smr_state::Revision;
use smr_store::{Error, Watch, WatchBatch};
use tokio::{
    sync::mpsc,
    time::{Instant, Interval, MissedTickBehavior, interval_at},
};
use tonic::{Status, Streaming};

use crate::{
    proto::etcdserverpb::{
        WatchCreateRequest, WatchRequest, WatchResponse, watch_request::RequestUnion,
    },
    shared::Shared,
    span::Span,
    status,
    watch::watcher::{Watcher, open, published_revision},
};

/// The watch ID in responses that concern no watch, or a watch that was not created.
const NO_WATCH: i64 = -1;
/// Time without a leader before the stream of a client that requires one fails.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum batches to send before abandoning a progress notification, when writes outpace the
/// client.
const MAX_CATCH_UP_BATCHES: usize = 10_000;

type NextBatch = Option<Result<WatchBatch, Error>>;
type PendingBatch = Pin<Box<dyn Future<Output = (i64, u64, Watch, NextBatch)> + Send>>;

/// Marks the end of the stream: the client disconnected or was sent the reason.
struct Ended;

pub(super) struct WatchStream {
    shared: Shared,
    requests: Streaming<WatchRequest>,
    answers: mpsc::Sender<Result<WatchResponse, Status>>,
    watchers: HashMap<i64, (Watcher, AbortHandle)>,
    pending: FuturesUnordered<Abortable<PendingBatch>>,
    next_id: i64,
    next_serial: u64,
    needs_leader: bool,
}

impl WatchStream {
    pub(super) fn new(
        shared: Shared,
        requests: Streaming<WatchRequest>,
        responses: mpsc::Sender<Result<WatchResponse, Status>>,
        needs_leader: bool,
    ) -> Self {
        Self {
            shared,
            requests,
            answers: responses,
            watchers: HashMap::new(),
            pending: FuturesUnordered::new(),
            next_id: 0,
            next_serial: 0,
            needs_leader,
        }
    }

    /// Runs until the client ends the stream, or the server stops.
    pub(super) async fn run(mut self) {
        let stop = self.shared.stop.clone();
        let responses = self.answers.clone();
        tokio::select! {
            Ended = self.serve() => {}
            () = responses.closed() => {}
            () = stop.cancelled() => {
                // If the queue is full, the client just sees the connection close.
                let _ = responses.try_send(Err(status::stopped()));
            }
        }
    }

    async fn serve(&mut self) -> Ended {
        let mut ticks = progress_ticks(self.shared.options.progress_interval);
        let mut leadership = self.shared.leadership();
        loop {
            let leaderless = self.needs_leader && leadership.borrow_and_update().leader.is_none();
            let done = tokio::select! {
                biased;
                request = self.requests.message() => match request {
                    Ok(Some(request)) => self.request(request).await,
                    Ok(None) | Err(_) => Err(Ended),
                },
                Some(next) = self.pending.next() => self.handle_batch(next).await,
                _ = ticks.tick() => self.notify_progress().await,
                _ = leadership.changed(), if self.needs_leader => Ok(()),
                () = tokio::time::sleep(NO_LEADER_TIMEOUT), if leaderless => {
                    self.end(status::no_leader()).await
                }
            };
            if let Err(ended) = done {
                return ended;
            }
        }
    }

    async fn request(&mut self, request: WatchRequest) -> Result<(), Ended> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(&request).await,
            Some(RequestUnion::CancelRequest(request)) => self.cancel(request.watch_id).await,
            Some(RequestUnion::ProgressRequest(_)) => self.progress().await,
            None => Ok(()),
        }
    }

    async fn create(&mut self, request: &WatchCreateRequest) -> Result<(), Ended> {
        // An empty key means the smallest possible key.
        let key = if request.key.is_empty() { &b"\0"[..] } else { &request.key };
        let span = Span::new(key, &request.range_end);
        let refusal = if span.is_empty() {
            Some("mvcc: watcher range is empty")
        } else if request.watch_id != 0 && self.watchers.contains_key(&request.watch_id) {
            Some("mvcc: duplicate watch ID provided on the WatchStream")
        } else {
            None
        };
        let (permit, refusal) = match refusal {
            Some(refusal) => (None, refusal),
            None => (self.shared.watch_permit(), "etcdserver: too many watches"),
        };
        let Some(permit) = permit else {
            return self.refuse(NO_WATCH, refusal).await;
        };
        let id = if request.watch_id == 0 { self.free_id() } else { request.watch_id };
        let target = self.shared.target(key, &request.range_end);
        if let Err(denied) = self.shared.check_views(&target) {
            return self.refuse(NO_WATCH, denied.message()).await;
        }
        let opened = match open(&self.shared, &target, request.start_revision) {
            Ok(opened) => opened,
            Err(error) => return self.end(status::from_store_error(error)).await,
        };
        let seen = match &opened {
            // Everything after this revision will be sent.
            Ok(watch) if request.start_revision == 0 => watch.next_revision().saturating_sub(1),
            Ok(_) | Err(_) => published_revision(&self.shared),
        };
        let header = self.shared.header(seen);
        let created = WatchResponse { header, watch_id: id, created: true, ..Default::default() };
        self.send(created).await?;
        match opened {
            Ok(watch) => {
                self.next_serial += 1;
                let watcher = Watcher::new(id, self.next_serial, target, request, permit);
                self.wait(watcher, watch);
                Ok(())
            }
            Err(first) => self.compacted(id, first).await,
        }
    }

    /// Returns the next unused watch ID.
    fn free_id(&mut self) -> i64 {
        while self.watchers.contains_key(&self.next_id) {
            self.next_id = self.next_id.wrapping_add(1);
        }
        let id = self.next_id;
        self.next_id = self.next_id.wrapping_add(1);
        id
    }

    fn wait(&mut self, watcher: Watcher, mut watch: Watch) {
        let (id, serial) = (watcher.id, watcher.serial);
        let (handle, registration) = AbortHandle::new_pair();
        self.watchers.insert(id, (watcher, handle));
        let next: PendingBatch = Box::pin(async move {
            let next = watch.next().await;
            (id, serial, watch, next)
        });
        self.pending.push(Abortable::new(next, registration));
    }

    async fn handle_batch(
        &mut self,
        next: Result<(i64, u64, Watch, NextBatch), Aborted>,
    ) -> Result<(), Ended> {
        let Ok((id, serial, watch, next)) = next else { return Ok(()) };
        // The ID may have been reused by a newer watch.
        let is_current = self.watchers.get(&id).is_some_and(|(known, _)| known.serial == serial);
        let Some((mut watcher, _)) = is_current.then(|| self.watchers.remove(&id)).flatten() else {
            return Ok(());
        };
        match next {
            Some(Ok(batch)) => {
                let max_bytes = self.shared.options.limits.request_bytes;
                let responses = watcher.responses(&self.shared, &batch, max_bytes);
                drop(batch);
                watcher.active |= !responses.is_empty();
                for response in responses {
                    self.send(response).await?;
                }
                self.wait(watcher, watch);
                Ok(())
            }
            Some(Err(Error::Compacted { compacted, .. })) => {
                self.compacted(id, compacted + 1).await
            }
            Some(Err(error)) => self.end(status::from_store_error(error)).await,
            None => self.end(status::stopped()).await,
        }
    }

    async fn cancel(&mut self, id: i64) -> Result<(), Ended> {
        // etcd sends no response for an unknown watch.
        let Some((_, handle)) = self.watchers.remove(&id) else { return Ok(()) };
        handle.abort();
        let header = self.shared.header_now();
        self.send(WatchResponse { header, watch_id: id, canceled: true, ..Default::default() })
            .await
    }

    /// Sends the revision up to which this stream has delivered all events.
    async fn progress(&mut self) -> Result<(), Ended> {
        let Some(revision) = self.catch_up().await? else { return Ok(()) };
        let header = self.shared.header(revision);
        self.send(WatchResponse { header, watch_id: NO_WATCH, ..Default::default() }).await
    }

    /// Sends progress notifications to idle watches that requested them.
    async fn notify_progress(&mut self) -> Result<(), Ended> {
        if !self.watchers.values().any(|(watcher, _)| watcher.progress_notify) {
            return Ok(());
        }
        let Some(revision) = self.catch_up().await? else { return Ok(()) };
        let mut quiet = Vec::new();
        for (watcher, _) in self.watchers.values_mut() {
            if watcher.progress_notify && !std::mem::take(&mut watcher.active) {
                quiet.push(watcher.id);
            }
        }
        let header = self.shared.header(revision);
        for watch_id in quiet {
            self.send(WatchResponse { header, watch_id, ..Default::default() }).await?;
        }
        Ok(())
    }

    /// Sends all pending events and returns the revision up to which the stream is complete, or
    /// `None` if it cannot catch up.
    async fn catch_up(&mut self) -> Result<Option<Revision>, Ended> {
        let revision = published_revision(&self.shared);
        let mut pending = 0;
        for _ in 0..MAX_CATCH_UP_BATCHES {
            // One poll may return pending although more is ready; two in a row do not.
            match self.pending.next().now_or_never() {
                Some(Some(next)) => {
                    pending = 0;
                    self.handle_batch(next).await?;
                }
                Some(None) => return Ok(Some(revision)),
                None if pending == 1 => return Ok(Some(revision)),
                None => pending += 1,
            }
        }
        Ok(None)
    }

    async fn compacted(&mut self, id: i64, first: Revision) -> Result<(), Ended> {
        self.send(WatchResponse {
            header: self.shared.header_now(),
            watch_id: id,
            canceled: true,
            compact_revision: first as i64,
            ..Default::default()
        })
        .await
    }

    async fn refuse(&mut self, id: i64, reason: &str) -> Result<(), Ended> {
        self.send(WatchResponse {
            header: self.shared.header_now(),
            watch_id: id,
            created: true,
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..Default::default()
        })
        .await
    }

    async fn send(&mut self, response: WatchResponse) -> Result<(), Ended> {
        self.answers.send(Ok(response)).await.map_err(|_| Ended)
    }

    async fn end(&mut self, status: Status) -> Result<(), Ended> {
        let _ = self.answers.send(Err(status)).await;
        Err(Ended)
    }
}

fn progress_ticks(interval: Duration) -> Interval {
    let mut ticks = interval_at(Instant::now() + interval, interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
