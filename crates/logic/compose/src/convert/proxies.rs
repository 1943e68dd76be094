//! Reads routes from a service's settings for Traefik, caddy-docker-proxy or nginx-proxy.

mod traefik_rule;

use std::collections::{BTreeMap, BTreeSet};

use smr_model::spec::{Route, RouteProtocol, RouteTls};

use crate::{
    collection::Pairs,
    location::{Located, SourceLocation},
    service::Service,
};

/// The maximum number of routers, sites, middlewares per router, and routes to read.
const MAX_ENTRIES: usize = 100;

/// Labels or variables by name.
type Settings<'a> = BTreeMap<String, Located<&'a str>>;

/// A service's settings for a third-party proxy.
pub(super) struct ProxySettings {
    /// The Compose field that has the settings.
    pub(super) field: &'static str,
    /// A description of the settings for use in messages, such as "Traefik's labels".
    pub(super) source: &'static str,
    pub(super) location: SourceLocation,
    pub(super) routes: Vec<Route>,
    /// The settings that `routes` do not cover.
    pub(super) untranslated: BTreeSet<String>,
}

impl ProxySettings {
    fn new(field: &'static str, source: &'static str, location: &SourceLocation) -> Self {
        let (location, routes, untranslated) = (location.clone(), Vec::new(), BTreeSet::new());
        Self { field, source, location, routes, untranslated }
    }

    fn add(&mut self, mut route: Route) {
        route.host.make_ascii_lowercase();
        route.path.truncate(route.path.trim_end_matches('/').len());
        route.strip_path &= !route.path.is_empty();
        let is_full = self.routes.len() > MAX_ENTRIES;
        match self.routes.iter_mut().find(|it| it.key() == route.key()) {
            // Plain HTTP often has a separate router that only redirects, so merge the two.
            Some(other) => other.strip_path |= route.strip_path,
            None if is_full => {}
            None => self.routes.push(route),
        }
    }
}

/// Returns the service's settings for another proxy, if it has any.
pub(super) fn find(service: &Service) -> Option<ProxySettings> {
    let labels = labels(service);
    traefik(&labels)
        .or_else(|| caddy(&labels))
        .or_else(|| nginx_proxy(service.environment.as_ref()?))
}

/// Returns the service's settings for Traefik, if it has any.
pub(super) fn find_traefik(service: &Service) -> Option<ProxySettings> {
    traefik(&labels(service))
}

fn labels(service: &Service) -> Settings<'_> {
    let deployed = service.deploy.as_ref().and_then(|it| it.labels.as_ref());
    let labels = deployed.into_iter().chain(&service.labels).map(|it| &it.value.0);
    // Traefik ignores the case of label names.
    let labels = labels.flat_map(Pairs::with_values).map(|(name, it)| (name.to_lowercase(), it));
    labels.collect()
}

/// Returns the settings whose names begin with `prefix`, with the prefix stripped.
fn below<'s>(settings: &'s Settings<'_>, prefix: &str) -> Vec<(&'s str, &'s Located<&'s str>)> {
    let rest = settings.range(prefix.to_owned()..);
    rest.map_while(|(name, value)| Some((name.strip_prefix(prefix)?, value)))
        .take(10 * MAX_ENTRIES)
        .collect()
}

fn words(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', ' ']).filter(|word| !word.is_empty()).take(MAX_ENTRIES + 1)
}

fn traefik(labels: &Settings<'_>) -> Option<ProxySettings> {
    let get = |name: String| labels.get(&format!("traefik.{name}")).map(|it| it.value);
    if get("enable".to_owned()).is_some_and(|it| it.eq_ignore_ascii_case("false")) {
        return None;
    }
    let (all, mut found) = (below(labels, "traefik."), None);
    let services = below(labels, "traefik.http.services.");
    let only_service = services.first().and_then(|(name, _)| name.split('.').next());
    let rules = all.iter().filter_map(|(name, rule)| Some((name.strip_suffix(".rule")?, rule)));
    for (router, rule) in rules.take(MAX_ENTRIES) {
        let service = get(format!("{router}.service")).or(only_service).unwrap_or_default();
        // Skip Traefik's own dashboard.
        if service.ends_with("@internal") {
            continue;
        }
        let found = found.get_or_insert_with(|| {
            ProxySettings::new("labels", "Traefik's labels", &rule.location)
        });
        let matches = traefik_rule::parse(rule).filter(|_| router.starts_with("http."));
        let Some(matches) = matches else {
            found.untranslated.insert(format!("traefik.{router}.rule"));
            continue;
        };
        let server = format!("http.services.{}.loadbalancer.server", local_name(service));
        let scheme = get(format!("{server}.scheme")).unwrap_or("http");
        let protocol = parse_scheme(scheme);
        if protocol.is_none() {
            found.untranslated.insert(format!("traefik.{server}.scheme"));
        }
        let mut stripped = Vec::new();
        for middleware in words(get(format!("{router}.middlewares")).unwrap_or_default()) {
            let prefix = format!("traefik.http.middlewares.{}.", local_name(middleware));
            match below(labels, &prefix).as_slice() {
                [("stripprefix.prefixes", prefixes)] => stripped.extend(words(prefixes.value)),
                [(first, _), ..] if first.starts_with("redirectscheme.") => {}
                _ => drop(found.untranslated.insert(middleware.to_owned())),
            }
        }
        for (host, path) in matches {
            let is_path =
                |prefix: &&str| prefix.trim_end_matches('/') == path.trim_end_matches('/');
            let strip_path = stripped.iter().any(is_path);
            if !strip_path && !stripped.is_empty() {
                found.untranslated.insert("stripprefix".to_owned());
            }
            found.add(Route {
                host: host.to_owned(),
                path: path.to_owned(),
                port: get(format!("{server}.port")).unwrap_or_default().to_owned(),
                strip_path,
                protocol: protocol.flatten(),
                ..Route::default()
            });
        }
    }
    found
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

/// Returns the name of a Traefik service or middleware as it appears in label names.
fn local_name(reference: &str) -> String {
    reference.trim_end_matches("@docker").trim_end_matches("@swarm").to_lowercase()
}

/// Reads `caddy: HOST` with `caddy.reverse_proxy: {{upstreams PORT}}`, also as `caddy_1` and so on.
fn caddy(labels: &Settings<'_>) -> Option<ProxySettings> {
    let is_site = |suffix: &str| {
        suffix.is_empty() || suffix.strip_prefix('_').is_some_and(|it| it.parse::<u32>().is_ok())
    };
    let sites = below(labels, "caddy").into_iter().filter(|(suffix, _)| is_site(suffix));
    let mut found = None;
    for (suffix, addresses) in sites.take(MAX_ENTRIES) {
        let found = found.get_or_insert_with(|| {
            ProxySettings::new("labels", "Caddy's labels", &addresses.location)
        });
        let (mut backend, mut tls) = (None, None);
        for (directive, value) in below(labels, &format!("caddy{suffix}.")) {
            match (directive, parse_upstreams(value.value)) {
                ("reverse_proxy", Some(upstream)) => backend = Some(upstream),
                // Routes never verify the certificate of a container.
                ("reverse_proxy.transport.tls_insecure_skip_verify", _) => {}
                ("reverse_proxy.transport", _) if value.value == "http" => {}
                ("tls", _) if value.value == "internal" => tls = Some(RouteTls::Internal),
                _ => drop(found.untranslated.insert(format!("caddy{suffix}.{directive}"))),
            }
        }
        let Some((protocol, port)) = backend else { continue };
        for address in words(addresses.value) {
            let (host, tls) = match address.strip_prefix("http://") {
                Some(host) => (host, Some(RouteTls::Off)),
                None => (address.trim_start_matches("https://"), tls),
            };
            found.add(Route {
                host: host.to_owned(),
                port: port.to_owned(),
                tls,
                protocol,
                ..Route::default()
            });
        }
    }
    found
}

/// Returns the protocol and port in `{{upstreams [SCHEME] [PORT]}}`.
fn parse_upstreams(text: &str) -> Option<(Option<RouteProtocol>, &str)> {
    let inner = text.trim().strip_prefix("{{")?.strip_suffix("}}")?;
    let rest = inner.trim().strip_prefix("upstreams")?.trim();
    let (scheme, port) = match rest.split_once(' ') {
        Some((scheme, port)) => (scheme, port.trim()),
        None if rest.starts_with('h') => (rest, ""),
        None => ("", rest),
    };
    let protocol = parse_scheme(scheme)?;
    match port {
        "" if protocol == Some(RouteProtocol::Https) => Some((protocol, "443")),
        "" => Some((protocol, "80")),
        port => port.parse::<u16>().is_ok().then_some((protocol, port)),
    }
}

fn nginx_proxy(environment: &Pairs) -> Option<ProxySettings> {
    let get = |name: &str| environment.0.get(name).and_then(|it| it.value.as_deref());
    let hosts = get("VIRTUAL_HOST").filter(|hosts| !hosts.is_empty())?;
    let location = &environment.0.get("VIRTUAL_HOST")?.location;
    let mut found = ProxySettings::new("environment", "nginx-proxy's variables", location);
    let protocol = parse_scheme(get("VIRTUAL_PROTO").unwrap_or_default());
    if protocol.is_none() {
        found.untranslated.insert("VIRTUAL_PROTO".to_owned());
    }
    let translated = [("VIRTUAL_DEST", "/"), ("NETWORK_ACCESS", "external")];
    for (name, value) in translated {
        if get(name).is_some_and(|it| !it.is_empty() && it != value) {
            found.untranslated.insert(name.to_owned());
        }
    }
    for host in words(hosts) {
        found.add(Route {
            host: host.to_owned(),
            path: get("VIRTUAL_PATH").unwrap_or_default().to_owned(),
            port: get("VIRTUAL_PORT").unwrap_or_default().to_owned(),
            strip_path: get("VIRTUAL_DEST") == Some("/"),
            protocol: protocol.flatten(),
            ..Route::default()
        });
    }
    Some(found)
}
