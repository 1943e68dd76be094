//! Adopts, suggests or refuses the routes that a service has for another proxy.

use serde::Deserialize;
use serde_json::{Value, json};
use smr_model::{
    SourceName, parse_value,
    spec::{ObjectNameRef, Port as ListedPort, Route},
};

use super::{
    Converter, Object, fit_object_name,
    proxies::{Proxy, ProxySettings},
    routes::shortest_form,
    sanitized_name,
};
use crate::{document::Map, location::Located, port::parse_range, service::Service};

/// The most settings that one message names.
const MAX_NAMED: usize = 10;

/// The field `x-smr`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    labels: String,
    /// The settings that the user knows to be left out.
    #[serde(default)]
    ignore: Vec<String>,
}

impl Converter<'_> {
    /// Returns the routes that `x-smr: {labels: PROXY}` asks for.
    pub(super) fn requested_proxy_routes(
        &mut self,
        name: &str,
        service: &Service,
    ) -> Vec<Located<Route>> {
        let Some(option) = &service.x_smr else { return Vec::new() };
        let request = Request::deserialize(&option.0).ok();
        let named = |request: Request| {
            Some((*Proxy::ALL.iter().find(|it| it.name() == request.labels)?, request.ignore))
        };
        let Some((proxy, ignored)) = request.and_then(named) else {
            let hint =
                "allowed: `labels`, with `traefik`, `caddy` or `nginx-proxy`, and a list `ignore`";
            self.error(name, "x-smr", &option.location, "unknown setting", hint);
            return Vec::new();
        };

        // Like the proxy, ignore a service without its settings: the option may come from a shared anchor.
        let Some(mut found) = self.read_proxy(proxy, service) else { return Vec::new() };
        let is_kept = |setting: &String| !ignored.iter().any(|it| it.eq_ignore_ascii_case(setting));
        found.refused.retain(|setting, _| is_kept(setting));
        found.dropped.retain(is_kept);

        if found.refused.is_empty() {
            return self.adopt(name, proxy, found);
        }
        let message =
            format!("cannot translate what may restrict access: {}", describe_refused(&found));
        let ignore: Vec<_> = ignored.iter().chain(found.refused.keys().take(MAX_NAMED)).collect();
        let hint = format!(
            "write `x-routes` with `allow`, `auth` or `forwardAuth` instead of `x-smr`; or, to serve the site without \
             these restrictions, `x-smr: {}`",
            flow(&json!({"labels": proxy.name(), "ignore": ignore}))
        );
        self.error(name, proxy.source().0, &found.location, &message, &hint);
        Vec::new()
    }

    /// Reports the routes that another proxy would read from the service, and returns the routes to
    /// add to the definition. Returns none for an apply: the other proxy may still be running, and
    /// applying an existing file must not start ordering certificates.
    pub(super) fn suggest_proxy_routes(
        &mut self,
        name: &str,
        service: &Service,
    ) -> Vec<Located<Route>> {
        let mut all = Proxy::ALL
            .into_iter()
            .filter_map(|proxy| Some((proxy, self.read_proxy(proxy, service)?)));
        let Some((proxy, found)) = all.next() else { return Vec::new() };
        let (field, source) = proxy.source();

        if found.routes.is_empty() || !are_valid(&found.routes, service) {
            let message =
                format!("{source} are not read by the cluster, and have no equivalent route");
            self.note(
                name,
                field,
                &found.location,
                &message,
                "keep that proxy, or write `x-routes`",
            );
            return Vec::new();
        }
        if self.convert_options.is_standalone
            && self.http_publisher.is_none()
            && found.refused.is_empty()
        {
            return self.adopt(name, proxy, found);
        }

        let hint = suggestion(proxy, &found, self.http_publisher);
        self.note(
            name,
            field,
            &found.location,
            &format!("{source} are not read by the cluster"),
            &hint,
        );
        Vec::new()
    }

    fn read_proxy(&self, proxy: Proxy, service: &Service) -> Option<ProxySettings> {
        let mut found = proxy.read(service, &self.traefik)?;
        let listed = listed_ports(service);
        for route in &mut found.routes {
            choose_port(route, &listed);
        }
        Some(found)
    }

    /// Returns the translated routes, and adds the `httpauth` objects that they need.
    fn adopt(&mut self, name: &str, proxy: Proxy, mut found: ProxySettings) -> Vec<Located<Route>> {
        let ((field, source), location) = (proxy.source(), found.location.clone());
        if !found.dropped.is_empty() {
            let message = format!("routes have no equivalent of {}", describe_dropped(&found));
            self.warning(
                name,
                field,
                &location,
                &message,
                "remove them, or list them in `ignore` of `x-smr`",
            );
        }
        if !found.routes.is_empty() {
            let message = format!("{source} were converted to `routes`");
            self.note(name, field, &location, &message, &describe_audience(&found.routes));
        }

        for auth in found.routes.iter_mut().filter_map(|route| route.auth.as_mut()) {
            let object = fit_object_name(sanitized_name(&format!("{name}-{}", auth.name)));
            if let Some(users) = found.logins.remove(&auth.name)
                && self.report.charge(&location, users.len())
            {
                let mut spec = Map::default();
                spec.put("htpasswd", users.as_str(), &location);
                let object = Object {
                    kind: "httpauth",
                    name: object.clone(),
                    location: location.clone(),
                    spec,
                };
                self.contents.objects.push(object);
            }
            *auth = ObjectNameRef { group: self.group.clone(), name: object };
        }

        // A middleware of another service can be large, and every route has a copy of it.
        found.routes.retain(|route| self.report.charge(&location, json!(route).to_string().len()));
        found
            .routes
            .into_iter()
            .map(|value| Located { location: location.clone(), value })
            .collect()
    }
}

/// Returns the hint that tells how to replace the settings of a proxy with routes.
fn suggestion(proxy: Proxy, found: &ProxySettings, http_publisher: Option<&str>) -> String {
    let line = if found.logins.is_empty() {
        format!("`x-routes: {}`", flow(&found.routes.iter().map(shortest_form).collect()))
    } else {
        // Passwords need an object, and must not be printed.
        format!("`x-smr: {{labels: {}}}`", proxy.name())
    };
    let when =
        http_publisher.map(|it| format!(" once `{it}` no longer publishes ports 80 and 443"));

    let mut hint = format!(
        "{line} serves the site{}; {}",
        when.unwrap_or_default(),
        describe_audience(&found.routes)
    );
    if !found.refused.is_empty() {
        hint += &format!(
            "; it does not replace {}, which may restrict access",
            describe_refused(found)
        );
    }
    if !found.dropped.is_empty() {
        hint += &format!("; it leaves out {}", describe_dropped(found));
    }
    hint
}

fn describe_audience(routes: &[Route]) -> String {
    let open = routes.iter().filter(|route| !route.is_guarded()).take(MAX_NAMED);
    let open: Vec<_> = open.map(|route| format!("`{}`", route.key())).collect();
    let unread = "the proxy's own configuration, which may restrict access, was not read";

    match open.len() {
        0 => unread.to_owned(),
        1 => format!("{} is public, and {unread}", open[0]),
        _ => format!("{} are public, and {unread}", open.join(", ")),
    }
}

fn describe_refused(found: &ProxySettings) -> String {
    list(found.refused.iter().map(|(setting, reason)| match reason.as_str() {
        "" => format!("`{setting}`"),
        reason => format!("`{setting}` ({reason})"),
    }))
}

fn describe_dropped(found: &ProxySettings) -> String {
    list(found.dropped.iter().map(|setting| format!("`{setting}`")))
}

fn list(items: impl ExactSizeIterator<Item = String>) -> String {
    let more = items.len().checked_sub(MAX_NAMED + 1).map(|rest| format!("and {} more", rest + 1));
    items.take(MAX_NAMED).chain(more).collect::<Vec<_>>().join(", ")
}

/// Returns the container ports of `ports` and `expose`.
fn listed_ports(service: &Service) -> Vec<ListedPort> {
    let published = service.ports.iter().flat_map(|it| &it.0);
    let published = published.map(|it| format!("{}/{}", it.container(), it.transport()));
    let exposed = service.expose.iter().flat_map(|it| &it.0).map(|it| it.value.clone());
    published
        .chain(exposed)
        .map(|container| ListedPort { container, ..ListedPort::default() })
        .collect()
}

/// Omits a route's port if it is the default. If the route has no port and several are listed,
/// chooses the lowest, as the other proxies do.
fn choose_port(route: &mut Route, listed: &[ListedPort]) {
    match (Route { protocol: route.protocol, ..Route::default() }).container_port(listed) {
        Some(default) if route.port == default.to_string() => route.port.clear(),
        None if route.port.is_empty() => {
            let ranges = listed.iter().map(|it| parse_range(it.container.trim_end_matches("/tcp")));
            let lowest = ranges.flatten().map(|(first, _)| first).min();
            route.port = lowest.map(|port| port.to_string()).unwrap_or_default();
        }
        _ => {}
    }
}

/// Returns whether these routes would pass validation in the service's definition.
fn are_valid(routes: &[Route], service: &Service) -> bool {
    let mode = service.network_mode.as_ref().map(|it| it.replace("service:", "container:"));
    // The name of a login becomes that of an object later.
    let routes: Vec<_> = routes.iter().map(|it| Route { auth: None, ..it.clone() }).collect();
    let spec = json!({"image": "image", "network_mode": mode, "routes": routes});
    let document = json!({"kind": "containers", "meta": {"group": "g", "name": "n"}, "spec": spec});
    !parse_value(&document, &SourceName::new("")).has_errors()
}

/// Formats a value on one line, to be pasted into a Compose file.
fn flow(value: &Value) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "./-_".contains(c);
    match value {
        Value::String(text) if !text.is_empty() && text.chars().all(is_plain) => text.clone(),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| format!("{name}: {}", flow(value)));
            format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
        }
        Value::Array(items) => {
            format!("[{}]", items.iter().map(flow).collect::<Vec<_>>().join(", "))
        }
        other => other.to_string(),
    }
}
