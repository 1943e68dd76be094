//! Rate limiting of sign-in codes. The codes cannot be guessed, but each attempt costs a lookup in
//! the cluster.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use smr_wire::{ApiError, Code};

/// Maximum number of invalid codes from one network within [`WINDOW`].
const MAX_ATTEMPTS: u32 = 10;
const WINDOW: Duration = Duration::from_mins(1);
/// Maximum number of tracked networks.
const MAX_NETWORKS: usize = 4096;

/// Recent failed attempts, by source network.
#[derive(Default)]
pub(crate) struct Attempts(Mutex<HashMap<IpAddr, (Instant, u32)>>);

impl Attempts {
    /// Counts an attempt before the lookup, so that concurrent requests cannot bypass the limit.
    pub(crate) fn count(&self, from: IpAddr, now: Instant) -> Result<(), ApiError> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let network = smr_listener::limit_key(from);
        if !known.contains_key(&network) && known.len() >= MAX_NETWORKS {
            known.retain(|_, (window_start, _)| now.duration_since(*window_start) < WINDOW);
        }
        let rate_limited = || {
            let message = "too many sign-in attempts with invalid links";
            Err(ApiError::new(Code::Unavailable, message).hint("try again in a minute"))
        };
        if known.len() >= MAX_NETWORKS && !known.contains_key(&network) {
            return rate_limited();
        }
        let (window_start, count) = known.entry(network).or_insert((now, 0));
        if now.duration_since(*window_start) >= WINDOW {
            (*window_start, *count) = (now, 0);
        }
        if *count >= MAX_ATTEMPTS {
            return rate_limited();
        }
        *count += 1;
        Ok(())
    }

    /// Uncounts an attempt whose code was valid or could not be checked.
    pub(crate) fn uncount(&self, from: IpAddr) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, count)) = known.get_mut(&smr_listener::limit_key(from)) {
            *count = count.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_codes_are_rate_limited_per_source() {
        let (attempts, now) = (Attempts::default(), Instant::now());
        let (here, elsewhere) = ("192.0.2.1".parse().unwrap(), "192.0.2.2".parse().unwrap());
        for _ in 0..100 {
            attempts.count(here, now).unwrap();
            attempts.uncount(here);
        }
        for _ in 0..MAX_ATTEMPTS {
            attempts.count(here, now).unwrap();
        }
        assert!(attempts.count(here, now).is_err());
        assert!(attempts.count(elsewhere, now).is_ok());
        assert!(attempts.count(here, now + WINDOW).is_ok());
    }

    #[test]
    fn tracking_unauthenticated_clients_uses_bounded_memory() {
        let (attempts, now) = (Attempts::default(), Instant::now());
        let all = MAX_NETWORKS as u32 + 10;
        let good = (0..all).filter(|n| attempts.count(IpAddr::from(n.to_be_bytes()), now).is_ok());
        assert_eq!(good.count(), MAX_NETWORKS);
        assert!(attempts.0.lock().unwrap().len() <= MAX_NETWORKS);
        assert!(attempts.count(IpAddr::from([255, 0, 0, 1]), now + WINDOW).is_ok());
    }
}
