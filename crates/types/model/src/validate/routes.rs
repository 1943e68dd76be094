//! Validation of the HTTP routes of `containers`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::{Problems, is_template, names};
use crate::{
    routes::{Redirect, is_allowed_target, is_redirect_loop},
    spec::{ContainersSpec, Route, RouteTls},
};

/// Maximum number of routes per object.
pub(crate) const MAX_ROUTES: usize = 100;
/// Maximum length of a host name (RFC 1035).
const MAX_HOST_LEN: usize = 253;
/// Maximum length of `caCertificate`. The status of every replica has a copy.
const MAX_CA_LEN: usize = 8 << 10;
/// Maximum length of `path` and of `redirect`.
pub(super) const MAX_URL_LEN: usize = 1024;

pub(super) fn all(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    let field = format!("{root}.routes");
    if spec.routes.len() > MAX_ROUTES {
        let message = format!("too many routes: {}", spec.routes.len());
        return problems.error(field, message, "allowed: 100 per object");
    }
    if let Some(port) = spec.occupied_http_port().filter(|_| !spec.routes.is_empty()) {
        let message = format!("routes need port {port} of every node, which this object publishes");
        problems.error(&field, message, "remove `host` from that port; a route does not need it");
    }
    let routes: Vec<&Route> = spec.routes.iter().collect();
    for (index, route) in spec.routes.iter().enumerate() {
        let at = format!("{field}[{index}]");
        if has_templates(route, &at, problems) {
            continue;
        }
        host(route, &at, problems);
        path(route, &at, problems);
        destination(route, spec, &at, problems);
        security(route, &at, problems);
        verification(route, &at, problems);
        super::route_guards::all(route, &at, problems);
        duplicates(route, &spec.routes[..index], &at, problems);
        if is_redirect_loop(route, &routes) {
            let message = format!("`{}` redirects back to this route", route.redirect);
            let hint = "redirect to a host or path that has no redirect itself";
            problems.error(format!("{at}.redirect"), message, hint);
        }
    }
}

fn has_templates(route: &Route, at: &str, problems: &mut Problems) -> bool {
    // The short form is split at the first `/`, which may be inside of a template.
    let key = route.key();
    let fields = [
        (if is_template(&route.path) { "path" } else { "host" }, &key),
        ("port", &route.port),
        ("redirect", &route.redirect),
        ("target", &route.target),
    ];
    let found = fields.into_iter().find(|(_, text)| is_template(text));
    if let Some((field, _)) = found {
        let hint = "use a literal value or a pack variable";
        problems.error(format!("{at}.{field}"), "templates are not rendered in routes", hint);
    }
    found.is_some()
}

/// Returns whether the text is a DNS name. Resolvers read a name that ends in a number, such as
/// `127.1` or `0x7f000001`, as an address, so it does not count.
pub(super) fn is_dns_name(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let last = text.rsplit('.').next().unwrap_or_default().to_ascii_lowercase();
    let is_number = match last.strip_prefix("0x") {
        Some(digits) => digits.chars().all(|c| c.is_ascii_hexdigit()),
        None => last.chars().all(|c| c.is_ascii_digit()),
    };
    text.len() <= MAX_HOST_LEN && text.split('.').all(is_label) && !is_number
}

fn is_port(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_digit()) && text.parse::<u16>().is_ok_and(|port| port != 0)
}

/// Parses an IPv4 address, or an IPv6 address in brackets.
fn address(host: &str) -> Option<IpAddr> {
    match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(inner) => inner.parse::<Ipv6Addr>().ok().map(IpAddr::V6),
        None => host.parse::<Ipv4Addr>().ok().map(IpAddr::V4),
    }
}

fn host(route: &Route, at: &str, problems: &mut Problems) {
    let (at, host) = (format!("{at}.host"), route.host.as_str());
    let domain = host.strip_prefix("*.");
    let name = domain.unwrap_or(host);
    if is_dns_name(name) || host.parse::<Ipv4Addr>().is_ok() {
        let is_ordered = route.certificate.is_none() && route.effective_tls() == RouteTls::Acme;
        if domain.is_some() && is_ordered {
            let message = format!("a certificate for `{host}` requires the DNS-01 challenge");
            let hint = "unless the managers have `acme.dns_hook`, set that, `certificate` or `tls: internal`";
            problems.warning(at, message, hint);
        }
        return;
    }
    let hint = if host.contains("://") {
        "omit the scheme; routes use HTTPS unless they have `tls: off`"
    } else if host.contains('/') {
        "put the path into `path`"
    } else if host.split_once(':').is_some_and(|(_, port)| is_port(port)) {
        "routes are served on ports 80 and 443; put the container's port into `port`"
    } else if name.contains('*') {
        "`*` can only be the whole first label, as in `*.example.com`"
    } else if !host.is_ascii() {
        "write an international name in its `xn--` form"
    } else {
        "allowed: letters, digits, `-` and `.`, as in `shop.example.com`"
    };
    problems.error(at, format!("`{host}` is not a host name"), hint);
}

fn path(route: &Route, at: &str, problems: &mut Problems) {
    let path = route.path.as_str();
    if path.is_empty() {
        let options = [("stripPath", route.strip_path), ("addSlash", route.add_slash)];
        for (field, _) in options.into_iter().filter(|(_, is_set)| *is_set) {
            problems.warning(format!("{at}.{field}"), "has no effect without `path`", "");
        }
        return;
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "/-._~!$&'()+,;=:@%".contains(c);
    let hint = if path.len() > MAX_URL_LEN {
        return problems.error(format!("{at}.path"), "is longer than 1024 characters", "");
    } else if !path.starts_with('/') {
        "begin it with `/`"
    } else if path.contains('*') {
        "omit `*`; `/api` also matches everything below it"
    } else if !path.chars().all(is_allowed) {
        "omit the query, and percent-encode spaces and other special characters"
    } else if path.split('/').skip(1).any(|segment| matches!(segment, "" | "." | "..")) {
        "remove `//`, `.` and `..`"
    } else {
        return;
    };
    problems.error(format!("{at}.path"), format!("`{path}` is not a path prefix"), hint);
}

/// Validates where requests go: to the replicas, to `redirect` or to `target`.
fn destination(route: &Route, spec: &ContainersSpec, at: &str, problems: &mut Problems) {
    if route.timeout.is_some_and(|it| it.0.is_zero()) {
        problems.error(format!("{at}.timeout"), "must be greater than 0", "");
    }
    if route.max_body.is_some_and(|it| it.0 == 0) {
        problems.error(format!("{at}.maxBody"), "must be greater than 0", "omit it for no limit");
    }
    if route.uses_replicas() {
        return replica_port(route, spec, at, problems);
    }
    let is_redirect = !route.redirect.is_empty();
    let kind = if is_redirect { "redirect" } else { "target" };
    let excluded =
        [("target", is_redirect && !route.target.is_empty()), ("port", !route.port.is_empty())];
    for (field, _) in excluded.into_iter().filter(|(_, is_set)| *is_set) {
        let message = format!("cannot be combined with `{kind}`");
        problems.error(format!("{at}.{field}"), message, "remove one of the two");
    }
    let unused = [
        ("sticky", route.sticky),
        ("timeout", is_redirect && route.timeout.is_some()),
        ("maxBody", is_redirect && route.max_body.is_some()),
        ("protocol", is_redirect && route.protocol.is_some()),
    ];
    for (field, _) in unused.into_iter().filter(|(_, is_set)| *is_set) {
        problems.warning(format!("{at}.{field}"), format!("has no effect with `{kind}`"), "");
    }
    if is_redirect {
        redirect(&route.redirect, format!("{at}.redirect"), problems);
    } else {
        target(&route.target, format!("{at}.target"), problems);
    }
}

fn replica_port(route: &Route, spec: &ContainersSpec, at: &str, problems: &mut Problems) {
    if !spec.has_addresses() {
        let message = format!("cannot reach replicas with `network_mode: {}`", spec.network_mode);
        problems.error(at, message, "remove `network_mode`, or set `target: HOST:PORT`");
    } else if !route.port.is_empty() && !is_port(&route.port) {
        let message = format!("`{}` is not a port", route.port);
        problems.error(format!("{at}.port"), message, "allowed: 1 to 65535");
    } else if route.container_port(&spec.ports).is_none() {
        let mut ports: Vec<&str> = spec.ports.iter().filter_map(|it| it.tcp_numbers()).collect();
        ports.dedup();
        let first = ports.first().and_then(|it| it.split('-').next()).unwrap_or("80");
        let message = format!("the container has several TCP ports: {}", ports.join(", "));
        let hint = format!("choose one, as in `{{host: {}, port: \"{first}\"}}`", route.host);
        problems.error(format!("{at}.port"), message, &hint);
    }
}

fn redirect(text: &str, at: String, problems: &mut Problems) {
    if text.len() > MAX_URL_LEN {
        return problems.error(at, "is longer than 1024 characters", "");
    }
    let Redirect { scheme, authority, rest } = Redirect::split(text);
    let is_valid = match scheme {
        None => rest.is_empty() && is_dns_name(authority),
        Some("http" | "https") => {
            let with_port = authority.rsplit_once(':').filter(|(_, port)| is_port(port));
            let host = with_port.map_or(authority, |(host, _)| host);
            (is_dns_name(host) || address(host).is_some())
                && rest.chars().all(|c| c.is_ascii_graphic())
        }
        Some(_) => false,
    };
    if !is_valid {
        let hint = "allowed: `example.com`, `https://example.com/path`";
        problems.error(at, format!("`{text}` is not a host name or URL"), hint);
    }
}

fn target(text: &str, at: String, problems: &mut Problems) {
    let host = text.rsplit_once(':').filter(|(_, port)| is_port(port)).map(|(host, _)| host);
    let is_allowed = match host.map(|host| (host, address(host))) {
        Some((_, Some(address))) => is_allowed_target(address),
        // Internal names often contain `_`.
        Some((name, None)) if is_dns_name(&name.replace('_', "x")) => {
            !name.rsplit('.').next().is_some_and(|it| it.eq_ignore_ascii_case("localhost"))
        }
        _ => {
            let hint = "allowed: `nas.lan:5000`, `192.168.1.20:80`, `[fd00::20]:80`";
            return problems.error(at, format!("`{text}` is not a host and port"), hint);
        }
    };
    if !is_allowed {
        let message =
            format!("`{text}` is a loopback, link-local, multicast or unspecified address");
        problems.error(at, message, "every node connects to it, so use the machine's own address");
    }
}

fn security(route: &Route, at: &str, problems: &mut Problems) {
    for (field, reference) in [("certificate", &route.certificate), ("auth", &route.auth)] {
        let Some(reference) = reference else { continue };
        names::name(&reference.group, &format!("{at}.{field}.group"), false, problems);
        names::name(&reference.name, &format!("{at}.{field}.name"), false, problems);
    }
    if route.certificate.is_some() && route.tls.is_some() {
        let message = "cannot be combined with `certificate`";
        problems.error(format!("{at}.tls"), message, "remove one of the two");
    }
    if route.auth.is_some() && route.tls == Some(RouteTls::Off) {
        let message = "the password is sent unencrypted with `tls: off`";
        problems.warning(format!("{at}.auth"), message, "");
    }
}

/// Validates how the certificate of a `target` is checked.
fn verification(route: &Route, at: &str, problems: &mut Problems) {
    let (ca, ca_path) = (&route.ca_certificate, format!("{at}.caCertificate"));

    if !route.has_https_target() {
        let asked = [("verify", route.verify == Some(true)), ("caCertificate", !ca.is_empty())];
        for (field, _) in asked.into_iter().filter(|(_, is_set)| *is_set) {
            let message = "needs a `target` with `protocol: https`";
            let hint = "the certificates of containers are not verified";
            problems.error(format!("{at}.{field}"), message, hint);
        }
    } else if ca.len() > MAX_CA_LEN {
        problems.error(ca_path, "is longer than 8 KiB", "give only the CA of this target");
    } else if !ca.is_empty() && route.verify == Some(false) {
        problems.error(ca_path, "cannot be combined with `verify: false`", "remove one of the two");
    } else if !ca.is_empty() && !is_pem_of_certificates(ca) {
        let hint =
            "write `|` after the field name, and then the lines of the PEM file, without a key";
        problems.error(ca_path, "is not a list of certificates in PEM", hint);
    }
}

fn is_pem_of_certificates(text: &str) -> bool {
    let mut headers = text.lines().map(str::trim).filter(|it| it.contains("-----BEGIN")).peekable();
    headers.peek().is_some() && headers.all(|it| it == "-----BEGIN CERTIFICATE-----")
}

fn duplicates(route: &Route, earlier: &[Route], at: &str, problems: &mut Problems) {
    let same_host = || earlier.iter().enumerate().filter(|(_, other)| other.host == route.host);
    if let Some((index, _)) = same_host().find(|(_, other)| other.path == route.path) {
        let message = format!("`{}` is already routed by `routes[{index}]`", route.key());
        problems.error(at, message, "remove one of the two, or give one a `path`");
    } else if let Some((index, _)) = same_host().find(|(_, it)| !it.has_same_certificate(route)) {
        let message = format!("`routes[{index}]` has another certificate for `{}`", route.host);
        problems.error(at, message, "use the same `tls` and `certificate` in all routes of a host");
    }
}
