//! Chooses the backend for a request.

use std::sync::Arc;

use tokio::time::Instant;

use crate::{distance::MARGIN, upstream::Upstream};

/// The requests in flight from which a near backend is so busy that a far one may be faster.
const BUSY_REQUESTS: usize = 16;

/// Returns the backend that a sticky cookie names, or else the less busy of two random near ones.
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

    // Usually all backends are near candidates, and the list need not be filtered.
    let pair = two_random(upstreams)?;
    if pair.iter().all(|upstream| is_candidate(upstream) && upstream.round_trip() <= MARGIN) {
        return less_busy(pair);
    }

    let mut candidates: Vec<_> = upstreams.iter().filter(is_candidate).collect();
    if candidates.is_empty() {
        candidates.extend(upstreams.iter().filter(|upstream| upstream.is_available(now)));
    }
    let limit = candidates.iter().map(|upstream| upstream.round_trip()).min()? + MARGIN;
    let (near, far): (Vec<_>, Vec<_>) =
        candidates.into_iter().partition(|it| it.round_trip() <= limit);

    // A far backend gets no connections that would show it to have come nearer.
    far.iter().filter_map(|upstream| upstream.distance.as_ref()).for_each(|it| it.measure(now));

    let best =
        |group: &[&'a Arc<Upstream>]| less_busy(two_random(group)?.map(|upstream| *upstream));
    let near = best(&near)?;
    let is_relief =
        |far: &&Arc<Upstream>| near.finite_requests() >= BUSY_REQUESTS + far.in_flight();
    best(&far).filter(is_relief).or(Some(near))
}

fn less_busy(pair: [&Arc<Upstream>; 2]) -> Option<&Arc<Upstream>> {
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

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, time::Duration};

    use super::*;
    use crate::{
        Backend,
        upstream::{Endpoint, Load, Server},
    };

    fn replica((id, millis): (&str, u64)) -> Arc<Upstream> {
        let backend = Backend { address: ([127, 0, 0, 1], 0).into(), id: id.to_owned() };
        let upstream =
            Upstream::new(Endpoint { server: Server::Replica(backend), tls_host: None, cas: None });
        upstream.distance.as_ref().unwrap().set_round_trip(Duration::from_millis(millis));
        Arc::new(upstream)
    }

    #[tokio::test]
    async fn a_far_replica_gets_only_sticky_requests_and_those_that_the_near_ones_cannot_take() {
        let all = [("a", 30), ("b", 38), ("far", 150)].map(replica);
        let chosen = |cookies: &[String], failed: &[Arc<Upstream>]| {
            let name = |_| choose(&all, cookies, failed, Instant::now()).unwrap().name();
            Vec::from_iter((0..200).map(name).collect::<BTreeSet<_>>())
        };

        assert_eq!(chosen(&[], &[]), ["a", "b"]);
        assert_eq!(chosen(&[all[2].cookie.clone()], &[]), ["far"]);
        assert_eq!(chosen(&[], &all[..2]), ["far"]);

        let mut loads: Vec<_> = (0..BUSY_REQUESTS * 2).map(|it| Load::new(&all[it % 2])).collect();
        assert_eq!(chosen(&[], &[]), ["a", "b"], "WebSockets are no load");
        for load in &mut loads {
            load.set_finite(true);
        }
        assert_eq!(chosen(&[], &[]), ["far"]);
    }
}
