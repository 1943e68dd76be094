//! The allowlist of control API requests that pages may make.
//!
//! Backups, tokens, users, CAs, settings, binaries and confidential values are not listed, so no
//! page can access them, regardless of the user's role.

use http::Method;
use smr_wire::{ApiError, Code, Route, endpoints};

/// The allowed routes, each with its allowed query parameters.
const RULES: &[(&Route, &[&str])] = &[
    (&endpoints::LIST_OBJECTS.route, &["kind", "group", "prefix", "names", "stale"]),
    (&endpoints::GET_OBJECT.route, &["prefix", "stale"]),
    (&endpoints::GET_REPLICA.route, &["stale"]),
    (&endpoints::READ_DEBUG_LOG.route, &["tail"]),
    (&endpoints::GET_PROJECT.route, &["stale"]),
    (&endpoints::LIST_VARIABLES.route, &["stale"]),
    (&endpoints::LIST_PROJECT_BACKUPS.route, &["stale"]),
    (&endpoints::LIST_OPERATIONS.route, &["stale"]),
    (&endpoints::ACT_ON_PROJECT.route, &[]),
    (&endpoints::GET_ROLLOUT.route, &["stale"]),
    (&endpoints::EXPLAIN_PLACEMENT.route, &["stale"]),
    (&endpoints::LIST_EVENTS.route, &["resource", "limit", "since", "brief", "stale"]),
    (&endpoints::GET_GITOPS.route, &["stale"]),
    (&endpoints::LIST_SURVIVAL.route, &["stale"]),
    (&endpoints::LIST_VOLUMES.route, &["stale"]),
    (&endpoints::LIST_JOBS.route, &["stale"]),
    (&endpoints::LIST_IMAGE_CHECKS.route, &["group"]),
    (&endpoints::GET_JOB.route, &["stale"]),
    (&endpoints::CHANGE_JOB.route, &[]),
    (&endpoints::GET_PAST_USAGE.route, &["of", "nodes"]),
    (&endpoints::LIST_ROUTES.route, &["stale"]),
    (&endpoints::GET_NETWORK.route, &[]),
    (&endpoints::TRACE_NETWORK.route, &[]),
    (&endpoints::GET_HEALTH.route, &[]),
    (&endpoints::GET_USAGE.route, &["history", "of"]),
    (&endpoints::APPLY.route, &["source", "dry_run", "confirmed", "if_unchanged"]),
    (&endpoints::PLAN_PLACEMENT.route, &["source", "stale"]),
    (&endpoints::PATCH_OBJECT.route, &["prefix"]),
    (&endpoints::DELETE_OBJECT.route, &["prefix"]),
    (&endpoints::RESTART_REPLICA.route, &[]),
    (&endpoints::CHANGE_ROLLOUT.route, &["to"]),
    (&endpoints::ROLL_BACK.route, &[]),
    (&endpoints::REQUEST_GITOPS.route, &[]),
    (&endpoints::PATCH_NODE.route, &[]),
    (&endpoints::RENEW_ROUTE.route, &[]),
    (&endpoints::TEST_ALERTS.route, &[]),
];

/// Checks that a page may make this request. `path` is the raw path after `/api/v1/`. If
/// `read_only` is set, changes are rejected with that reason.
pub(crate) fn check(
    method: &Method,
    path: &str,
    query: Option<&str>,
    read_only: Option<&str>,
) -> Result<(), ApiError> {
    let forbid = |what: String| Err(ApiError::new(Code::Forbidden, what));
    // Ask which route the cluster would serve: a parameter of an allowed route also matches the
    // literal segment of another, such as `commits` in place of a repository's action.
    let served = Route::find(method.as_str(), &format!("/api/v1/{path}"));
    let served = served.filter(|_| path.split('/').all(is_safe_segment));
    let Some(&(route, parameters)) = RULES.iter().find(|(route, _)| Some(*route) == served) else {
        return forbid(format!(
            "`{method} {path}` is not allowed from the dashboard; use `smrctl`"
        ));
    };
    let names = query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    for name in names.map(|pair| pair.split('=').next().unwrap_or_default()) {
        // A percent-encoded name never matches the list.
        if !parameters.contains(&name) {
            return forbid(format!(
                "the parameter `{name}` is not allowed from the dashboard; use `smrctl`"
            ));
        }
    }
    let dry = query.is_some_and(|query| query.split('&').any(|pair| pair == "dry_run=true"));
    let reads = *method == Method::GET
        || *route == endpoints::PLAN_PLACEMENT.route
        || (*route == endpoints::APPLY.route && dry);
    match read_only {
        Some(why) if !reads => forbid(why.to_owned()),
        _ => Ok(()),
    }
}

/// Returns whether a segment is safe to put back into a path. URL parsers resolve dot segments,
/// even percent-encoded ones.
fn is_safe_segment(segment: &str) -> bool {
    let decoded = segment.to_ascii_lowercase().replace("%2e", ".");
    !segment.contains(['\\', '?', '#']) && !matches!(decoded.as_str(), "" | "." | "..")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(method: Method, path: &str, query: &str, read_only: bool) -> bool {
        check(&method, path, Some(query), read_only.then_some("why")).is_ok()
    }

    #[test]
    fn routes_that_pages_need_are_allowed() {
        assert!(passes(Method::GET, "objects/containers/shop/web", "", true));
        assert!(passes(Method::GET, "routes", "", true));
        assert!(passes(Method::GET, "projects/shop", "", true));
        assert!(passes(Method::GET, "objects", "kind=secret&names=true", false));
        assert!(passes(Method::POST, "rollouts/shop/web/undo", "to=3", false));
        assert!(passes(Method::DELETE, "objects/containers/shop/web", "", false));
    }

    #[test]
    fn routes_that_pages_do_not_need_are_denied() {
        for (method, path, query) in [
            (Method::GET, "objects", "reveal=true"),
            (Method::GET, "objects/secret/shop/db", "reveal=true"),
            (Method::GET, "objects/secret/shop/db", "%72eveal=true"),
            (Method::GET, "objects/secret/shop/db", "stale=true&reveal"),
            (Method::GET, "backup", ""),
            (Method::GET, "tokens", ""),
            (Method::POST, "tokens", ""),
            (Method::POST, "users", ""),
            (Method::GET, "certificates", ""),
            (Method::POST, "cluster/authorities", ""),
            (Method::PATCH, "cluster/settings", ""),
            (Method::PUT, "nodes/1/program", ""),
            (Method::DELETE, "nodes/1", ""),
            (Method::DELETE, "projects/shop", ""),
            (Method::GET, "projects/shop/variables/values", ""),
            (Method::POST, "gitops/shop/main/commits", ""),
            (Method::GET, "objects/a/../../backup", ""),
            (Method::GET, "replicas/%2e%2E/backup", ""),
            (Method::GET, "replicas//x", ""),
            (Method::GET, "network/trace/x/y", ""),
        ] {
            assert!(!passes(method.clone(), path, query, false), "{method} {path}?{query}");
        }
    }

    #[test]
    fn every_allowed_parameter_exists() {
        for (route, allowed) in RULES {
            let known = route.query_parameters();
            for name in *allowed {
                assert!(known.iter().any(|(it, _)| it == name), "{} {name}", route.path);
            }
        }
    }

    #[test]
    fn read_only_mode_denies_all_writes() {
        for (method, path, query) in [
            (Method::POST, "apply", ""),
            (Method::POST, "apply", "dry_run=false"),
            (Method::PATCH, "objects/containers/shop/web", ""),
            (Method::DELETE, "objects/containers/shop/web", ""),
            (Method::POST, "replicas/shop/web/restart", ""),
            (Method::POST, "gitops/shop/main/sync", ""),
            (Method::PATCH, "nodes/n1", ""),
            (Method::POST, "routes/*.example.com/renew", ""),
            (Method::POST, "alerts/test", ""),
            (Method::POST, "rollback", ""),
            (Method::POST, "projects/shop/actions", ""),
        ] {
            assert!(passes(method.clone(), path, query, false), "{method} {path}");
            assert!(!passes(method.clone(), path, query, true), "{method} {path}");
        }
        assert!(passes(Method::POST, "apply", "dry_run=true", true));
        assert!(passes(Method::POST, "plan", "", true));
    }
}
