//! Follows a cluster while a page is open: watches changes and events, and polls the rest.

use std::{
    collections::HashSet,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::StreamExt as _;
use serde_json::Value;
use smr_wire::{ApiError, Code, ErrorBody, EventQuery, StreamItem};
use tokio::{sync::watch, time::MissedTickBehavior};

use crate::{
    changes,
    cluster::{Cluster, Request},
    polled,
    relay::{Relay, Source},
    table::List,
};

/// Poll interval for data that cannot be watched.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before reopening a failed stream.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long to keep following after the last page closes, which covers a reload.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of past events to request.
const INITIAL_EVENTS: usize = 300;

/// Returns a relay that follows the cluster once a page is open.
pub(crate) fn start(cluster: Arc<dyn Cluster>, epoch: String) -> Arc<Relay> {
    let relay = Arc::new(Relay::new(cluster, epoch));
    tokio::spawn(run(Arc::downgrade(&relay), relay.pages()));
    relay
}

/// Follows the cluster whenever pages are open. Returns when the relay is dropped, or its user refused.
async fn run(relay: Weak<Relay>, mut pages: watch::Receiver<usize>) {
    let (mut revision, mut from) = (None, None);
    while pages.wait_for(|pages| *pages > 0).await.is_ok() {
        let Some(relay) = relay.upgrade() else { return };
        tokio::select! {
            () = wait_until_idle(&mut pages) => {}
            _ = relay.refused() => return relay.update(crate::relay::State::drop_refused),
            ((), (), (), ()) = async {
                tokio::join!(
                    polled::follow(&relay),
                    changes::follow(&relay, &mut revision),
                    events(&relay, &mut from),
                    repositories(&relay),
                )
            } => {}
        }
        relay.update(polled::expire);
    }
}

/// Returns when no page has been open for a while.
async fn wait_until_idle(pages: &mut watch::Receiver<usize>) {
    loop {
        if pages.wait_for(|pages| *pages == 0).await.is_err() {
            return;
        }
        let reopened =
            tokio::time::timeout(IDLE_TIMEOUT, pages.wait_for(|pages| *pages > 0)).await.is_ok();
        if !reopened {
            return;
        }
    }
}

/// Follows events. Never returns.
async fn events(relay: &Relay, from: &mut Option<u64>) {
    let mut stale = false;
    loop {
        let limit = from.is_none().then_some(INITIAL_EVENTS);
        let query = EventQuery { from: *from, limit, follow: true, ..EventQuery::default() };
        let error = match relay.cluster().events(query, stale).await {
            Ok(mut stream) => {
                relay.update(|state| state.set_source_status(Source::Events, None, true));
                loop {
                    match stream.next().await {
                        Some(Ok(StreamItem::Event(event))) => {
                            *from = Some(event.revision);
                            relay.update(|state| state.put_event(&event));
                        }
                        Some(Ok(StreamItem::Error(error)) | Err(error)) => break error,
                        Some(Ok(_)) => {}
                        None => {
                            break ApiError::new(Code::Unavailable, "the event stream ended");
                        }
                    }
                }
            }
            Err(error) => error,
        };
        match error.code {
            Code::Compacted if from.is_some() => *from = None,
            Code::NoQuorum | Code::NoLeader if !stale => stale = true,
            _ => {
                relay.update(|state| state.set_source_status(Source::Events, Some(error), false));
                stale = false;
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Polls the repositories, which cannot be watched.
async fn repositories(relay: &Relay) {
    let mut ticker = tokio::time::interval(POLL_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticker.tick().await;
        let response = get_or_stale(relay, "gitops").await;
        relay.update(|state| match response {
            Ok((gitops, problem)) => {
                state.replace(List::Gitops, &gitops, |view| {
                    let key = &view["key"];
                    Some(format!("{}/{}", key["group"].as_str()?, key["name"].as_str()?))
                });
                state.set_source_status(Source::Repositories, problem, true);
            }
            // A node without GitOps support has no repositories.
            Err(error) if error.code == Code::NotFound => {
                state.set_source_status(Source::Repositories, None, true);
            }
            Err(error) => state.set_source_status(Source::Repositories, Some(error), false),
        });
    }
}

/// Queries the control API. Without a quorum, reads the node's local copy and also returns the
/// quorum error.
pub(crate) async fn get_or_stale(
    relay: &Relay,
    path: &str,
) -> Result<(Value, Option<ApiError>), ApiError> {
    match get(relay, path).await {
        Err(error) if matches!(error.code, Code::NoQuorum | Code::NoLeader) => {
            Ok((get(relay, &format!("{path}?stale=true")).await?, Some(error)))
        }
        result => result.map(|value| (value, None)),
    }
}

pub(crate) async fn get(relay: &Relay, path: &str) -> Result<Value, ApiError> {
    let response = relay.cluster().request(Request::get(format!("/api/v1/{path}"))).await?;
    let invalid_json =
        || ApiError::new(Code::Internal, format!("the response for `{path}` is not valid JSON"));
    if response.status != 200 {
        let body = serde_json::from_slice::<ErrorBody>(&response.body);
        return Err(body.map_or_else(|_| invalid_json(), |body| body.error));
    }
    serde_json::from_slice(&response.body).map_err(|_| invalid_json())
}

impl crate::relay::State {
    /// Replaces a list with the items of a response.
    pub(crate) fn replace(
        &mut self,
        list: List,
        response: &Value,
        key: impl Fn(&Value) -> Option<String>,
    ) {
        let mut present = HashSet::new();
        for item in response["items"].as_array().into_iter().flatten() {
            if let Some(key) = key(item) {
                self.table.put(list, &key, &item.to_string());
                present.insert(key);
            }
        }
        self.table.retain(list, &present);
    }
}
