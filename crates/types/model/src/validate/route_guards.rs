//! Validation of a route's `allow`, `forwardAuth` and `headers`.

use std::{collections::BTreeSet, net::Ipv4Addr};

use super::{
    Problems, is_template, ports,
    routes::{MAX_URL_LEN, is_dns_name},
};
use crate::{routes::Redirect, spec::Route};

const MAX_HEADERS: usize = 32;
const MAX_NAME_LEN: usize = 128;
/// The limit for all values of a route together. The status of every replica has a copy.
const MAX_VALUES_LEN: usize = 8 << 10;
/// The headers that frame a message or belong to one connection.
const RESERVED: [&str; 11] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-range",
    "host",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

pub(super) fn all(route: &Route, at: &str, problems: &mut Problems) {
    ports::allow(&route.allow, at, problems);

    if let Some(check) = &route.forward_auth {
        let at = format!("{at}.forwardAuth");
        if route.auth.is_some() {
            problems.error(&at, "cannot be combined with `auth`", "remove one of the two");
        }
        url(&check.url, &format!("{at}.url"), problems);
        names(check.headers.iter(), &format!("{at}.headers"), problems);
    }
    let at = format!("{at}.headers");
    names(route.headers.keys(), &at, problems);
    if route.headers.values().map(String::len).sum::<usize>() > MAX_VALUES_LEN {
        return problems.error(at, "the values are longer than 8 KiB together", "");
    }
    for (name, value) in route.headers.iter().take(MAX_HEADERS) {
        if value.trim().contains(|c: char| c.is_control() && c != '\t') {
            problems.error(
                &at,
                format!("`{name}` has a line break or another control character"),
                "write it on one line, or begin it with `>`",
            );
        } else if is_template(value) {
            problems.error(
                &at,
                "templates are not rendered in routes",
                "use a literal value or a pack variable",
            );
        }
    }
}

fn url(text: &str, at: &str, problems: &mut Problems) {
    if text.len() > MAX_URL_LEN {
        return problems.error(at, "is longer than 1024 characters", "");
    }
    let Redirect { scheme, authority, rest } = Redirect::split(text);
    let is_valid = matches!(scheme, Some("http" | "https"))
        && (is_dns_name(authority) || authority.parse::<Ipv4Addr>().is_ok())
        && !rest.starts_with('?')
        && rest.chars().all(|c| c.is_ascii_graphic() && !"#\"<>`".contains(c));
    if !is_valid {
        let hint = "give the auth server a route, and name it without a port, as in `https://auth.example.com/check`";
        problems.error(at, format!("`{text}` is not the URL of a route"), hint);
    }
}

fn names<'a>(names: impl ExactSizeIterator<Item = &'a String>, at: &str, problems: &mut Problems) {
    if names.len() > MAX_HEADERS {
        return problems.error(at, format!("too many headers: {}", names.len()), "allowed: 32");
    }
    let mut seen = BTreeSet::new();
    for name in names {
        let lower = name.to_ascii_lowercase();
        if !(1..=MAX_NAME_LEN).contains(&name.len())
            || !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        {
            problems.error(
                at,
                format!("`{name:.MAX_NAME_LEN$}` is not a header name"),
                "allowed: letters, digits, `-`, `_` and `.`",
            );
        } else if RESERVED.contains(&&*lower) {
            problems.error(at, format!("`{name}` is managed by the proxy"), "remove it");
        } else if !seen.insert(lower) {
            problems.error(at, format!("`{name}` is listed twice"), "remove one of the two");
        }
    }
}
