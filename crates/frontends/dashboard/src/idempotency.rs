//! Idempotency for changes that a page retries.
//!
//! A browser aborts pending requests when its network changes, which is common on phones. The page
//! then cannot tell whether its change was applied. It therefore sends an `idempotency-key` with
//! every change, and a retry receives the response to the first request. The first request always
//! runs to completion, even if its client is gone.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use axum::{
    body::{Body, to_bytes},
    extract::Request,
    middleware::Next,
    response::Response,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, header, request::Parts, response};
use smr_wire::{ApiError, Code};
use tokio::sync::watch;

/// Headers that identify a change and the dashboard process it was first sent to. Only retries send
/// the latter.
const KEY_HEADER: HeaderName = HeaderName::from_static("idempotency-key");
const EPOCH_HEADER: HeaderName = HeaderName::from_static("smr-epoch");

/// Maximum length of an idempotency key.
const MAX_KEY_LENGTH: usize = 64;
/// How long responses are kept. Pages stop retrying long before that.
const RESPONSE_TTL: Duration = Duration::from_secs(30);
/// Maximum number of changes in progress or cached. A page makes only one at a time.
const MAX_ENTRIES: usize = 1000;

/// A cached response.
#[derive(Debug, Clone)]
struct CachedResponse {
    created: Instant,
    head: response::Parts,
    body: Bytes,
}

type ResponseReceiver = watch::Receiver<Option<CachedResponse>>;
type ResponseSender = watch::Sender<Option<CachedResponse>>;

/// The responses to recent changes, by cache key.
#[derive(Debug, Default)]
pub(crate) struct ResponseCache(Mutex<HashMap<String, ResponseReceiver>>);

impl ResponseCache {
    /// Looks up the response to a change. For a new change, also returns the sender: the caller
    /// must then run the request.
    fn find(
        &self,
        key: String,
        now: Instant,
    ) -> Result<(ResponseReceiver, Option<ResponseSender>), ApiError> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, entry| match &*entry.borrow() {
            Some(entry) => now.duration_since(entry.created) < RESPONSE_TTL,
            // A change in progress still has its sender.
            None => entry.has_changed().is_ok(),
        });
        if let Some(entry) = known.get(&key) {
            return Ok((entry.clone(), None));
        }
        if known.len() >= MAX_ENTRIES {
            let message = format!("more than {MAX_ENTRIES} changes were requested in 30 seconds");
            return Err(ApiError::new(Code::Unavailable, message).hint("try again in a moment"));
        }
        let (sender, entry) = watch::channel(None);
        known.insert(key, entry.clone());
        Ok((entry, Some(sender)))
    }
}

/// Returns the cache key of a request that has an idempotency key. It includes the token, so users
/// cannot collide.
fn cache_key(parts: &Parts) -> Option<String> {
    let text = |name| parts.headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let key = text(KEY_HEADER).filter(|key| !key.is_empty() && key.len() <= MAX_KEY_LENGTH)?;
    Some(format!("{key} {} {} {}", parts.method, parts.uri, text(header::AUTHORIZATION)?))
}

/// Returns whether this is a retry of a request sent to an earlier dashboard process, whose outcome
/// is unknown.
fn is_from_earlier_process(headers: &HeaderMap, epoch: &str) -> bool {
    headers.get(EPOCH_HEADER).is_some_and(|first| first.as_bytes() != epoch.as_bytes())
}

/// Runs a change, or returns the response of an earlier or concurrent attempt. `limit` is the
/// maximum body size.
pub(crate) async fn run_once(
    cache: &ResponseCache,
    epoch: &str,
    limit: usize,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let Some(name) = cache_key(&parts) else {
        return Ok(next.run(Request::from_parts(parts, body)).await);
    };
    // Read the whole body first, because the browser may disconnect partway.
    let Ok(body) = to_bytes(body, limit).await else {
        let message = format!("the request is incomplete or larger than {limit} bytes");
        return Err(ApiError::new(Code::BadRequest, message));
    };
    let (mut receiver, sender) = cache.find(name, Instant::now())?;
    if let Some(sender) = sender {
        if is_from_earlier_process(&parts.headers, epoch) {
            let message =
                "the dashboard has restarted and cannot determine whether the change was applied";
            return Err(outcome_unknown(message));
        }
        tokio::spawn(async move {
            let (head, body) =
                next.run(Request::from_parts(parts, Body::from(body))).await.into_parts();
            if let Ok(body) = to_bytes(body, usize::MAX).await {
                sender.send_replace(Some(CachedResponse { created: Instant::now(), head, body }));
            }
        });
    }
    let answer = receiver.wait_for(Option::is_some).await.ok().and_then(|answer| answer.clone());
    answer
        .map(|CachedResponse { head, body, .. }| Response::from_parts(head, Body::from(body)))
        .ok_or_else(|| outcome_unknown("no response was received for the change"))
}

fn outcome_unknown(message: &str) -> ApiError {
    ApiError::new(Code::OutcomeUnknown, message)
        .hint("check whether the change was applied, and retry if not")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_responses_expire_and_are_bounded() {
        let (answers, start) = (ResponseCache::default(), Instant::now());
        let (_, sender) = answers.find("first".to_owned(), start).unwrap();
        let sender = sender.expect("a new change");
        assert!(
            answers.find("first".to_owned(), start + RESPONSE_TTL * 9).unwrap().1.is_none(),
            "it is being made"
        );
        let (head, ()) = http::Response::new(()).into_parts();
        sender.send_replace(Some(CachedResponse { created: start, head, body: Bytes::new() }));
        drop(sender);
        assert!(
            answers.find("first".to_owned(), start + RESPONSE_TTL / 2).unwrap().1.is_none(),
            "it was made"
        );
        let making: Vec<_> =
            (1..MAX_ENTRIES).map(|it| answers.find(it.to_string(), start).unwrap().1).collect();
        assert_eq!(answers.find("more".to_owned(), start).unwrap_err().code, Code::Unavailable);
        assert!(
            answers.find("more".to_owned(), start + RESPONSE_TTL).unwrap().1.is_some(),
            "one is forgotten"
        );
        drop(making);
    }
}
