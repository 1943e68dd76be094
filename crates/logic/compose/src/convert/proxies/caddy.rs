//! The labels of caddy-docker-proxy: `caddy: HOST` with `caddy.reverse_proxy: {{upstreams PORT}}`,
//! also as `caddy_1` and so on.

use std::collections::BTreeMap;

use smr_model::spec::{Route, RouteProtocol, RouteTls};

use super::{Label, ProxySettings, labels, login, parse_scheme, words};
use crate::service::Service;

/// The addresses of a site, and its directives.
#[derive(Default)]
struct Site<'l, 'a> {
    addresses: Option<&'l Label<'a>>,
    directives: Vec<(&'l str, &'l Label<'a>)>,
}

pub(super) fn read(service: &Service) -> Option<ProxySettings> {
    let labels = labels(service, "caddy");
    let mut sites = BTreeMap::<&str, Site<'_, '_>>::new();
    for (key, label) in &labels {
        let (suffix, directive) = key.split_once('.').unwrap_or((key, ""));
        if suffix.is_empty() || suffix.strip_prefix('_').is_some_and(|it| it.parse::<u32>().is_ok())
        {
            let site = sites.entry(suffix).or_default();
            match directive {
                "" => site.addresses = Some(label),
                directive => site.directives.push((directive, label)),
            }
        }
    }

    let first = sites.values().find_map(|site| site.addresses)?;
    let mut found = ProxySettings::new(&first.value.location);
    for (suffix, site) in &sites {
        read_site(&format!("caddy{suffix}"), site, &mut found);
    }
    for label in labels.values().filter(|it| it.is_contradicted) {
        found.refuse(label.name, "it is set twice");
    }
    Some(found)
}

fn read_site(name: &str, site: &Site<'_, '_>, found: &mut ProxySettings) {
    let (mut route, mut has_backend) = (Route::default(), false);
    for (directive, label) in &site.directives {
        let (first, rest) = directive.split_once('.').unwrap_or((directive, ""));
        let (written_rest, value) = (label.name_end(rest.len()), label.text());
        let is_name =
            |text: &str| text.starts_with(char::is_alphanumeric) && !text.contains(['.', '_']);
        // Arguments of the block itself are a matcher, which limits it to some requests.
        let is_whole =
            site.directives.iter().all(|(it, label)| *it != first || label.text().is_empty());

        match (first, rest, parse_upstreams(value)) {
            ("reverse_proxy", "", Some((protocol, port))) => {
                (route.protocol, route.port, has_backend) = (protocol, port.to_owned(), true);
            }
            // Routes never verify the certificate of a container.
            ("reverse_proxy", "transport.tls_insecure_skip_verify" | "transport.tls", _) => {}
            ("reverse_proxy", "transport", _) if value == "http" => {}
            ("tls", "", _) if value == "internal" => route.tls = Some(RouteTls::Internal),
            ("encode", "", _) => route.compress = true,
            ("basicauth" | "basic_auth" | "header", "", _) if value.is_empty() => {}
            ("basicauth" | "basic_auth", user, _) if is_whole && is_name(user) => {
                route.auth = login(name);
                *found.logins.entry(name.to_owned()).or_default() +=
                    &format!("{written_rest}:{value}\n");
            }
            ("header", header, _) if is_whole && is_name(header) && !value.contains('{') => {
                route.headers.insert(written_rest.to_owned(), value.trim_matches('"').to_owned());
            }
            ("header", header, _) if is_whole && header.strip_prefix('-').is_some_and(is_name) => {
                route.headers.insert(written_rest[1..].to_owned(), String::new());
            }
            ("log", ..) | ("tls", "" | "dns" | "resolvers", _) => found.drop_setting(label.name),
            _ => found.refuse(label.name, ""),
        }
    }

    let addresses = site.addresses.filter(|_| has_backend);
    for address in addresses.into_iter().flat_map(|it| words(it.text())) {
        let (host, tls) = match address.strip_prefix("http://") {
            Some(host) => (host, Some(RouteTls::Off)),
            None => (address.trim_start_matches("https://"), route.tls),
        };
        found.add(Route { host: host.to_owned(), tls, ..route.clone() });
    }
    if addresses.is_none() {
        found.refuse(name, "the site needs an address and `reverse_proxy: {{upstreams PORT}}`");
    }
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
