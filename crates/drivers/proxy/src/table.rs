//! The routing table: routes by host and path, and the backends that they share.

use std::{collections::HashMap, sync::Arc, time::Duration};

use http::{HeaderName, HeaderValue};
use ipnet::IpNet;

use crate::{
    BackendProtocol, BasicAuth, Route, Target, TargetCas,
    forward::Failure,
    forward_auth::{AuthServer, IdentityHeaders},
    host::{self, HostMap},
    outcomes::Outcomes,
    path::{self, AmbiguousPath, Prefix},
    telemetry::{HostMetrics, ResponseCounts},
    upstream::{Endpoint, Server, Upstream},
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Keeps deadlines within the range of `Instant`.
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// An immutable set of routes.
#[derive(Default)]
pub(crate) struct Table {
    hosts: HostMap<Vec<Arc<Entry>>>,
    upstreams: HashMap<Endpoint, Arc<Upstream>>,
    pub(crate) counts: HashMap<String, Arc<ResponseCounts>>,
    /// By object, and by host and path.
    pub(crate) outcomes: HashMap<(String, String), Arc<Outcomes>>,
    /// The object, the host and path, and each backend of the routes that have several.
    balanced: Vec<(String, String, Arc<Upstream>)>,
    /// The routes with an auth server or a verified target.
    pub(crate) checked: Vec<Arc<Entry>>,
}

/// A route, prepared for serving.
pub(crate) struct Entry {
    pub(crate) host: String,
    pub(crate) prefix: Prefix,
    pub(crate) strip_path: bool,
    pub(crate) add_slash: bool,
    timeout: Option<Duration>,
    pub(crate) max_body: Option<u64>,
    pub(crate) protocol: BackendProtocol,
    pub(crate) is_sticky: bool,
    pub(crate) uses_tls: bool,
    pub(crate) credentials: Option<BasicAuth>,
    pub(crate) allow: Option<Vec<IpNet>>,
    pub(crate) auth_server: Option<Box<AuthServer>>,
    pub(crate) identity_headers: Option<Arc<IdentityHeaders>>,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) compress: bool,
    pub(crate) object: String,
    pub(crate) action: Action,
    pub(crate) counts: Arc<ResponseCounts>,
    pub(crate) outcomes: Arc<Outcomes>,
    pub(crate) metrics: Arc<HostMetrics>,
}

/// What happens to the requests of a route.
pub(crate) enum Action {
    /// They go to one of these backends.
    Forward(Vec<Arc<Upstream>>),
    /// They are redirected to this host name or URL.
    Redirect(String),
    /// They fail for this reason.
    Refuse(Failure),
}

impl Entry {
    /// Returns how long a response may take to begin. A gRPC stream sends its headers only with its
    /// first message, and its client has a deadline of its own.
    pub(crate) fn timeout(&self, is_grpc: bool) -> Duration {
        let default = if is_grpc { MAX_TIMEOUT } else { DEFAULT_TIMEOUT };
        self.timeout.unwrap_or(default).min(MAX_TIMEOUT)
    }

    /// Returns whether it serves every visitor.
    fn is_open(&self) -> bool {
        let has_guard =
            self.credentials.is_some() || self.allow.is_some() || self.auth_server.is_some();
        !has_guard && matches!(self.action, Action::Forward(_))
    }

    pub(crate) fn backends(&self) -> &[Arc<Upstream>] {
        match &self.action {
            Action::Forward(upstreams) => upstreams,
            Action::Redirect(_) | Action::Refuse(_) => &[],
        }
    }
}

impl Table {
    /// Returns the responses of each replica that shares a route with others, for the first of its routes.
    pub(crate) fn take_replica_outcomes(&self) -> Vec<crate::RouteOutcomes> {
        let of_replica = |(object, route, upstream): &(String, String, Arc<Upstream>)| {
            let outcomes = upstream.outcomes.take(object, route)?;
            Some(crate::RouteOutcomes { replica: Some(upstream.name().to_owned()), ..outcomes })
        };
        self.balanced.iter().filter_map(of_replica).collect()
    }

    /// Builds a table that keeps the pools and metrics of `previous` where they still apply.
    pub(crate) fn build(routes: Vec<Route>, previous: &Self) -> Self {
        let mut table = Self::default();
        let mut hosts: HashMap<String, Vec<Arc<Entry>>> = HashMap::new();
        let identity_headers = IdentityHeaders::by_object(&routes);
        let header = |(name, value): (&String, &String)| {
            Some((name.parse().ok()?, value.trim().parse().ok()?))
        };

        for route in routes {
            let host = host::canonical(&route.host);
            let prefix = Prefix::new(&route.path);
            let entries = hosts.entry(host.clone()).or_default();
            if entries.iter().any(|entry| entry.prefix == prefix && entry.object != route.object) {
                continue;
            }

            let sibling = entries.first().or_else(|| previous.hosts.get(&host)?.first());
            let metrics = sibling
                .map_or_else(|| Arc::new(HostMetrics::new(&host)), |it| Arc::clone(&it.metrics));
            let tls_host = (route.protocol == BackendProtocol::Https).then(|| host.clone());
            let key = (route.object.clone(), format!("{}{}", route.host, route.path));
            let action = table.add_target(route.target, tls_host, route.target_cas, previous);
            if let Action::Forward(upstreams) = &action
                && upstreams.len() > 1
            {
                table.balanced.extend(
                    upstreams.iter().map(|it| (key.0.clone(), key.1.clone(), Arc::clone(it))),
                );
            }

            let outcomes = table
                .outcomes
                .entry(key)
                .or_insert_with_key(|key| previous.outcomes.get(key).cloned().unwrap_or_default());
            entries.push(Arc::new(Entry {
                outcomes: Arc::clone(outcomes),
                host,
                strip_path: route.strip_path && !prefix.as_str().is_empty(),
                add_slash: route.add_slash && !prefix.as_str().is_empty(),
                prefix,
                timeout: route.timeout,
                max_body: route.max_body,
                protocol: route.protocol,
                is_sticky: route.is_sticky,
                uses_tls: route.tls,
                credentials: route.auth,
                allow: route.allow,
                auth_server: route.forward_auth.map(|it| Box::new(AuthServer::new(&it))),
                identity_headers: identity_headers.get(&route.object).cloned(),
                headers: route.headers.iter().filter_map(header).collect(),
                compress: route.compress,
                counts: Arc::clone(
                    table.counts.entry(route.object.clone()).or_insert_with_key(|it| {
                        previous.counts.get(it).cloned().unwrap_or_default()
                    }),
                ),
                object: route.object,
                action,
                metrics,
            }));
        }

        for (host, entries) in hosts {
            table
                .checked
                .extend(entries.iter().filter(|it| crate::checks::applies_to(it)).cloned());
            table.hosts.insert(host, entries);
        }
        table
    }

    fn add_target(
        &mut self,
        target: Target,
        tls_host: Option<String>,
        cas: Option<TargetCas>,
        previous: &Self,
    ) -> Action {
        let mut add = |server| {
            let is_verified = tls_host.is_some() && matches!(server, Server::External(_));
            let cas = cas.clone().filter(|_| is_verified);
            let endpoint = Endpoint { server, tls_host: tls_host.clone(), cas };
            Arc::clone(self.upstreams.entry(endpoint).or_insert_with_key(|endpoint| {
                let existing = previous.upstreams.get(endpoint).cloned();
                existing.unwrap_or_else(|| Arc::new(Upstream::new(endpoint.clone())))
            }))
        };
        match target {
            Target::Replicas(backends) => {
                Action::Forward(backends.into_iter().map(Server::Replica).map(add).collect())
            }
            Target::External(address) => Action::Forward(vec![add(Server::External(address))]),
            Target::Redirect(location) => Action::Redirect(location),
            Target::Unavailable(reason) => Action::Refuse(Failure::Refused(reason)),
            Target::Maintenance(message) => Action::Refuse(Failure::Maintenance(message)),
        }
    }

    /// Returns the route with the longest matching path, preferring the exact host to a wildcard.
    ///
    /// If its object has several routes for that path, one with the highest `rank` is chosen, so that
    /// all their backends get the same share of the requests.
    pub(crate) fn find<R: Ord>(
        &self,
        host: &str,
        path: &str,
        rank: impl Fn(&Entry) -> R,
    ) -> Result<Option<Arc<Entry>>, AmbiguousPath> {
        for entries in self.hosts.matches(host) {
            let prefixes = entries.iter().map(|entry| &entry.prefix);
            let selected = path::select(prefixes.clone(), path).or_else(|ambiguous| {
                // The route for `/` accepts any path, and here it can bypass no guard.
                let is_root = |index: &usize| entries[*index].prefix.as_str().is_empty();
                let root =
                    path::longest_match(prefixes, path).map(|(index, _)| index).filter(is_root);
                root.filter(|_| entries.iter().all(|it| it.is_open())).map(Some).ok_or(ambiguous)
            });
            let Some(index) = selected? else { continue };

            let routes = entries.iter().filter(|entry| entry.prefix == entries[index].prefix);
            if routes.clone().nth(1).is_none() {
                return Ok(Some(Arc::clone(&entries[index])));
            }
            let draw = |entry: &Entry| entry.backends().iter().map(|_| fastrand::u32(..)).max();
            return Ok(routes.max_by_key(|entry| (rank(entry), draw(entry))).cloned());
        }
        Ok(None)
    }

    /// Returns this table's version of the route of a request, unless the request, which was
    /// authorized for `route`, may not use it. Another object may have it by now, as after a rename.
    pub(crate) fn successor(&self, route: &Entry, host: &str, path: &str) -> Option<Arc<Entry>> {
        let is_authorized = |it: &Entry| {
            (&it.host, &it.prefix) == (&route.host, &route.prefix)
                && it.credentials == route.credentials
                && (it.allow.is_none() || it.allow == route.allow)
                && (it.auth_server.is_none() || it.auth_server == route.auth_server)
        };
        // The request has already been rewritten for `route`.
        let is_alike =
            |it: &Entry| (it.strip_path, it.protocol) == (route.strip_path, route.protocol);
        let found = self.find(host, path, |it| (is_authorized(it), is_alike(it)));
        found.ok()?.filter(|it| is_authorized(it))
    }

    /// Returns the routes with exactly this host name or wildcard.
    pub(crate) fn routes_of(&self, host: &str) -> Vec<Arc<Entry>> {
        self.hosts.get(&host::canonical(host)).cloned().unwrap_or_default()
    }

    /// Returns the route whose outcomes have this object, and this host and path.
    pub(crate) fn named(&self, object: &str, route: &str) -> Option<Arc<Entry>> {
        let outcomes = self.outcomes.get(&(object.to_owned(), route.to_owned()))?;
        let of_host = self.routes_of(route.split('/').next()?);
        of_host.into_iter().find(|it| Arc::ptr_eq(&it.outcomes, outcomes))
    }

    pub(crate) fn upstreams(&self) -> impl Iterator<Item = &Arc<Upstream>> {
        self.upstreams.values()
    }

    pub(crate) fn upstreams_missing_from<'a>(
        &'a self,
        next: &'a Self,
    ) -> impl Iterator<Item = &'a Arc<Upstream>> {
        self.upstreams.iter().filter(|(it, _)| !next.upstreams.contains_key(it)).map(|(_, it)| it)
    }
}
