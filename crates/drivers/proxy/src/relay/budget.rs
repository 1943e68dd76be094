//! Limits the connections or sessions across all relays, both in total and per client.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use parking_lot::Mutex;

pub(super) struct Budget {
    max_total: usize,
    max_per_client: usize,
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    total: usize,
    clients: HashMap<IpAddr, usize>,
}

/// The limit that was reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Exhausted {
    Client,
    Total,
}

/// A permit for one connection or session, released on drop.
pub(super) struct Permit {
    budget: Arc<Budget>,
    key: IpAddr,
}

impl Budget {
    pub(super) fn new(max_total: usize, max_per_client: usize) -> Arc<Self> {
        Arc::new(Self { max_total, max_per_client, usage: Mutex::default() })
    }

    /// Acquires a permit. Loopback is exempt from the per-client limit, because all local programs
    /// share that address.
    pub(super) fn acquire(self: &Arc<Self>, client: IpAddr) -> Result<Permit, Exhausted> {
        let key = smr_listener::limit_key(client);
        let mut usage = self.usage.lock();
        let own = usage.clients.get(&key).copied().unwrap_or(0);
        if own >= self.max_per_client && !client.to_canonical().is_loopback() {
            return Err(Exhausted::Client);
        }
        if usage.total >= self.max_total {
            return Err(Exhausted::Total);
        }
        usage.total += 1;
        usage.clients.insert(key, own + 1);
        Ok(Permit { budget: Arc::clone(self), key })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut usage = self.budget.usage.lock();
        usage.total -= 1;
        if let Some(own) = usage.clients.get_mut(&self.key) {
            *own -= 1;
            if *own == 0 {
                usage.clients.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_but_loopback_has_its_own_limit() {
        let budget = Budget::new(4, 1);
        let acquire = |client: &str| budget.acquire(client.parse().unwrap());
        let first = acquire("2001:db8::1").unwrap();
        assert_eq!(acquire("2001:db8::2").err(), Some(Exhausted::Client));
        let others = ["192.0.2.1", "::1", "::1"].map(|client| acquire(client).unwrap());
        assert_eq!(acquire("127.0.0.1").err(), Some(Exhausted::Total));
        drop((first, others));
        assert!(budget.usage.lock().clients.is_empty());
        assert!(acquire("2001:db8::2").is_ok());
    }
}
