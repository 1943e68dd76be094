//! Finds the route of a request.

use crate::route::Route;

/// The route tables of all modules.
const TABLES: &[&[Route]] = &[
    crate::create::ROUTES,
    crate::events::ROUTES,
    crate::exec::ROUTES,
    crate::images::ROUTES,
    crate::inspect::ROUTES,
    crate::lifecycle::ROUTES,
    crate::networks::ROUTES,
    crate::nodes::ROUTES,
    crate::secrets::ROUTES,
    crate::services::ROUTES,
    crate::streams::ROUTES,
    crate::swarm::ROUTES,
    crate::system::ROUTES,
    crate::tasks::ROUTES,
    crate::volumes::ROUTES,
];

/// Returns the route for a request and the name in its path. If several match, the one with the
/// shortest name is the most specific.
pub(crate) fn find<'p>(method: &str, path: &'p str) -> Option<(&'static Route, &'p str)> {
    let routes = all().filter(|route| route.method == method);
    let matches = routes.filter_map(|route| Some((route, name_in(route.path, path)?)));
    matches.min_by_key(|(_, name)| name.len())
}

/// Returns the routes of all modules.
pub(crate) fn all() -> impl Iterator<Item = &'static Route> {
    TABLES.iter().copied().flatten()
}

/// Returns whether the path of any route starts with this segment.
pub(crate) fn has_first_segment(segment: &str) -> bool {
    all().any(|route| route.path.split('/').nth(1) == Some(segment))
}

fn name_in<'p>(pattern: &str, path: &'p str) -> Option<&'p str> {
    match pattern.split_once("{}") {
        Some((prefix, suffix)) => {
            path.strip_prefix(prefix)?.strip_suffix(suffix).filter(|name| !name.is_empty())
        }
        None => (pattern == path).then_some(""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_contain_slashes() {
        let (route, name) = find("GET", "/containers/node-1/web/logs").unwrap();
        assert_eq!((route.path, name), ("/containers/{}/logs", "node-1/web"));
        assert!(find("POST", "/containers/web/logs").is_none());
    }
}
