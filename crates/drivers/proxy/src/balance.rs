//! Chooses the backend for a request.

use std::sync::Arc;

use tokio::time::Instant;

use crate::upstream::Upstream;

/// Returns the backend that a sticky cookie names, or else the less busy of two random ones.
///
/// Backends that already `failed` this request are chosen only if no other is available.
pub(crate) fn choose<'a>(
    upstreams: &'a [Arc<Upstream>],
    cookies: &[String],
    failed: &[Arc<Upstream>],
    now: Instant,
) -> Option<&'a Arc<Upstream>> {
    let is_candidate = |upstream: &&Arc<Upstream>| {
        upstream.is_available(now) && !failed.iter().any(|it| Arc::ptr_eq(it, upstream))
    };
    let named = |cookie: &String| upstreams.iter().find(|upstream| upstream.cookie == *cookie);
    if let Some(sticky) = cookies.iter().filter_map(named).find(is_candidate) {
        return Some(sticky);
    }
    // Usually all backends are candidates, and the list need not be filtered.
    let mut pair = two_random(upstreams)?;
    if !pair.iter().all(is_candidate) {
        let mut candidates: Vec<_> = upstreams.iter().filter(is_candidate).collect();
        if candidates.is_empty() {
            candidates.extend(upstreams.iter().filter(|upstream| upstream.is_available(now)));
        }
        pair = two_random(&candidates)?.map(|upstream| *upstream);
    }
    pair.into_iter().min_by_key(|upstream| upstream.in_flight())
}

/// Returns two different items in random order, or the only item twice.
fn two_random<T>(items: &[T]) -> Option<[&T; 2]> {
    match items {
        [] => None,
        [only] => Some([only, only]),
        _ => {
            let first = fastrand::usize(..items.len());
            let second = (first + fastrand::usize(1..items.len())) % items.len();
            Some([&items[first], &items[second]])
        }
    }
}
