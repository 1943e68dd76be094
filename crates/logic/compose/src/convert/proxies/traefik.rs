//! Traefik's labels: routers, and the services and middlewares that they name.

mod middlewares;
mod precedence;
mod rule;

use std::collections::BTreeMap;

use smr_model::spec::Route;

use self::{middlewares::Chain, precedence::Router};
use super::{Label, Labels, MAX_ENTRIES, ProxySettings, labels, parse_scheme, words};
use crate::{model::Project, service::Service};

/// The usual names of the entry points for ports 80 and 443. Another one may listen on a VPN only.
const PUBLIC_ENTRY_POINTS: [&str; 5] = ["web", "websecure", "web-secure", "http", "https"];

/// The options of one router, service or middleware.
type Options<'a> = Labels<'a>;

/// The labels of one Compose service.
#[derive(Default)]
struct Sections<'a> {
    routers: BTreeMap<String, Options<'a>>,
    services: BTreeMap<String, Options<'a>>,
    middlewares: BTreeMap<String, Options<'a>>,
    others: Labels<'a>,
}

impl<'a> Sections<'a> {
    /// Returns `None` if Traefik ignores the service.
    fn new(service: &'a Service) -> Option<Self> {
        let all = labels(service, "traefik.");
        if all.is_empty() || all.get("enable").is_some_and(|it| !it.is_true()) {
            return None;
        }

        let mut sections = Self::default();
        for (key, label) in all {
            let (section, name, option) = match key.splitn(4, '.').collect::<Vec<_>>()[..] {
                _ if label.is_contradicted => (None, "", ""),
                ["http", "routers", name, option] => (Some(&mut sections.routers), name, option),
                ["http", "services", name, option] => (Some(&mut sections.services), name, option),
                ["http", "middlewares", name, option] => {
                    (Some(&mut sections.middlewares), name, option)
                }
                _ => (None, "", ""),
            };
            match section {
                Some(section) => {
                    section.entry(name.to_owned()).or_default().insert(option.to_owned(), label)
                }
                None => sections.others.insert(key, label),
            };
        }
        Some(sections)
    }

    /// Returns the options of the service that a router forwards to, if the labels define it.
    fn service_of(&self, router: &Options<'a>) -> Option<&Options<'a>> {
        match router.get("service") {
            Some(name) => self.services.get(&local_name(name.text())),
            None => self.services.values().next(),
        }
    }
}

/// The labels of all services of a project, which may refer to each other.
pub(in crate::convert) struct TraefikProject<'a> {
    by_service: Vec<(&'a str, &'a Service, Sections<'a>)>,
}

impl<'a> TraefikProject<'a> {
    pub(in crate::convert) fn new(project: &'a Project) -> Self {
        let services = project.services.entries.iter();
        let by_service =
            services.filter_map(|(name, it)| Some((name.as_str(), &it.value, Sections::new(it)?)));
        Self { by_service: by_service.collect() }
    }

    fn sections(&self) -> impl Iterator<Item = &Sections<'a>> {
        self.by_service.iter().map(|(.., sections)| sections)
    }

    /// Returns the options of a middleware, or why Traefik may know others.
    fn middleware(&self, name: &str) -> Result<&Options<'a>, &'static str> {
        let values = |options: &Options<'a>| {
            options.iter().map(|(key, it)| (key.clone(), it.text())).collect::<Vec<_>>()
        };
        let mut definitions = self.sections().filter_map(|it| it.middlewares.get(name));
        let first = definitions.next().ok_or("no label of this project defines that middleware")?;
        let prefix = format!("http.middlewares.{name}.");
        let is_contradicted =
            self.sections().any(|it| it.others.keys().any(|key| key.starts_with(&prefix)));

        if is_contradicted || definitions.any(|other| values(other) != values(first)) {
            return Err("the project defines that middleware in two ways");
        }
        Ok(first)
    }

    /// Returns the host under which a router publishes this port of a Compose service.
    fn public_host(&self, name: &str, port: &str) -> Option<&'a str> {
        let is_named = |(own, service, _): &&(&str, &Service, _)| {
            *own == name || service.container_name.as_ref().is_some_and(|it| it.value == name)
        };
        let (.., sections) = self.by_service.iter().find(is_named)?;

        sections.routers.values().take(MAX_ENTRIES).find_map(|router| {
            let own_port =
                sections.service_of(router).and_then(|it| it.get("loadbalancer.server.port"));
            let matches = rule::parse(router.get("rule")?.text())?;
            let (host, _) = matches.into_iter().find(|(_, path)| matches!(*path, "" | "/"))?;
            own_port.is_none_or(|it| it.text() == port).then_some(host)
        })
    }
}

/// Returns the name of a Traefik service or middleware as it appears in label names.
fn local_name(reference: &str) -> String {
    reference.trim_end_matches("@docker").trim_end_matches("@swarm").to_ascii_lowercase()
}

pub(super) fn read(service: &Service, project: &TraefikProject<'_>) -> Option<ProxySettings> {
    let sections = Sections::new(service)?;
    let labels = sections.routers.values().flatten().chain(&sections.others);
    let (_, first_rule) = labels.into_iter().find(|(key, _)| key.ends_with("rule"))?;
    let mut found = ProxySettings::new(&first_rule.value.location);

    for (key, label) in &sections.others {
        match key.split('.').collect::<Vec<_>>()[..] {
            _ if label.is_contradicted => found.refuse(label.name, "it is set twice"),
            ["enable"] | ["docker" | "swarm", "network" | "lbswarm"] => {}
            ["tcp", "routers", _, "rule"] => found.refuse(label.name, "routes serve only HTTP"),
            ["http" | "tls" | "frontend", ..] | [_, "frontend", ..] => found.refuse(label.name, ""),
            _ => found.drop_setting(label.name),
        }
    }
    if sections.routers.len() > MAX_ENTRIES {
        found.refuse("traefik.http.routers", "a service has at most 100");
    }

    // A router on another container can guard a part of this one, and is not translated with it.
    let others = project.by_service.iter().filter(|(_, other, _)| !std::ptr::eq(*other, service));
    for options in others.flat_map(|(.., other)| other.routers.values()) {
        if let Some(target) = options.get("service")
            && sections.services.contains_key(&local_name(target.text()))
        {
            found.refuse(target.name, "a router of another service leads to this one");
        }
    }

    let mut routers = Vec::new();
    for options in sections.routers.values().take(MAX_ENTRIES) {
        routers.extend(router(options, &sections, project, &mut found));
    }
    precedence::add_routes(&routers, &mut found);
    Some(found)
}

fn router<'a>(
    options: &Options<'a>,
    sections: &Sections<'a>,
    project: &TraefikProject<'_>,
    found: &mut ProxySettings,
) -> Option<Router<'a>> {
    // Traefik's own dashboard has no equivalent, and a default rule is in its own configuration.
    let is_internal = options.get("service").is_some_and(|it| it.text().ends_with("@internal"));
    let Some(rule) = options.get("rule").filter(|_| !is_internal) else {
        found.dropped.extend(options.values().map(|label| label.name.to_owned()));
        return None;
    };
    let Some(matches) = rule::parse(rule.text()) else {
        found.refuse(rule.name, "routes match only `Host` and `PathPrefix`");
        return None;
    };

    let mut chain = Chain::default();
    let mut router = Router {
        rule: rule.name,
        matches,
        priority: rule.text().len() as i64,
        ..Router::default()
    };
    for (key, label) in options {
        match key.split('.').collect::<Vec<_>>()[..] {
            ["rule" | "rulesyntax"] => {}
            ["entrypoints"] => router.entry_points = entry_points(label, found),
            ["middlewares"] => chain.add_all(label.text(), project, found),
            ["priority"] => match label.text().parse() {
                Ok(0) => {}
                Ok(priority) => router.priority = priority,
                Err(_) => found.refuse(label.name, "it is no number"),
            },
            ["service"] => {
                let name = local_name(label.text());
                let is_of_another = !sections.services.contains_key(&name)
                    && (name.contains('@')
                        || project.sections().any(|it| it.services.contains_key(&name)));
                if is_of_another {
                    found.refuse(label.name, "it leads to another container");
                }
            }
            ["tls"] => router.has_tls |= label.is_true(),
            ["tls", "options"] if local_name(label.text()) != "default" => {
                found.refuse(label.name, "TLS options may require a client certificate");
            }
            ["tls", option, ..]
                if ["certresolver", "domains", "options"]
                    .iter()
                    .any(|it| option.starts_with(it)) =>
            {
                router.has_tls = true;
            }
            ["observability", ..] => found.drop_setting(label.name),
            _ => found.refuse(label.name, ""),
        }
    }

    let Chain { mut route, stripped, is_redirect, .. } = chain;
    for (key, label) in sections.service_of(options).into_iter().flatten() {
        add_service_option(key, label, &mut route, found);
    }
    Some(Router { route, stripped, is_redirect, ..router })
}

fn entry_points<'a>(label: &Label<'a>, found: &mut ProxySettings) -> Vec<&'a str> {
    let names: Vec<_> = words(label.text()).take(MAX_ENTRIES).collect();
    let is_public =
        |name: &&str| PUBLIC_ENTRY_POINTS.iter().any(|it| it.eq_ignore_ascii_case(name));
    if let Some(private) = names.first().filter(|_| !names.iter().any(is_public)) {
        found.refuse(label.name, format!("the entry point `{private:.64}` may be private"));
    }
    names
}

fn add_service_option(key: &str, label: &Label<'_>, route: &mut Route, found: &mut ProxySettings) {
    let option = key.strip_prefix("loadbalancer.").unwrap_or_default();
    match option.split('.').collect::<Vec<_>>()[..] {
        ["server", "port"] => label.text().clone_into(&mut route.port),
        ["server", "scheme"] => match parse_scheme(label.text()) {
            Some(protocol) => route.protocol = protocol,
            None => found.refuse(label.name, ""),
        },
        ["sticky"] | ["sticky", "cookie"] => route.sticky |= label.is_true(),
        ["sticky", "cookie", _] => route.sticky = true,
        ["passhostheader"] if label.is_true() => {}
        [
            "passhostheader" | "healthcheck" | "passivehealthcheck" | "responseforwarding"
            | "serverstransport" | "strategy",
            ..,
        ]
        | ["server", "weight"] => found.drop_setting(label.name),
        _ => found.refuse(label.name, ""),
    }
}
