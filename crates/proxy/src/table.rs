//! The routing table: routes by host and path, and the backends that they share.

use std::{collections::HashMap, sync::Arc, time::Duration};

use crate::{
    Route, Target,
    auth::Credentials,
    host::{self, HostMap},
    path::{self, AmbiguousPath, Prefix},
    telemetry::HostMetrics,
    upstream::{Endpoint, Upstream},
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Keeps deadlines within the range of `Instant`.
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// An immutable set of routes.
#[derive(Default)]
pub(crate) struct Table {
    hosts: HostMap<Vec<Arc<Entry>>>,
    upstreams: HashMap<Endpoint, Arc<Upstream>>,
}

/// A route, prepared for serving.
pub(crate) struct Entry {
    host: String,
    pub(crate) prefix: Prefix,
    pub(crate) strip_path: bool,
    pub(crate) timeout: Duration,
    pub(crate) max_body: Option<u64>,
    pub(crate) uses_h2c: bool,
    pub(crate) is_sticky: bool,
    pub(crate) uses_tls: bool,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) object: String,
    pub(crate) action: Action,
    pub(crate) metrics: Arc<HostMetrics>,
}

/// What happens to the requests of a route.
pub(crate) enum Action {
    /// They go to one of these backends.
    Forward(Vec<Arc<Upstream>>),
    /// They are redirected to this host name or URL.
    Redirect(String),
    /// They fail for this reason.
    Refuse(String),
}

impl Table {
    /// Builds a table that keeps the pools and metrics of `previous` where they still apply.
    pub(crate) fn build(routes: Vec<Route>, previous: &Self) -> Self {
        let mut table = Self::default();
        let mut hosts: HashMap<String, Vec<Arc<Entry>>> = HashMap::new();
        for route in routes {
            let host = host::canonical(&route.host);
            let prefix = Prefix::new(&route.path);
            let entries = hosts.entry(host.clone()).or_default();
            if entries.iter().any(|entry| entry.prefix == prefix) {
                continue;
            }
            let sibling = entries.first().or_else(|| previous.hosts.get(&host)?.first());
            let metrics = sibling
                .map_or_else(|| Arc::new(HostMetrics::new(&host)), |it| Arc::clone(&it.metrics));
            entries.push(Arc::new(Entry {
                host,
                strip_path: route.strip_path && !prefix.as_str().is_empty(),
                prefix,
                timeout: route.timeout.unwrap_or(DEFAULT_TIMEOUT).min(MAX_TIMEOUT),
                max_body: route.max_body,
                uses_h2c: route.uses_h2c,
                is_sticky: route.is_sticky,
                uses_tls: route.tls,
                credentials: route.auth.as_ref().map(Credentials::new),
                object: route.object,
                action: table.add_target(route.target, previous),
                metrics,
            }));
        }
        for (host, entries) in hosts {
            table.hosts.insert(host, entries);
        }
        table
    }

    fn add_target(&mut self, target: Target, previous: &Self) -> Action {
        let mut add = |endpoint| {
            Arc::clone(self.upstreams.entry(endpoint).or_insert_with_key(|endpoint| {
                let existing = previous.upstreams.get(endpoint).cloned();
                existing.unwrap_or_else(|| Arc::new(Upstream::new(endpoint.clone())))
            }))
        };
        match target {
            Target::Replicas(backends) => {
                Action::Forward(backends.into_iter().map(Endpoint::Replica).map(add).collect())
            }
            Target::External(address) => Action::Forward(vec![add(Endpoint::External(address))]),
            Target::Redirect(location) => Action::Redirect(location),
            Target::Unavailable(reason) => Action::Refuse(reason),
        }
    }

    /// Returns the route with the longest matching path, preferring the exact host to a wildcard.
    pub(crate) fn find(&self, host: &str, path: &str) -> Result<Option<Arc<Entry>>, AmbiguousPath> {
        for entries in self.hosts.matches(host) {
            if let Some(index) = path::select(entries.iter().map(|entry| &entry.prefix), path)? {
                return Ok(Some(Arc::clone(&entries[index])));
            }
        }
        Ok(None)
    }

    /// Returns this table's version of a route, unless a request that was authorized for `route`
    /// may not use it.
    pub(crate) fn successor(&self, route: &Entry) -> Option<Arc<Entry>> {
        let entries = self.hosts.get(&route.host)?;
        let entry = entries.iter().find(|entry| entry.prefix == route.prefix)?;
        (entry.object == route.object && entry.credentials == route.credentials)
            .then(|| Arc::clone(entry))
    }

    pub(crate) fn upstreams(&self) -> impl Iterator<Item = &Arc<Upstream>> {
        self.upstreams.values()
    }

    pub(crate) fn retire_upstreams_missing_from(&self, next: &Self) {
        for (endpoint, upstream) in &self.upstreams {
            if !next.upstreams.contains_key(endpoint) {
                upstream.retire();
            }
        }
    }
}
