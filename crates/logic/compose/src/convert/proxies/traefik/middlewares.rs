//! Translates the middlewares of a Traefik router into the fields of a route.

use smr_model::{
    Bytes,
    spec::{ForwardAuth, Route},
};

use super::{
    super::{Label, MAX_ENTRIES, ProxySettings, login, words},
    Options, TraefikProject, local_name,
};

/// The options of `headers` whose value is that of a response header.
const VALUE_HEADERS: [(&str, &str); 7] = [
    ("contentsecuritypolicy", "Content-Security-Policy"),
    ("contentsecuritypolicyreportonly", "Content-Security-Policy-Report-Only"),
    ("custombrowserxssvalue", "X-XSS-Protection"),
    ("customframeoptionsvalue", "X-Frame-Options"),
    ("featurepolicy", "Feature-Policy"),
    ("permissionspolicy", "Permissions-Policy"),
    ("referrerpolicy", "Referrer-Policy"),
];

/// The options of `headers` that turn on a response header with a fixed value.
const FLAG_HEADERS: [(&str, &str, &str); 3] = [
    ("browserxssfilter", "X-XSS-Protection", "1; mode=block"),
    ("contenttypenosniff", "X-Content-Type-Options", "nosniff"),
    ("framedeny", "X-Frame-Options", "DENY"),
];

/// What the middlewares of one router amount to.
#[derive(Default)]
pub(super) struct Chain {
    /// Without host, path and backend.
    pub(super) route: Route,
    /// The prefixes that are removed from requests.
    pub(super) stripped: Vec<String>,
    /// Whether it redirects to HTTPS, as routes do anyway.
    pub(super) is_redirect: bool,
    /// The number of middlewares so far. Chains can contain each other.
    length: usize,
}

impl Chain {
    /// Adds a comma-separated list of middlewares.
    pub(super) fn add_all(
        &mut self,
        list: &str,
        project: &TraefikProject<'_>,
        found: &mut ProxySettings,
    ) {
        for reference in words(list) {
            self.length += 1;
            if self.length > MAX_ENTRIES {
                return found.refuse(reference, "a router has at most 100 middlewares");
            }

            let name = local_name(reference);
            match project.middleware(&name) {
                Ok(options) => self.add(&name, options, project, found),
                Err(reason) => found.refuse(reference, reason),
            }
        }
    }

    fn add(
        &mut self,
        name: &str,
        options: &Options<'_>,
        project: &TraefikProject<'_>,
        found: &mut ProxySettings,
    ) {
        let mut headers = Vec::new();
        for (key, label) in options {
            match key.split_once('.').unwrap_or((key, "")) {
                ("chain", "middlewares") => self.add_all(label.text(), project, found),
                ("ipallowlist" | "ipwhitelist", "sourcerange") => self.allow(label, found),
                ("basicauth", "users") => self.require_password(name, label, found),
                ("forwardauth", "address") => self.ask_auth_server(label, options, project, found),
                ("forwardauth", "authresponseheaders")
                    if options.contains_key("forwardauth.address") => {}
                (
                    "forwardauth",
                    "trustforwardheader" | "maxresponsebodysize" | "tls.insecureskipverify",
                )
                | ("basicauth", "removeheader")
                | (
                    "headers",
                    "sslredirect" | "forcestsheader" | "stsincludesubdomains" | "stspreload",
                ) => {}
                // Routes send this header themselves.
                ("headers", "customrequestheaders.x-forwarded-proto")
                    if label.text() == "https" => {}
                ("headers", option) => match response_header(option, label, options) {
                    Some(header) => headers.extend(header),
                    None => found.refuse(label.name, ""),
                },
                ("compress", "") => self.route.compress |= label.is_true(),
                ("compress", _) => {
                    self.route.compress = true;
                    found.drop_setting(label.name);
                }
                ("buffering", "maxrequestbodybytes") => match label.text().parse() {
                    Ok(limit) => self.route.max_body = (limit > 0).then_some(Bytes(limit)),
                    Err(_) => found.refuse(label.name, "it is no number"),
                },
                ("stripprefix", "prefixes") => {
                    self.stripped.extend(words(label.text()).take(MAX_ENTRIES).map(str::to_owned));
                }
                ("redirectscheme", _) => self.is_redirect = true,
                ("buffering" | "retry" | "contenttype", _)
                | ("basicauth", "realm")
                | ("stripprefix", "forceslash")
                | ("ipallowlist", "rejectstatuscode") => found.drop_setting(label.name),
                _ => found.refuse(label.name, ""),
            }
        }

        // A response passes the first middleware last, and within one, a custom value replaces a fixed one.
        headers.sort_by_key(|header| header.is_fixed);
        for ResponseHeader { name, value, .. } in headers {
            if !self.route.headers.keys().any(|known| known.eq_ignore_ascii_case(&name)) {
                self.route.headers.insert(name, value);
            }
        }
    }

    fn allow(&mut self, label: &Label<'_>, found: &mut ProxySettings) {
        // Validation refuses far fewer.
        let networks: Vec<_> = words(label.text()).take(MAX_ENTRIES).map(str::to_owned).collect();
        if networks.is_empty() {
            found.refuse(label.name, "it is empty");
        } else if self.route.allow.is_empty() {
            self.route.allow = networks;
        } else if self.route.allow != networks {
            found.refuse(label.name, "a route has one list of networks");
        }
    }

    fn require_password(&mut self, name: &str, label: &Label<'_>, found: &mut ProxySettings) {
        if self.route.forward_auth.is_some()
            || self.route.auth.as_ref().is_some_and(|it| it.name != name)
        {
            return found.refuse(label.name, "a route has one login");
        }
        self.route.auth = login(name);
        let users = || label.text().split(',').map(str::trim).collect::<Vec<_>>().join("\n");
        found.logins.entry(name.to_owned()).or_insert_with(users);
    }

    fn ask_auth_server(
        &mut self,
        address: &Label<'_>,
        options: &Options<'_>,
        project: &TraefikProject<'_>,
        found: &mut ProxySettings,
    ) {
        let Some(url) = url_of_route(address.text(), project) else {
            return found.refuse(
                address.name,
                "the auth server needs a route, and the address must be its URL",
            );
        };
        let listed = options.get("forwardauth.authresponseheaders").map_or("", Label::text);
        let headers = words(listed).take(MAX_ENTRIES).map(str::to_owned).collect();
        let check = Some(ForwardAuth { url, headers });

        if self.route.auth.is_some()
            || (self.route.forward_auth.is_some() && self.route.forward_auth != check)
        {
            found.refuse(address.name, "a route has one login");
        } else if !self.stripped.is_empty() {
            found.refuse(
                address.name,
                "the auth server of a route sees the path before `stripprefix`",
            );
        }
        self.route.forward_auth = check;
    }
}

/// Returns the URL of an auth server as a route serves it. Traefik usually calls its container.
fn url_of_route(address: &str, project: &TraefikProject<'_>) -> Option<String> {
    let (_, rest) = address.split_once("://")?;
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (host, port) = authority.split_once(':').unwrap_or((authority, "80"));

    match project.public_host(host, port) {
        Some(public) => Some(format!("https://{public}{path}")),
        None => (host == authority && host.contains('.')).then(|| address.to_owned()),
    }
}

struct ResponseHeader {
    name: String,
    value: String,
    is_fixed: bool,
}

/// Returns the header that an option of `headers` sets, if any, or `None` if the option is unknown.
fn response_header(
    option: &str,
    label: &Label<'_>,
    options: &Options<'_>,
) -> Option<Option<ResponseHeader>> {
    let header = |name: &str, value: &str, is_fixed| ResponseHeader {
        name: name.to_owned(),
        value: value.to_owned(),
        is_fixed,
    };

    if let Some(name) = option.strip_prefix("customresponseheaders.") {
        return Some(Some(header(label.name_end(name.len()), label.text(), false)));
    }
    if let Some((_, name)) = VALUE_HEADERS.iter().find(|it| it.0 == option) {
        return Some((!label.text().is_empty()).then(|| header(name, label.text(), false)));
    }
    if let Some((_, name, value)) = FLAG_HEADERS.iter().find(|it| it.0 == option) {
        return Some(label.is_true().then(|| header(name, value, true)));
    }

    let seconds: u64 = label.text().parse().ok().filter(|_| option == "stsseconds")?;
    let mut policy = format!("max-age={seconds}");
    for (flag, directive) in
        [("stsincludesubdomains", "; includeSubDomains"), ("stspreload", "; preload")]
    {
        if options.get(&format!("headers.{flag}")).is_some_and(Label::is_true) {
            policy += directive;
        }
    }
    Some((seconds > 0).then(|| header("Strict-Transport-Security", &policy, true)))
}
