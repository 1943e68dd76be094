//! Rewrites the headers of forwarded requests and responses.

use std::net::{IpAddr, SocketAddr};

use http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{
        ACCEPT, CONNECTION, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, Entry, HOST,
        TE, TRANSFER_ENCODING, UPGRADE,
    },
};

use crate::Options;

const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) const X_FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

/// Lists the proxies that a request has passed (RFC 8586). `Via` would do the same, but it turns off
/// compression in nginx.
const CDN_LOOP: HeaderName = HeaderName::from_static("cdn-loop");
const LOOP_NAME: &str = "smr";

/// How many proxies of this kind a request may pass. A backend that calls another route may pass on
/// the headers that it got, so a second pass is no loop yet.
const MAX_HOPS: usize = 10;

/// The name of the sticky cookie.
const STICKY_COOKIE: &str = "smr_replica";

/// A browser sends one sticky cookie for each route whose path matches.
const MAX_STICKY_COOKIES: usize = 8;

/// Where a request came from.
pub(crate) struct Origin<'a> {
    /// The IP address of the connection's other end.
    pub(crate) address: &'a HeaderValue,
    /// The requested host, with the port if the client sent one.
    pub(crate) authority: &'a HeaderValue,
    pub(crate) is_https: bool,
    pub(crate) is_trusted: bool,
    pub(crate) options: &'a Options,
}

/// Returns whether a response sends the client to the URL that it has asked for, with no cookie that could
/// change the next answer. An application that believes it is served without TLS does that for ever.
pub(crate) fn redirects_to<B>(
    response: &http::Response<B>,
    origin: &Origin<'_>,
    target: &str,
) -> bool {
    if !response.status().is_redirection()
        || response.headers().contains_key(http::header::SET_COOKIE)
    {
        return false;
    }
    let Some(location) = response.headers().get(http::header::LOCATION) else { return false };

    let scheme: &[u8] = if origin.is_https { b"https://" } else { b"http://" };
    let absolute = location.as_bytes().strip_prefix(scheme);
    let local = absolute.and_then(|rest| rest.strip_prefix(origin.authority.as_bytes()));
    local.unwrap_or(location.as_bytes()) == target.as_bytes()
}

/// Turns the headers of a client's request into those for the backend, with `Host`.
pub(crate) fn rewrite_request(headers: &mut HeaderMap, origin: &Origin<'_>) {
    let accepts_trailers = has_token(headers, &TE, "trailers");
    remove_hop_by_hop(headers, |name| {
        // `Expect` is added again if the backend is to answer it. CGI programs would take `Proxy` for `HTTP_PROXY`.
        matches!(name, "expect" | "proxy")
            || (describes_client(name) && !(origin.is_trusted && is_set_by_proxies(name)))
    });
    // The map would otherwise grow twice for the headers below.
    let _ = headers.try_reserve(7);
    // A proxy that appends to `X-Forwarded-For` passes on the visitor's own `X-Real-IP`. Only if it
    // does not, that header is its way of naming the visitor.
    if origin.is_trusted
        && let Some(visitor) = last_untrusted(headers, origin.options)
    {
        headers.insert(X_REAL_IP, visitor);
    } else if !origin.is_trusted
        || headers.contains_key(X_FORWARDED_FOR)
        || !headers.contains_key(X_REAL_IP)
    {
        headers.insert(X_REAL_IP, origin.address.clone());
    }
    if accepts_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    // HTTP/2 clients split the cookie header, but HTTP/1 allows only one.
    if headers.get_all(COOKIE).iter().nth(1).is_some() {
        join(headers, COOKIE, b"; ");
    }
    headers.insert(HOST, origin.authority.clone());
    if headers.append(X_FORWARDED_FOR, origin.address.clone()) {
        join(headers, X_FORWARDED_FOR, b", ");
    }
    if headers.append(CDN_LOOP, const { HeaderValue::from_static(LOOP_NAME) }) {
        join(headers, CDN_LOOP, b", ");
    }
    let scheme = if origin.is_https {
        const { HeaderValue::from_static("https") }
    } else {
        const { HeaderValue::from_static("http") }
    };
    headers.entry(X_FORWARDED_PROTO).or_insert(scheme);
    headers.entry(X_FORWARDED_HOST).or_insert_with(|| origin.authority.clone());
    if !origin.is_trusted || !headers.contains_key(X_FORWARDED_PORT) {
        let port = requested_port(headers);
        headers.insert(X_FORWARDED_PORT, port);
    }
}

/// Returns the address that `X-Real-IP` names behind the trusted proxy `peer`, or `None` if it is invalid.
pub(crate) fn visitor(headers: &HeaderMap, peer: IpAddr, options: &Options) -> Option<IpAddr> {
    let named = match headers.get_all(X_REAL_IP).iter().next_back() {
        _ if headers.contains_key(X_FORWARDED_FOR) => last_untrusted(headers, options)?,
        Some(named) => named.clone(),
        None => return Some(peer),
    };
    named.to_str().ok()?.parse().ok()
}

/// Returns whether the client waits for `100 Continue` before it sends its body.
pub(crate) fn expects_continue(head: &http::request::Parts) -> bool {
    head.version == http::Version::HTTP_11
        && has_token(&head.headers, &http::header::EXPECT, "100-continue")
}

/// Returns whether a request has been forwarded so often that it must be in a loop.
pub(crate) fn is_looping(headers: &HeaderMap) -> bool {
    tokens(headers, &CDN_LOOP).filter(|it| *it == LOOP_NAME.as_bytes()).count() >= MAX_HOPS
}

/// Returns the visitor's address from `X-Forwarded-For`. Each proxy appends its client, so the
/// entries before the last untrusted one are the visitor's own claims.
fn last_untrusted(headers: &HeaderMap, options: &Options) -> Option<HeaderValue> {
    let parse = |token: &[u8]| {
        let text = str::from_utf8(token).ok()?;
        // Azure's Application Gateway appends the port.
        text.parse::<IpAddr>().or_else(|_| text.parse::<SocketAddr>().map(|it| it.ip())).ok()
    };
    let mut visitor = None;
    for address in tokens(headers, &X_FORWARDED_FOR).rev().map_while(parse) {
        visitor = Some(address.to_canonical());
        if !options.trusts(address.to_canonical()) {
            break;
        }
    }
    visitor?.to_string().try_into().ok()
}

/// Returns the port that the visitor connected to, according to the other `X-Forwarded-*` headers.
pub(crate) fn requested_port(headers: &HeaderMap) -> HeaderValue {
    let authority = headers.get(X_FORWARDED_HOST).and_then(|it| it.to_str().ok());
    match authority.and_then(|it| it.rsplit_once(':')?.1.parse::<u16>().ok()) {
        Some(port) => port.into(),
        None if was_https(headers) => const { HeaderValue::from_static("443") },
        None => const { HeaderValue::from_static("80") },
    }
}

/// Removes the headers that apply only to the connection with the backend.
pub(crate) fn rewrite_response(headers: &mut HeaderMap) {
    remove_hop_by_hop(headers, |_| false);
}

fn remove_hop_by_hop(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    // One pass over the names is cheaper than a lookup for each candidate.
    let mut names = Vec::new();
    let mut has_connection = false;
    for name in headers.keys() {
        match name.as_str() {
            "connection" => has_connection = true,
            // The encoding overrides the length, which must not outlive it (RFC 9112, 6.3).
            "transfer-encoding" => names.extend([TRANSFER_ENCODING, CONTENT_LENGTH]),
            "keep-alive"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "proxy-connection"
            | "te"
            | "upgrade"
            | "http2-settings" => names.push(name.clone()),
            other if is_unwanted(other) => names.push(name.clone()),
            _ => {}
        }
    }
    if has_connection {
        let listed =
            tokens(headers, &CONNECTION).filter(|it| !it.eq_ignore_ascii_case(b"keep-alive"));
        names.extend(listed.filter_map(|token| HeaderName::from_bytes(token).ok()));
        headers.remove(CONNECTION);
    }
    for name in names {
        headers.remove(name);
    }
}

/// Returns whether backends take this header as a proxy's statement about the client. CGI and its
/// successors do not distinguish `_` from `-`.
fn describes_client(name: &str) -> bool {
    if name.starts_with('x') && name.contains('_') {
        return describes_client(&name.replace('_', "-"));
    }
    matches!(name, "forwarded" | "x-real-ip") || name.starts_with("x-forwarded-")
}

/// Returns whether load balancers write this header. Other spellings, and `Forwarded`, usually reach
/// the proxy as the visitor sent them.
fn is_set_by_proxies(name: &str) -> bool {
    name == "x-real-ip" || (name.starts_with("x-forwarded-") && !name.contains('_'))
}

/// Replaces the values of a header with a single one.
fn join(headers: &mut HeaderMap, name: HeaderName, separator: &[u8]) {
    if let Entry::Occupied(mut entry) = headers.entry(name) {
        let values: Vec<_> = entry.iter().map(HeaderValue::as_bytes).collect();
        if let Ok(joined) = HeaderValue::from_bytes(&values.join(separator)) {
            entry.insert(joined);
        }
    }
}

/// Returns the items of a comma-separated header.
pub(crate) fn tokens<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl DoubleEndedIterator<Item = &'a [u8]> + use<'a> {
    let values = headers.get_all(name).into_iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

pub(crate) fn has_token(headers: &HeaderMap, name: &HeaderName, wanted: &str) -> bool {
    tokens(headers, name).any(|token| token.eq_ignore_ascii_case(wanted.as_bytes()))
}

/// Returns the `Upgrade` header of a request, if it may be forwarded.
///
/// After an upgrade to another version of HTTP, the client could send requests that the proxy does
/// not see, past the passwords of other paths. Such an offer is ignored.
pub(crate) fn requested_upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocols = headers.get(UPGRADE)?;
    let carries_http = tokens(headers, &UPGRADE).any(|token| {
        let token = token.to_ascii_lowercase();
        token.starts_with(b"h2") || token.starts_with(b"http") || token.starts_with(b"tls")
    });
    (has_token(headers, &CONNECTION, "upgrade") && !carries_http).then(|| protocols.clone())
}

pub(crate) fn set_upgrade(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, protocol);
}

/// Returns whether the body has a transfer coding that hyper does not decode.
pub(crate) fn has_unknown_coding(headers: &HeaderMap) -> bool {
    tokens(headers, &TRANSFER_ENCODING).any(|token| !token.eq_ignore_ascii_case(b"chunked"))
}

/// Returns whether a request is gRPC. gRPC-Web is not: it works over HTTP/1.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let rest =
        headers.get(CONTENT_TYPE).and_then(|it| it.as_bytes().strip_prefix(b"application/grpc"));
    rest.is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
}

/// Returns whether a request asks for something that may never end: an upgrade, server-sent events,
/// or a gRPC call without a deadline.
pub(crate) fn asks_for_stream(headers: &HeaderMap) -> bool {
    headers.contains_key(UPGRADE)
        || headers.get(ACCEPT).is_some_and(|it| it == "text/event-stream")
        || (is_grpc(headers) && !headers.contains_key("grpc-timeout"))
}

/// Returns whether a response is a file to save, which ends even if its length is unknown.
pub(crate) fn is_download(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_DISPOSITION).is_some_and(|it| it.as_bytes().starts_with(b"attachment"))
}

/// Returns whether a proxy in front says that it received the request over HTTPS.
pub(crate) fn was_https(headers: &HeaderMap) -> bool {
    tokens(headers, &X_FORWARDED_PROTO).next().is_some_and(|it| it.eq_ignore_ascii_case(b"https"))
}

/// Returns the values of a request's sticky cookies.
pub(crate) fn sticky_cookies(headers: &HeaderMap) -> Vec<String> {
    let values = headers.get_all(COOKIE).into_iter();
    values
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b';'))
        .filter_map(|it| it.trim_ascii().strip_prefix(STICKY_COOKIE.as_bytes())?.strip_prefix(b"="))
        .map(|value| String::from_utf8_lossy(value).into_owned())
        .take(MAX_STICKY_COOKIES)
        .collect()
}

/// Returns the `Set-Cookie` value that keeps a browser on a backend.
pub(crate) fn set_sticky_cookie(value: &str, path: &str, is_https: bool) -> Option<HeaderValue> {
    let path = if path.is_empty() { "/" } else { path };
    let secure = if is_https { "; Secure" } else { "" };
    format!("{STICKY_COOKIE}={value}; Path={path}; HttpOnly; SameSite=Lax{secure}").try_into().ok()
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    const END_TO_END: [&str; 4] = ["accept", "authorization", "x-request_id", "trailer"];
    const OTHERS: [&str; 15] = [
        "host",
        "keep-alive",
        "upgrade",
        "te",
        "transfer-encoding",
        "proxy",
        "proxy-authorization",
        "forwarded",
        "x-real-ip",
        "x_real_ip",
        "x-forwarded-for",
        "x-forwarded_for",
        "x-forwarded-host",
        "x-forwarded-proto",
        "x-forwarded-prefix",
    ];

    fn map(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, it)| (HeaderName::from_static(name), it.parse().unwrap()))
            .collect()
    }

    fn rewritten(pairs: &[(&'static str, &str)], is_trusted: bool) -> HeaderMap {
        let mut headers = map(pairs);
        let (address, authority) = (&"192.0.2.1".parse().unwrap(), &"shop.test".parse().unwrap());
        let options =
            &Options { trusted: vec!["192.0.2.0/24".parse().unwrap()], ..Options::default() };
        rewrite_request(
            &mut headers,
            &Origin { address, authority, is_https: true, is_trusted, options },
        );
        headers
    }

    proptest! {
        #[test]
        fn a_backend_gets_exactly_the_end_to_end_headers_and_those_of_the_proxy(
            sent in vec((select([&END_TO_END[..], &OTHERS].concat()), "[a-z]{1,4}"), 0..12),
            listed in vec(select([&END_TO_END[..], &OTHERS].concat()), 0..3),
        ) {
            let mut sent: Vec<_> = sent.iter().map(|(name, it)| (*name, it.as_str())).collect();
            let mut expected = sent.clone();
            expected.retain(|(name, _)| END_TO_END.contains(name) && !listed.contains(name));
            expected.extend([
                ("host", "shop.test"),
                ("cdn-loop", "smr"),
                ("x-forwarded-for", "192.0.2.1"),
                ("x-forwarded-host", "shop.test"),
                ("x-forwarded-proto", "https"),
                ("x-forwarded-port", "443"),
                ("x-real-ip", "192.0.2.1"),
            ]);
            let connection = listed.join(" ,").to_uppercase();
            sent.push(("connection", &connection));
            prop_assert_eq!(rewritten(&sent, false), map(&expected));
        }
    }

    #[test]
    fn a_trusted_proxy_is_appended_to_the_chain() {
        let sent =
            [("x-forwarded-for", "a"), ("x-forwarded-for", "b"), ("x-forwarded-proto", "http")];
        let headers = rewritten(&sent, true);
        assert_eq!(headers["x-forwarded-for"], "a, b, 192.0.2.1");
        assert_eq!(headers["x-forwarded-proto"], "http");
    }

    #[test]
    fn behind_a_trusted_proxy_the_real_address_is_the_last_untrusted_one() {
        for (chain, real) in [
            ("203.0.113.7", "203.0.113.7"),
            ("10.6.6.6, 203.0.113.7, 192.0.2.9", "203.0.113.7"),
            ("203.0.113.7:51234", "203.0.113.7"),
            ("[2001:db8::7]:51234", "2001:db8::7"),
            ("192.0.2.8, 192.0.2.9", "192.0.2.8"),
            ("10.6.6.6, unknown", "192.0.2.1"),
        ] {
            let claimed = ["x-real-ip", "x_real_ip", "x-forwarded_for", "forwarded"];
            let mut sent = claimed.map(|name| (name, "10.6.6.6")).to_vec();
            sent.push(("x-forwarded-for", chain));
            let headers = rewritten(&sent, true);
            assert_eq!(headers["x-real-ip"], real, "{chain}");
            assert!(claimed[1..].iter().all(|name| !headers.contains_key(*name)));
        }
        assert_eq!(rewritten(&[("x-real-ip", "203.0.113.7")], true)["x-real-ip"], "203.0.113.7");
    }

    #[test]
    fn the_forwarded_port_is_the_one_that_the_visitor_used() {
        for (name, value, port) in [
            ("x-forwarded-proto", "http", "80"),
            ("x-forwarded-host", "shop.test:8443", "8443"),
            ("x-forwarded-host", "[2001:db8::1]", "443"),
            ("x-forwarded-port", "81", "81"),
        ] {
            assert_eq!(rewritten(&[(name, value)], true)["x-forwarded-port"], port);
        }
    }

    #[test]
    fn a_length_beside_a_transfer_coding_is_removed() {
        let mut headers = map(&[("content-length", "3"), ("transfer-encoding", "chunked")]);
        rewrite_response(&mut headers);
        assert!(headers.is_empty());
    }

    #[test]
    fn upgrades_to_other_versions_of_http_are_ignored() {
        let upgrade =
            |it| requested_upgrade(&map(&[("connection", "a, Upgrade"), ("upgrade", it)]));
        assert_eq!(upgrade("websocket").unwrap(), "websocket");
        assert_eq!(["h2c", "websocket, H2C", "TLS/1.0"].map(upgrade), [None, None, None]);
        assert_eq!(requested_upgrade(&map(&[("upgrade", "websocket")])), None);
    }

    #[test]
    fn grpc_web_is_not_grpc() {
        let types = ["application/grpc", "application/grpc+proto", "application/grpc-web"];
        assert_eq!(types.map(|it| is_grpc(&map(&[("content-type", it)]))), [true, true, false]);
    }
}
