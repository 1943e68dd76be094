//! The allowlist of control API requests that pages may make.
//!
//! Backups, tokens, users, CAs, settings, binaries and confidential values are not listed, so no
//! page can access them, regardless of the user's role.

use http::Method;
use smr_wire::{ApiError, Code};

/// An allowed route and its allowed query parameters.
struct Rule {
    method: Method,
    path: &'static str,
    parameters: &'static [&'static str],
}

const fn rule(method: Method, path: &'static str, parameters: &'static [&'static str]) -> Rule {
    Rule { method, path, parameters }
}

const RULES: &[Rule] = &[
    rule(Method::GET, "objects", &["kind", "group", "prefix", "names", "stale"]),
    rule(Method::GET, "objects/*/*/*", &["prefix", "stale"]),
    rule(Method::GET, "replicas/*/*", &["stale"]),
    rule(Method::GET, "replicas/*/*/debug", &["tail"]),
    rule(Method::GET, "rollouts/*/*", &["stale"]),
    rule(Method::GET, "explain/*/*", &["stale"]),
    rule(Method::GET, "events", &["resource", "limit", "stale"]),
    rule(Method::GET, "gitops/*/*", &["stale"]),
    rule(Method::GET, "volumes", &["stale"]),
    rule(Method::GET, "routes", &["stale"]),
    rule(Method::GET, "network", &[]),
    rule(Method::GET, "network/trace/*", &[]),
    rule(Method::GET, "health", &[]),
    rule(Method::GET, "usage", &["history", "of"]),
    rule(Method::POST, "apply", &["source", "dry_run"]),
    rule(Method::POST, "plan", &["source", "stale"]),
    rule(Method::PATCH, "objects/*/*/*", &["prefix"]),
    rule(Method::DELETE, "objects/*/*/*", &["prefix"]),
    rule(Method::POST, "replicas/*/*/restart", &[]),
    rule(Method::POST, "rollouts/*/*/*", &["to"]),
    rule(Method::POST, "rollback", &[]),
    rule(Method::POST, "gitops/*/*/*", &[]),
    rule(Method::PATCH, "nodes/*", &[]),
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
    let found = RULES.iter().find(|rule| rule.method == *method && path_matches(rule.path, path));
    let Some(rule) = found else {
        return forbid(format!(
            "`{method} {path}` is not allowed from the dashboard; use `smrctl`"
        ));
    };
    let names = query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    for name in names.map(|pair| pair.split('=').next().unwrap_or_default()) {
        // A percent-encoded name never matches the list.
        if !rule.parameters.contains(&name) {
            return forbid(format!(
                "the parameter `{name}` is not allowed from the dashboard; use `smrctl`"
            ));
        }
    }
    let dry = query.is_some_and(|query| query.split('&').any(|pair| pair == "dry_run=true"));
    let reads = *method == Method::GET || path == "plan" || (path == "apply" && dry);
    match read_only {
        Some(why) if !reads => forbid(why.to_owned()),
        _ => Ok(()),
    }
}

/// Returns whether a path matches a rule. `*` matches one name.
fn path_matches(rule: &str, path: &str) -> bool {
    let (mut wanted, mut parts) = (rule.split('/'), path.split('/'));
    loop {
        match (wanted.next(), parts.next()) {
            (None, None) => return true,
            (Some("*"), Some(part)) if is_safe_segment(part) => {}
            (Some(word), Some(part)) if word == part => {}
            _ => return false,
        }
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
            (Method::GET, "objects/a/../../backup", ""),
            (Method::GET, "replicas/%2e%2E/backup", ""),
            (Method::GET, "replicas//x", ""),
            (Method::GET, "network/trace/x/y", ""),
        ] {
            assert!(!passes(method.clone(), path, query, false), "{method} {path}?{query}");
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
        ] {
            assert!(passes(method.clone(), path, query, false), "{method} {path}");
            assert!(!passes(method.clone(), path, query, true), "{method} {path}");
        }
        assert!(passes(Method::POST, "apply", "dry_run=true", true));
        assert!(passes(Method::POST, "plan", "", true));
    }
}
