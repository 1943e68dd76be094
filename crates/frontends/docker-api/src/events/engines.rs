//! The events of one engine, across lost connections and restarts of its node.

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, Method};
use jiff::{SignedDuration, Timestamp};
use smr_control::{RelayBody, RelayChunks};
use smr_docker_spec::{
    Query,
    event::{Event, format_time},
};
use tokio::{sync::mpsc, time::timeout};

use crate::{call::Call, streams::json_lines};

/// The pause between attempts to reach an engine.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The time that an engine has to send its past events.
const PAST_TIMEOUT: Duration = Duration::from_secs(3);
/// `since` is inclusive, so the next request starts this long after the last event.
const TICK: SignedDuration = SignedDuration::from_nanos(1);

/// A cursor into one engine's event stream.
pub(super) struct EngineEvents {
    call: Call,
    pub(super) node: u64,
    /// The time to resume from. An engine keeps only its last 256 events.
    next: Timestamp,
    lines: Option<RelayChunks>,
}

impl EngineEvents {
    pub(super) fn new(call: Call, node: u64, since: Timestamp) -> Self {
        Self { call, node, next: since, lines: None }
    }

    async fn open(&mut self, query: Query) -> Option<RelayChunks> {
        let query = query.with("filters", r#"{"type":["container","network","volume"]}"#);
        let (target, body) = (format!("/events?{query}"), RelayBody::default());
        let response =
            self.call.send(self.node, Method::GET, &target, HeaderMap::new(), body).await;
        Some(json_lines(response.ok().filter(|it| it.status().is_success())?.into_body()))
    }

    /// Subscribes to new events without `since`, because the engine's clock may be skewed.
    pub(super) async fn connect_now(&mut self, limit: Duration) {
        self.lines = timeout(limit, self.open(Query::default())).await.ok().flatten();
    }

    /// Returns the events up to `until`. If the engine does not respond, returns none, and `follow`
    /// delivers them later.
    pub(super) async fn past(&mut self, since: Option<Timestamp>, until: Timestamp) -> Vec<Event> {
        let since = format_time(since.unwrap_or_default().min(until));
        let query = Query::default().with("since", since).with("until", format_time(until));
        let read = async { self.open(query).await?.try_collect::<Vec<_>>().await.ok() };
        let Ok(Some(lines)) = timeout(PAST_TIMEOUT, read).await else { return Vec::new() };
        self.next = self.next.max(until + TICK);
        lines.iter().filter_map(|line| Event::parse(line)).collect()
    }

    /// Sends each event once, until the node is removed from the cluster.
    pub(super) async fn follow(mut self, events: mpsc::Sender<(u64, Event)>) {
        while !self.call.control().nodes().is_removed(self.node) {
            let mut lines = self.lines.take();
            if lines.is_none() {
                lines = self.open(Query::default().with("since", format_time(self.next))).await;
            }
            while let Some(lines) = &mut lines
                && let Some(Ok(line)) = lines.next().await
            {
                let Some(event) = Event::parse(&line) else { continue };
                self.next = event.time + TICK;
                if events.send((self.node, event)).await.is_err() {
                    return;
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
