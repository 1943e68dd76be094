//! The checks on every request, and the security headers on every response.
//!
//! These are pure functions of names and headers; [`crate::server`] applies them.

use std::{net::IpAddr, sync::Arc};

use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use smr_wire::{ApiError, Code};

use crate::{
    assets,
    names::{Names, without_port},
};

/// The prefix of all routes other than pages. It cannot clash with a context name.
pub(crate) const INTERNAL_PREFIX: &str = "/-/";

/// The path of the WebSocket.
pub(crate) const STREAM_PATH: &str = "/-/stream";
/// The prefix of scripts and styles, which contain no cluster data.
const ASSETS_PREFIX: &str = "/-/assets/";

const PROXY_HINT: &str = "a proxy must serve HTTPS under a name listed in `dashboard.names`, and should forward the \
    browser's `Host` header, including the port";

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The place where pages are served.
pub(crate) enum Site {
    /// On loopback, without TLS.
    Loopback,
    /// At a node, with TLS. `at` is the address that the client connected to.
    Node { names: Arc<Names>, at: IpAddr },
}

impl Site {
    /// Returns whether a `Host` header names this site. The port is ignored, because it may belong
    /// to a tunnel.
    fn is_ours(&self, host: &str) -> bool {
        match self {
            Self::Loopback => without_port(host).is_some_and(|name| {
                matches!(name, "127.0.0.1" | "[::1]") || name.eq_ignore_ascii_case("localhost")
            }),
            Self::Node { names, at } => names.accepts_host(host, *at),
        }
    }

    /// Returns the URL schemes of pages and of their streams.
    fn schemes(&self) -> [&'static str; 2] {
        match self {
            Self::Loopback => ["http://", "ws://"],
            Self::Node { .. } => ["https://", "wss://"],
        }
    }

    fn hint(&self) -> &'static str {
        match self {
            Self::Loopback => "use the link that `smrctl dashboard` prints",
            Self::Node { .. } => {
                "use another name or address of the node, or add this one to `dashboard.names` in its `smr.toml`"
            }
        }
    }
}

/// Returns the requested host. HTTP/2 carries it in the URI.
pub(crate) fn host<'a>(uri: &'a Uri, headers: &'a HeaderMap) -> &'a str {
    match (headers.get(header::HOST), uri.authority()) {
        (Some(host), _) => host.to_str().unwrap_or("?"),
        (None, Some(authority)) => authority.as_str(),
        (None, None) => "",
    }
}

/// Rejects requests for an unknown host or from another origin.
pub(crate) fn check(site: &Site, uri: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
    let text = |name: HeaderName| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    let host = host(uri, headers);
    // Reject names that an attacker's DNS points here (DNS rebinding).
    if !site.is_ours(host) {
        let message = format!("the dashboard does not accept requests for the host `{host}`");
        return Err(forbidden(message).hint(site.hint()));
    }
    let [page, _] = site.schemes();
    if let Some(origin) = text(header::ORIGIN)
        && origin.strip_prefix(page) != Some(host)
    {
        let refusal = forbidden(format!("requests from the origin `{origin}` are not allowed"));
        match site {
            Site::Loopback => return Err(refusal),
            Site::Node { .. } if is_proxied(site, origin, uri.path(), text(FETCH_SITE)) => {}
            Site::Node { .. } => return Err(refusal.hint(PROXY_HINT)),
        }
    }
    // Other sites may link to the pages, which contain no data, but may not use any other route.
    if uri.path().starts_with(INTERNAL_PREFIX)
        && let Some(site) = text(FETCH_SITE)
        && !matches!(site, "same-origin" | "none")
    {
        return Err(forbidden("cross-site requests are not allowed".to_owned()));
    }
    Ok(())
}

/// Returns whether a request whose `Origin` differs from its `Host` comes from our own page,
/// through a proxy that changed `Host`.
///
/// Matching a name of the node is not enough, because containers publish their own pages on its
/// other ports. The browser must confirm that the request is same-origin.
fn is_proxied(site: &Site, origin: &str, path: &str, fetch_site: Option<&str>) -> bool {
    let is_ours = origin.strip_prefix("https://").is_some_and(|host| site.is_ours(host));
    match fetch_site {
        // Under an unknown name, the page still needs its scripts to explain the rejection.
        Some("same-origin") => is_ours || path.starts_with(ASSETS_PREFIX),
        Some(_) => false,
        // Some browsers omit the header in a WebSocket handshake. The stream sends nothing without
        // the token.
        None => is_ours && path == STREAM_PATH,
    }
}

fn forbidden(message: String) -> ApiError {
    ApiError::new(Code::Forbidden, message)
}

/// Returns the security headers for a response. `host` must have passed [`check`].
pub(crate) fn security_headers(site: &Site, host: &str) -> [(HeaderName, HeaderValue); 7] {
    let [_, stream] = site.schemes();
    let [script, style] = assets::inline_hashes();
    // Older Safari versions do not match WebSocket URLs against `'self'`.
    let content = format!(
        "default-src 'none'; script-src 'self' {script}; style-src 'self' {style}; img-src 'self'; \
         connect-src 'self' {stream}{host}; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
    );
    let content = HeaderValue::from_str(&content).expect("a validated host contains only ASCII");
    let fixed = HeaderValue::from_static;
    [
        (header::CONTENT_SECURITY_POLICY, content),
        (header::X_CONTENT_TYPE_OPTIONS, fixed("nosniff")),
        (header::X_FRAME_OPTIONS, fixed("DENY")),
        (header::REFERRER_POLICY, fixed("no-referrer")),
        (HeaderName::from_static("cross-origin-opener-policy"), fixed("same-origin")),
        (HeaderName::from_static("cross-origin-resource-policy"), fixed("same-origin")),
        (
            HeaderName::from_static("permissions-policy"),
            fixed("camera=(), microphone=(), geolocation=()"),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(path: &str, headers: &[(&'static str, &str)]) -> bool {
        passes_at(&Site::Loopback, path, headers)
    }

    fn passes_at(site: &Site, path: &str, headers: &[(&'static str, &str)]) -> bool {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.insert(HeaderName::from_static(name), HeaderValue::from_str(value).unwrap());
        }
        check(site, &path.parse().unwrap(), &map).is_ok()
    }

    #[test]
    fn only_loopback_host_names_are_accepted() {
        let hosts = ["127.0.0.1:1444", "localhost:1444", "LOCALHOST:9", "[::1]:1444", "127.0.0.1"];
        for host in hosts {
            assert!(passes("/", &[("host", host)]), "{host}");
        }
        let others = [
            "",
            "evil.example",
            "evil.example:1444",
            "127.0.0.1.evil.example:1444",
            "10.0.0.1:1444",
            "localhost.evil:1444",
            "127.0.0.1:0",
            "127.0.0.1:x",
            "[::2]:1444",
            "127.0.0.1:1444@evil",
        ];
        for host in others {
            assert!(!passes("/", &[("host", host)]), "{host}");
        }
        assert!(!passes("/", &[]), "no host");
    }

    #[test]
    fn cross_site_requests_may_only_navigate() {
        let host = ("host", "127.0.0.1:1444");
        let api = "/-/api/prod/v1/objects";
        assert!(passes("/prod", &[host, ("sec-fetch-site", "cross-site")]));
        assert!(!passes(api, &[host, ("sec-fetch-site", "cross-site")]));
        assert!(!passes(api, &[host, ("sec-fetch-site", "same-site")]));
        assert!(passes(api, &[host, ("sec-fetch-site", "same-origin")]));
        assert!(passes(api, &[host, ("origin", "http://127.0.0.1:1444")]));
        for origin in ["http://127.0.0.1:8080", "https://127.0.0.1:1444", "null", "http://evil"] {
            assert!(!passes(api, &[host, ("origin", origin)]), "{origin}");
        }
    }

    #[test]
    fn stream_and_scripts_pass_a_proxy_that_changes_the_host() {
        let names = Arc::new(Names::new(["dash.example.com".to_owned()]));
        let site = Site::Node { names, at: "10.0.0.5".parse().unwrap() };
        let host = ("host", "10.0.0.5:8443");
        let (ours, other) =
            (("origin", "https://dash.example.com"), ("origin", "https://a.example"));
        assert!(passes_at(&site, STREAM_PATH, &[host, ours]));
        assert!(!passes_at(&site, STREAM_PATH, &[host, other]));
        assert!(!passes_at(&site, STREAM_PATH, &[host, ours, ("sec-fetch-site", "same-site")]));
        let unknown_name = [host, other, ("sec-fetch-site", "same-origin")];
        assert!(passes_at(&site, "/-/assets/app.js", &unknown_name));
        assert!(!passes_at(&site, STREAM_PATH, &unknown_name));
    }

    #[test]
    fn a_node_accepts_its_own_host_names_over_tls() {
        let names = Arc::new(Names::new(["node-1.example.com".to_owned()]));
        let site = Site::Node { names, at: "10.0.0.5".parse().unwrap() };
        let own = ("host", "node-1.example.com:8443");
        let api = "/-/api/node-1/objects";
        assert!(passes_at(&site, api, &[own, ("origin", "https://node-1.example.com:8443")]));
        assert!(
            passes_at(&site, "https://10.0.0.5:8443/-/api/x", &[]),
            "HTTP/2 has no such header"
        );
        assert!(!passes_at(&site, "https://evil.example/", &[]));
        assert!(!passes_at(&site, api, &[("host", "localhost:8443")]));
        for origin in ["http://node-1.example.com:8443", "https://node-1.example.com", "null"] {
            assert!(!passes_at(&site, api, &[own, ("origin", origin)]), "{origin}");
        }
        let [(_, policy), ..] = security_headers(&site, own.1);
        assert!(policy.to_str().unwrap().contains("'self' wss://node-1.example.com:8443;"));
    }
}
