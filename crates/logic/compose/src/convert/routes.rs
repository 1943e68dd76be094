//! The routes of a service: `x-routes`, the label `io.smr.routes`, and uncloud's `x-ports`.

use serde_json::{Value, json};
use smr_model::{
    ROUTES_LABEL, routes_in_label,
    spec::{Route, RouteTls},
};

use super::Converter;
use crate::{
    collection::Item as _,
    document::{Map, Yaml},
    location::{Located, SourceLocation},
    port::Port,
    service::Service,
};

/// Maximum number of entries of `x-ports` that are read.
const MAX_UNCLOUD_PORTS: usize = 256;

/// The contents of `x-ports`.
#[derive(Default)]
pub(super) struct UncloudPorts {
    pub(super) ports: Vec<Located<Port>>,
    pub(super) routes: Vec<Located<Route>>,
}

impl UncloudPorts {
    /// Adds `HOST:PORT[/https]`, `HOST:PORT/http`, or a Compose port with an optional `@host`.
    fn add(&mut self, entry: &Located<&str>) -> Result<(), String> {
        let (text, mode) = entry.split_once('@').unwrap_or((entry.value, "ingress"));
        let (target, protocol) = text.split_once('/').unwrap_or((text, ""));
        let is_http =
            matches!(protocol, "http" | "https") || (protocol.is_empty() && mode != "host");
        if !is_http {
            let ports = Port::parse(text, &entry.location)?;
            if ports.len() > MAX_UNCLOUD_PORTS {
                return Err("it has more than 256 ports".to_owned());
            }
            self.ports.extend(ports.map(|port| entry.with(port.with_mode(&entry.with(mode)))));
            return Ok(());
        }
        let named = target.split_once(':').filter(|(host, _)| host.contains(char::is_alphabetic));
        let (host, port) = named.ok_or("it has no host name")?;
        port.parse::<u16>().map_err(|_| format!("`{port}` is not a container port"))?;
        let tls = (protocol == "http").then_some(RouteTls::Off);
        let route = Route { host: host.to_owned(), port: port.to_owned(), tls, ..Route::default() };
        // A route with TLS also answers plain HTTP, with a redirect.
        match self.routes.iter_mut().find(|it| it.host == route.host && it.tls != route.tls) {
            Some(other) if tls.is_none() => other.value = route,
            Some(_) => {}
            None => self.routes.push(entry.with(route)),
        }
        Ok(())
    }
}

impl Converter<'_> {
    /// Reads `x-ports`. Other tools may use this field differently, so problems are only warnings.
    pub(super) fn uncloud_ports(&mut self, name: &str, service: &Service) -> UncloudPorts {
        let mut found = UncloudPorts::default();
        let Some(field) = &service.x_ports else { return found };
        let entries = field.0.as_array().map_or(std::slice::from_ref(&field.0), Vec::as_slice);
        for (index, entry) in entries.iter().enumerate() {
            if index.max(found.ports.len()) >= MAX_UNCLOUD_PORTS {
                let message = "has more than 256 ports";
                self.error(name, "x-ports", &field.location, message, "use `ports`");
                break;
            }
            let text = entry.as_str().map_or_else(|| entry.to_string(), str::to_owned);
            let added = match entry {
                Value::String(_) => found.add(&field.with(text.as_str())),
                _ => Err("it is not a string".to_owned()),
            };
            if let Err(why) = added {
                let message = format!("`{text}` is ignored: {why}");
                let hint =
                    "write `app.example.com:8000/https`, `5432:5432/tcp` or `53:53/udp@host`";
                self.warning(name, "x-ports", &field.location, &message, hint);
            }
        }
        found
    }

    /// Converts `x-routes`. `more` are the routes from `x-ports`.
    pub(super) fn routes(
        &mut self,
        name: &str,
        service: &Service,
        more: &[Located<Route>],
        spec: &mut Map,
    ) {
        let item = |value: &Value, at: &SourceLocation| (yaml(value), Some(at.clone()));
        let written = service.x_routes.iter().flat_map(|it| &it.0);
        let mut items: Vec<_> =
            written.map(|it| item(&self.with_login_object(name, it), &it.location)).collect();
        items.extend(more.iter().map(|it| item(&shortest_form(it), &it.location)));
        let labelled = self.routes_of_label(name, service);
        items.extend(labelled.iter().map(|it| item(&shortest_form(it), &it.location)));
        if service.asks_for_proxy_routes() {
            let requested = self.requested_proxy_routes(name, service);
            items.extend(requested.iter().map(|it| item(&shortest_form(it), &it.location)));
        } else if service.x_routes.is_none() && more.is_empty() && labelled.is_empty() {
            let adopted = self.suggest_proxy_routes(name, service);
            items.extend(adopted.iter().map(|it| item(&shortest_form(it), &it.location)));
        }
        let first = items.first().and_then(|(_, location)| location.clone());
        if let Some(first) = first {
            let location = service.x_routes.as_ref().map_or(&first, |it| &it.location);
            spec.put("routes", items, location);
        }
    }

    /// Returns the routes in the service's label, except those that `x-routes` has too. As in a
    /// stack, `deploy.labels` takes precedence over `labels`.
    fn routes_of_label(&mut self, name: &str, service: &Service) -> Vec<Located<Route>> {
        let deployed = service.deploy.as_ref().and_then(|it| it.labels.as_ref());
        let labels =
            || deployed.into_iter().chain(&service.labels).flat_map(|it| it.0.with_values());
        let Some((_, label)) = labels().find(|(name, _)| *name == ROUTES_LABEL) else {
            return Vec::new();
        };
        let (routes, warnings) = routes_in_label(label.value).unwrap_or_else(|message| {
            self.error(name, "labels", &label.location, &message, "");
            Default::default()
        });
        for message in &warnings {
            self.warning(name, "labels", &label.location, message, "");
        }
        let is_written = |route: &Route| {
            service.x_routes.iter().flat_map(|it| &it.0).any(|it| it.key() == route.key())
        };
        for route in routes.iter().filter(|it| it.is_guarded()) {
            if service
                .x_routes
                .iter()
                .flat_map(|it| &it.0)
                .any(|it| it.key() == route.key() && !it.protects())
            {
                let message = format!("`x-routes` has `{}` too, without its guards", route.key());
                self.error(name, "labels", &label.location, &message, "remove one of the two");
            }
        }
        let located = |value| Located { location: label.location.clone(), value };
        routes.into_iter().filter(|it| !is_written(it)).map(located).collect()
    }
}

/// Returns whether a service publishes a port that routes need.
pub(super) fn publishes_http(service: &Service) -> bool {
    let mut ports = service.ports.iter().flat_map(|it| &it.0);
    ports.any(|port| port.transport() == "tcp" && matches!(port.host(), "80" | "443"))
}

/// Returns `HOST/PATH` for a route without options, otherwise its mapping.
pub(super) fn shortest_form(route: &Route) -> Value {
    let plain = Route { host: route.host.clone(), path: route.path.clone(), ..Route::default() };
    if *route == plain { route.key().into() } else { json!(route) }
}

pub(super) fn yaml(value: &Value) -> Yaml {
    match value {
        Value::String(text) => text.as_str().into(),
        Value::Array(items) => Yaml::List(items.iter().map(|item| (yaml(item), None)).collect()),
        Value::Object(fields) => {
            fields.iter().fold(Map::default(), |map, (name, it)| map.with(name, yaml(it))).into()
        }
        literal => Yaml::Literal(literal.to_string()),
    }
}
