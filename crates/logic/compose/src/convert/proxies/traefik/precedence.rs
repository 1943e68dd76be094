//! Turns Traefik's routers into routes that guard the same requests.
//!
//! Traefik chooses a router by priority, for each entry point, and its `PathPrefix` matches any
//! beginning of a path. Routes choose the longest prefix of whole segments.

use std::collections::BTreeSet;

use smr_model::{best_route, spec::Route};

use super::super::{MAX_ENTRIES, ProxySettings};

#[derive(Default)]
pub(super) struct Router<'a> {
    /// The name of the label with its rule.
    pub(super) rule: &'a str,
    /// The hosts and path prefixes of its rule.
    pub(super) matches: Vec<(&'a str, &'a str)>,
    pub(super) priority: i64,
    /// All of Traefik's if it is empty.
    pub(super) entry_points: Vec<&'a str>,
    pub(super) has_tls: bool,
    /// Its options, without host and path.
    pub(super) route: Route,
    pub(super) stripped: Vec<String>,
    pub(super) is_redirect: bool,
}

impl Router<'_> {
    fn prefixes_for<'s>(&'s self, host: &'s str) -> impl Iterator<Item = &'s str> {
        self.matches.iter().filter(move |it| it.0.eq_ignore_ascii_case(host)).map(|it| it.1)
    }

    /// Returns whether it gets every request that both routers match.
    fn shadows(&self, other: &Self) -> bool {
        let has_entry_points = self.entry_points.is_empty()
            || (!other.entry_points.is_empty()
                && other.entry_points.iter().all(|it| self.entry_points.contains(it)));
        self.priority > other.priority && self.has_tls == other.has_tls && has_entry_points
    }
}

/// Returns the routers that serve a host and path on some entry point.
fn serving<'r, 'a>(routers: &'r [Router<'a>], host: &str, path: &str) -> Vec<&'r Router<'a>> {
    let matching =
        routers.iter().filter(|it| it.prefixes_for(host).any(|prefix| path.starts_with(prefix)));
    let matching: Vec<_> = matching.collect();
    matching.iter().filter(|it| !matching.iter().any(|other| other.shadows(it))).copied().collect()
}

/// Returns whether `route` turns away everybody whom the guards of `other` do.
fn has_guards_of(route: &Route, other: &Route) -> bool {
    (other.allow.is_empty() || other.allow == route.allow)
        && (other.auth.is_none() || other.auth == route.auth)
        && (other.forward_auth.is_none() || other.forward_auth == route.forward_auth)
}

pub(super) fn add_routes(routers: &[Router<'_>], found: &mut ProxySettings) {
    let mut prefixes = Vec::<(String, &str)>::new();
    for (host, path) in routers.iter().flat_map(|it| &it.matches) {
        let prefix = (host.to_ascii_lowercase(), path.trim_end_matches('/'));
        if prefixes.len() <= MAX_ENTRIES && !prefixes.contains(&prefix) {
            prefixes.push(prefix);
        }
    }

    for (host, path) in &prefixes {
        if let Some(route) = route_for(routers, host, path, found) {
            found.add(route);
        }
    }
    for (host, path) in &prefixes {
        check_guards(routers, host, path, found);
    }
}

/// Returns the route for a prefix, unless a router with a shorter one takes all its requests.
fn route_for(
    routers: &[Router<'_>],
    host: &str,
    path: &str,
    found: &mut ProxySettings,
) -> Option<Route> {
    let serving = serving(routers, host, &format!("{path}/"));
    let own = serving
        .iter()
        .filter(|it| it.prefixes_for(host).any(|it| it.trim_end_matches('/') == path));
    // Plain HTTP often has a router of its own that only redirects.
    let main = own.max_by_key(|it| (!it.is_redirect, it.has_tls, it.priority))?;

    let strip_path = main.stripped.iter().any(|it| it.trim_end_matches('/') == path);
    if !strip_path && !main.stripped.is_empty() {
        found.refuse("stripprefix", "a route removes only its own `path`");
    }

    let mut route =
        Route { host: host.to_owned(), path: path.to_owned(), strip_path, ..main.route.clone() };
    for router in &serving {
        route.inherit_guards(&router.route);
    }
    Some(route)
}

/// Refuses each router that guards a request at or beside this prefix which the routes would admit.
fn check_guards(routers: &[Router<'_>], host: &str, path: &str, found: &mut ProxySettings) {
    // No prefix ends with a space, so those stand for any longer path.
    let samples = BTreeSet::from([path.to_owned(), format!("{path}/ "), format!("{path} ")]);

    for sample in samples.iter().filter(|it| it.starts_with('/')) {
        let Some(route) = best_route(&found.routes, host, sample).cloned() else { continue };
        for router in serving(routers, host, sample) {
            if !has_guards_of(&route, &router.route) {
                let example = sample.replace(' ', "x");
                found.refuse(
                    router.rule,
                    format!(
                        "it guards `{host}{example}`, which the route `{}` would serve",
                        route.key()
                    ),
                );
            }
        }
    }
}
