//! Reads routes from a service's settings for Traefik, caddy-docker-proxy or nginx-proxy.
//!
//! A setting that is left out may be the one that kept a site private. So each reader walks all
//! settings, and every one is translated, known to be harmless, or reported.

mod caddy;
mod nginx_proxy;
mod traefik;

use std::collections::{BTreeMap, BTreeSet};

use smr_model::spec::{Route, RouteProtocol};

pub(super) use self::traefik::TraefikProject;
use crate::{
    collection::Pairs,
    location::{Located, SourceLocation},
    service::Service,
};

/// The maximum number of routers, sites, middlewares of a router, and routes of a service.
const MAX_ENTRIES: usize = 100;

/// A reverse proxy that reads its routes from containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proxy {
    Traefik,
    Caddy,
    Nginx,
}

impl Proxy {
    pub(super) const ALL: [Self; 3] = [Self::Traefik, Self::Caddy, Self::Nginx];

    /// Returns its name in `x-smr`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Traefik => "traefik",
            Self::Caddy => "caddy",
            Self::Nginx => "nginx-proxy",
        }
    }

    /// Returns the Compose field that has its settings, and their name for messages.
    pub(super) fn source(self) -> (&'static str, &'static str) {
        match self {
            Self::Traefik => ("labels", "Traefik's labels"),
            Self::Caddy => ("labels", "Caddy's labels"),
            Self::Nginx => ("environment", "nginx-proxy's variables"),
        }
    }

    /// Returns the service's settings for this proxy, if it has any.
    pub(super) fn read(
        self,
        service: &Service,
        project: &TraefikProject<'_>,
    ) -> Option<ProxySettings> {
        match self {
            Self::Traefik => traefik::read(service, project),
            Self::Caddy => caddy::read(service),
            Self::Nginx => nginx_proxy::read(service),
        }
    }
}

/// The translation of a service's settings for another proxy.
pub(super) struct ProxySettings {
    pub(super) location: SourceLocation,
    /// An `auth` has only a name, which is a key of `logins`.
    pub(super) routes: Vec<Route>,
    /// The users of each login, as the text of an htpasswd file.
    pub(super) logins: BTreeMap<String, String>,
    /// The settings that may restrict access and that `routes` do not cover, each with a reason or none.
    pub(super) refused: BTreeMap<String, String>,
    /// The other settings that `routes` do not cover.
    pub(super) dropped: BTreeSet<String>,
}

impl ProxySettings {
    fn new(location: &SourceLocation) -> Self {
        Self {
            location: location.clone(),
            routes: Vec::new(),
            logins: BTreeMap::new(),
            refused: BTreeMap::new(),
            dropped: BTreeSet::new(),
        }
    }

    fn refuse(&mut self, name: &str, reason: impl Into<String>) {
        self.refused.entry(name.to_owned()).or_insert_with(|| reason.into());
    }

    fn drop_setting(&mut self, name: &str) {
        self.dropped.insert(name.to_owned());
    }

    /// Adds a route. Validation refuses one more than the limit, so no further one is kept.
    fn add(&mut self, mut route: Route) {
        route.host.make_ascii_lowercase();
        route.path.truncate(route.path.trim_end_matches('/').len());
        route.strip_path &= !route.path.is_empty();

        if self.routes.len() <= MAX_ENTRIES && !self.routes.contains(&route) {
            self.routes.push(route);
        }
    }
}

/// A label with its name as written.
#[derive(Clone)]
struct Label<'a> {
    name: &'a str,
    value: Located<&'a str>,
    /// Whether another label has the same name in another case or place, and another value.
    is_contradicted: bool,
}

impl<'a> Label<'a> {
    fn text(&self) -> &'a str {
        self.value.value.trim()
    }

    /// Returns whether it is true for Go's `ParseBool`.
    fn is_true(&self) -> bool {
        ["true", "t", "1"].iter().any(|word| self.text().eq_ignore_ascii_case(word))
    }

    /// Returns the last `length` bytes of its name, in the case that they were written in.
    fn name_end(&self, length: usize) -> &'a str {
        &self.name[self.name.len() - length..]
    }
}

/// Labels by their names in lower case, because the proxies ignore the case of most parts.
type Labels<'a> = BTreeMap<String, Label<'a>>;

/// Returns the labels of a service that begin with `prefix`, without it.
fn labels<'s>(service: &'s Service, prefix: &str) -> Labels<'s> {
    let deployed = service.deploy.as_ref().and_then(|it| it.labels.as_ref());
    let all = deployed.into_iter().chain(&service.labels).map(|it| &it.value.0);

    let mut labels = Labels::new();
    for (name, value) in all.flat_map(Pairs::with_values) {
        let Some(key) = name.to_ascii_lowercase().strip_prefix(prefix).map(str::to_owned) else {
            continue;
        };
        let is_contradicted =
            labels.get(&key).is_some_and(|it| it.is_contradicted || it.value.value != value.value);
        labels.insert(key, Label { name, value, is_contradicted });
    }
    labels
}

fn words(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', ' ', '\n']).filter(|word| !word.is_empty())
}

/// Returns the value of a route's `protocol` for a backend's URL scheme, if routes support it.
fn parse_scheme(scheme: &str) -> Option<Option<RouteProtocol>> {
    match scheme {
        "" | "http" => Some(None),
        "h2c" => Some(Some(RouteProtocol::H2c)),
        "https" => Some(Some(RouteProtocol::Https)),
        _ => None,
    }
}

/// Returns the `auth` of a route for a key of [`ProxySettings::logins`].
fn login(name: &str) -> Option<smr_model::spec::ObjectNameRef> {
    Some(smr_model::spec::ObjectNameRef { group: String::new(), name: name.to_owned() })
}
