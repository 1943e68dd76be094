//! Counts the connections, requests and buffered bytes of a listener, per client and in total.
//!
//! Nothing waits for room: a client that waited would hold a socket, and stand in line before an
//! administrator. What exceeds a quota is refused at once.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use crate::limit_key;

/// How long a connection over the quota stays open, so that its client can read the refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The connections that may be open only to be refused. Further ones are closed without a response.
const REFUSALS: Quota = Quota { per_client: 32, total: 256, reserve: 32 };

/// The limits on one resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    /// What one client may use.
    pub per_client: usize,
    /// What all clients together may use.
    pub total: usize,
    /// How far [`Priority::High`] may exceed both limits.
    pub reserve: usize,
}

impl Quota {
    /// No limit, for a resource that a listener does not count.
    pub const UNLIMITED: Self = Self::new(usize::MAX, usize::MAX);

    /// Returns a quota without a reserve.
    pub const fn new(per_client: usize, total: usize) -> Self {
        Self { per_client, total, reserve: 0 }
    }
}

/// The limits of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quotas {
    /// Open connections.
    pub connections: Quota,
    /// Requests and streams in progress. One HTTP/2 connection carries many.
    pub requests: Quota,
    /// Bytes that are held in memory for clients.
    pub buffered_bytes: Quota,
}

impl Quotas {
    /// Limits only the connections.
    pub const fn for_connections(connections: Quota) -> Self {
        Self { connections, requests: Quota::UNLIMITED, buffered_bytes: Quota::UNLIMITED }
    }
}

/// Whom the limits per client apply to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ClientId {
    /// An IPv4 address, or the /64 of an IPv6 address.
    Address(IpAddr),
    /// An authenticated client, such as the serial number of a certificate.
    Named(String),
    /// A proxy for many clients. Only the totals apply to it.
    Proxy,
}

/// Whether a client may use the reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// It may not.
    Normal,
    /// It may, like administrators and other nodes.
    High,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Resource {
    Connections,
    Requests,
    BufferedBytes,
    Refusals,
}

/// The amounts in use, indexed by [`Resource`].
type Counters = [AtomicUsize; 4];

/// A limit that was reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{} reached the limit of {}", self.subject(), self.amount())]
pub struct Refusal {
    resource: Resource,
    limit: usize,
    /// Whether it is the limit of all clients together.
    pub is_total: bool,
}

impl Refusal {
    fn subject(&self) -> &'static str {
        if self.is_total { "the clients of this node have" } else { "this client has" }
    }

    fn amount(&self) -> String {
        match self.resource {
            Resource::Connections | Resource::Refusals => format!("{} connections", self.limit),
            Resource::Requests => format!("{} requests and streams", self.limit),
            Resource::BufferedBytes => format!("{} MiB of buffered data", self.limit >> 20),
        }
    }

    /// Returns a suggested remedy.
    pub fn hint(&self) -> &'static str {
        if self.is_total {
            "try again later, or use another node"
        } else {
            "end some of its commands, such as `logs`, `events` or `stats`, or use another node"
        }
    }
}

/// The usage of one listener. Clones share it.
#[derive(Clone)]
pub struct Admission(Arc<Ledger>);

struct Ledger {
    quotas: Quotas,
    used: Counters,
    accounts: Mutex<HashMap<ClientId, Weak<Account>>>,
}

/// The usage of one client. It exists while the client holds a permit.
struct Account {
    ledger: Arc<Ledger>,
    id: ClientId,
    used: Counters,
    /// Held while one of its handlers runs.
    turn: tokio::sync::Mutex<()>,
}

impl Admission {
    /// Returns an admission without clients.
    pub fn new(quotas: Quotas) -> Self {
        Self(Arc::new(Ledger { quotas, used: Counters::default(), accounts: Mutex::default() }))
    }

    /// Counts a new connection. One over the quota gets a pass that [refuses](Pass::refusal) all
    /// requests. If there are too many of those as well, there is no pass: close the connection.
    pub fn admit(&self, id: ClientId, priority: Priority) -> Option<Pass> {
        let account = self.account(id);
        let (connection, refusal) = match account.take(Resource::Connections, 1, priority) {
            Ok(permit) => (permit, None),
            Err(refusal) => (account.take(Resource::Refusals, 1, priority).ok()?, Some(refusal)),
        };
        Some(Pass { connection: Arc::new(connection), priority, refusal })
    }

    fn account(&self, id: ClientId) -> Arc<Account> {
        let id = match id {
            ClientId::Address(address) => ClientId::Address(limit_key(address)),
            other => other,
        };
        let mut accounts = self.0.accounts();
        accounts.get(&id).and_then(Weak::upgrade).unwrap_or_else(|| {
            let account = Arc::new(Account {
                ledger: Arc::clone(&self.0),
                id: id.clone(),
                used: Counters::default(),
                turn: tokio::sync::Mutex::default(),
            });
            accounts.insert(id, Arc::downgrade(&account));
            account
        })
    }
}

impl Ledger {
    fn accounts(&self) -> MutexGuard<'_, HashMap<ClientId, Weak<Account>>> {
        self.accounts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn quota(&self, resource: Resource) -> Quota {
        match resource {
            Resource::Connections => self.quotas.connections,
            Resource::Requests => self.quotas.requests,
            Resource::BufferedBytes => self.quotas.buffered_bytes,
            Resource::Refusals => REFUSALS,
        }
    }
}

impl Account {
    /// Counts `amount` regardless of the limits. Also returns the new usage of the client and of all.
    fn add(self: &Arc<Self>, resource: Resource, amount: usize) -> (Permit, usize, usize) {
        let add = |used: &Counters| used[resource as usize].fetch_add(amount, Relaxed) + amount;
        let (own, total) = (add(&self.used), add(&self.ledger.used));
        (Permit { account: Arc::clone(self), resource, amount }, own, total)
    }

    fn take(
        self: &Arc<Self>,
        resource: Resource,
        amount: usize,
        priority: Priority,
    ) -> Result<Permit, Refusal> {
        let quota = self.ledger.quota(resource);
        let reserve = if priority == Priority::High { quota.reserve } else { 0 };
        let (permit, own, total) = self.add(resource, amount);
        let limit = quota.per_client.saturating_add(reserve);
        if own > limit && self.id != ClientId::Proxy {
            return Err(Refusal { resource, limit, is_total: false });
        }
        let limit = quota.total.saturating_add(reserve);
        if total > limit {
            return Err(Refusal { resource, limit, is_total: true });
        }
        Ok(permit)
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        let mut accounts = self.ledger.accounts();
        // The client may have a new account already.
        if accounts.get(&self.id).is_some_and(|account| account.strong_count() == 0) {
            accounts.remove(&self.id);
        }
    }
}

/// An amount of a resource, which counts until it is dropped.
pub struct Permit {
    account: Arc<Account>,
    resource: Resource,
    amount: usize,
}

impl Drop for Permit {
    fn drop(&mut self) {
        for used in [&self.account.used, &self.account.ledger.used] {
            used[self.resource as usize].fetch_sub(self.amount, Relaxed);
        }
    }
}

/// A connection's access to the quotas. The connection counts until the last clone is dropped.
#[derive(Clone)]
pub struct Pass {
    connection: Arc<Permit>,
    priority: Priority,
    refusal: Option<Refusal>,
}

impl Pass {
    /// Returns why the connection is over the quota, if it is.
    pub fn refusal(&self) -> Option<Refusal> {
        self.refusal
    }

    /// Runs `connection`, but only for a few seconds if it is over the quota.
    pub async fn limit_if_refused(&self, connection: impl Future<Output = ()>) {
        tokio::select! {
            () = connection => {}
            () = tokio::time::sleep(REFUSAL_TIMEOUT), if self.refusal.is_some() => {}
        }
    }

    /// Counts a request. A refused one is not counted; otherwise one client could reach the total
    /// limit by not reading its refusals.
    pub fn begin_request(&self) -> Result<Permit, Refusal> {
        self.refusal.map_or(Ok(()), Err)?;
        self.connection.account.take(Resource::Requests, 1, self.priority)
    }

    /// Counts `bytes` that are about to be buffered.
    pub fn reserve_bytes(&self, bytes: usize, priority: Priority) -> Result<Permit, Refusal> {
        self.connection.account.take(Resource::BufferedBytes, bytes, priority)
    }

    /// Counts `bytes` that are in memory already, even beyond the quota.
    pub(crate) fn count_bytes(&self, bytes: usize) -> Permit {
        self.connection.account.add(Resource::BufferedBytes, bytes).0
    }

    pub(crate) fn priority(&self) -> Priority {
        self.priority
    }

    /// Returns the lock that all connections of the client share.
    pub(crate) fn turn(&self) -> &tokio::sync::Mutex<()> {
        &self.connection.account.turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: Quota = Quota { per_client: 1, total: 2, reserve: 1 };

    fn admit(admission: &Admission, address: &str, priority: Priority) -> Pass {
        admission.admit(ClientId::Address(address.parse().unwrap()), priority).unwrap()
    }

    #[test]
    fn only_high_priority_uses_the_reserve() {
        let admission = Admission::new(Quotas::for_connections(SMALL));
        let passes = [
            ("2001:db8::1", Priority::Normal),
            ("2001:db8::2", Priority::Normal),
            ("192.0.2.1", Priority::Normal),
            ("192.0.2.2", Priority::Normal),
            ("192.0.2.3", Priority::High),
            ("192.0.2.4", Priority::High),
        ]
        .map(|(address, priority)| admit(&admission, address, priority));
        let totals = passes.each_ref().map(|it| it.begin_request().err().map(|it| it.is_total));
        assert_eq!(totals, [None, Some(false), None, Some(true), None, Some(true)]);
        drop(passes);
        assert!(admission.0.accounts().is_empty());
        assert!(admission.0.used.iter().all(|used| used.load(Relaxed) == 0));
    }

    #[test]
    fn refused_connections_are_limited_too() {
        let admission = Admission::new(Quotas::for_connections(SMALL));
        let admit = || admission.admit(ClientId::Named("kim".into()), Priority::Normal);
        let passes: Vec<_> = std::iter::from_fn(admit).take(1000).collect();
        assert_eq!(passes.len(), 1 + REFUSALS.per_client);
    }
}
