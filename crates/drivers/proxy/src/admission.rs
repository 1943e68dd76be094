//! Limits on connections and requests, in total and for each client.
//!
//! Requests are limited separately because one HTTP/2 connection carries many, and each can occupy
//! a connection to a backend.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use http::StatusCode;
use parking_lot::Mutex;

use crate::{
    Limits,
    telemetry::{CONNECTIONS_METRIC, REJECTED_METRIC},
};

pub(crate) struct Admission {
    max_total: usize,
    max_per_client: usize,
    connections: Arc<Mutex<Connections>>,
    requests: AtomicUsize,
}

#[derive(Default)]
struct Connections {
    total: usize,
    clients: HashMap<IpAddr, ClientUsage>,
}

#[derive(Default)]
struct ClientUsage {
    connections: usize,
    requests: Arc<AtomicUsize>,
}

/// Counts as one open connection.
pub(crate) struct Permit {
    connections: Arc<Mutex<Connections>>,
    /// The client's key and its requests in flight; absent for trusted proxies.
    client: Option<(IpAddr, Arc<AtomicUsize>)>,
}

impl Admission {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            max_total: limits.max_connections,
            max_per_client: limits.max_connections_per_client,
            connections: Arc::default(),
            requests: AtomicUsize::new(0),
        }
    }

    /// Returns a permit for a new connection, unless it exceeds a limit.
    pub(crate) fn admit(&self, address: IpAddr, is_trusted: bool) -> Option<Permit> {
        let key = (!is_trusted).then(|| smr_listener::limit_key(address));
        let mut connections = self.connections.lock();
        let usage = key.and_then(|key| connections.clients.get(&key));
        if connections.total >= self.max_total
            || usage.is_some_and(|usage| usage.connections >= self.max_per_client)
        {
            metrics::counter!(REJECTED_METRIC).increment(1);
            return None;
        }
        connections.total += 1;
        metrics::gauge!(CONNECTIONS_METRIC).increment(1);
        let client = key.map(|key| {
            let usage = connections.clients.entry(key).or_default();
            usage.connections += 1;
            (key, Arc::clone(&usage.requests))
        });
        Some(Permit { connections: Arc::clone(&self.connections), client })
    }

    /// Counts a request until `end_request`, or returns the status to reject it with.
    ///
    /// A rejected request is not counted. Otherwise one client could reach the total limit by not
    /// reading its rejections.
    pub(crate) fn begin_request(&self, permit: &Permit) -> Option<StatusCode> {
        if let Some((_, requests)) = &permit.client
            && requests.fetch_add(1, Relaxed) >= self.max_per_client
        {
            requests.fetch_sub(1, Relaxed);
            return Some(StatusCode::TOO_MANY_REQUESTS);
        }
        if self.requests.fetch_add(1, Relaxed) >= self.max_total {
            self.end_request(permit);
            return Some(StatusCode::SERVICE_UNAVAILABLE);
        }
        None
    }

    pub(crate) fn end_request(&self, permit: &Permit) {
        self.requests.fetch_sub(1, Relaxed);
        if let Some((_, requests)) = &permit.client {
            requests.fetch_sub(1, Relaxed);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        metrics::gauge!(CONNECTIONS_METRIC).decrement(1);
        let mut connections = self.connections.lock();
        connections.total -= 1;
        if let Some((key, _)) = &self.client
            && let Some(usage) = connections.clients.get_mut(key)
        {
            usage.connections -= 1;
            if usage.connections == 0 {
                connections.clients.remove(key);
            }
        }
    }
}
