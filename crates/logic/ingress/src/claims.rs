//! The cluster-wide rules for routes: each host and path has one owner, each host has one
//! certificate, and ports 80 and 443 serve either routes or containers, but not both.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{DEFAULT_PREFIX, Definition, ObjectKey, Spec, is_redirect_loop, spec::Route};

/// The reason why an object cannot have its routes or ports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict<'a> {
    /// The object.
    pub key: &'a ObjectKey,
    /// The object that has the same route, if that is the conflict.
    pub owner: Option<&'a ObjectKey>,
    /// The path of the field.
    pub path: String,
    /// What is wrong.
    pub message: String,
    /// What to do.
    pub hint: &'static str,
}

/// Returns the first conflict between one of `claimants` and another object. Conflicts within an
/// object are found by validation.
pub fn find_conflict<'a>(
    claimants: &BTreeSet<ObjectKey>,
    all: &'a BTreeMap<ObjectKey, &Definition>,
) -> Option<Conflict<'a>> {
    if claimants.is_empty() {
        return None;
    }

    let specs = || {
        all.iter().filter_map(|(key, it)| match &it.spec {
            Spec::Containers(spec, _) if it.prefix == DEFAULT_PREFIX => Some((key, spec)),
            _ => None,
        })
    };
    let mut by_host: BTreeMap<&str, Vec<(&ObjectKey, &Route)>> = BTreeMap::new();
    for (key, spec) in specs() {
        for route in &spec.routes {
            by_host.entry(&route.host).or_default().push((key, route));
        }
    }
    let routes: Vec<&Route> = by_host.values().flatten().map(|(_, route)| *route).collect();
    let publisher = specs().find_map(|(key, spec)| Some((key, spec.occupied_http_port()?)));

    for (key, spec) in specs().filter(|(key, _)| claimants.contains(key)) {
        if let (Some(port), Some((other, route))) =
            (spec.occupied_http_port(), by_host.values().flatten().next())
        {
            let message = format!(
                "port `{port}/tcp` of every node serves routes, such as `{}` of `{other}`",
                route.key()
            );
            let hint =
                "give this object a route instead, choose another host port, or remove all routes";
            return Some(Conflict {
                key,
                owner: None,
                path: "spec.ports".to_owned(),
                message,
                hint,
            });
        }
        if let Some((other, port)) = publisher.filter(|_| !spec.routes.is_empty()) {
            let message =
                format!("routes need port `{port}/tcp` of every node, but `{other}` publishes it");
            let hint = "remove that object first, or change its host port, which can be part of the same apply";
            return Some(Conflict {
                key,
                owner: None,
                path: "spec.routes".to_owned(),
                message,
                hint,
            });
        }

        for (index, route) in spec.routes.iter().enumerate() {
            let same_host = by_host.get(route.host.as_str()).into_iter().flatten();
            let is_sibling = |other| {
                compose_service(all[key]).is_some_and(|it| compose_service(all[other]) == Some(it))
            };
            let mut others =
                same_host.copied().filter(|&(other, _)| other != key && !is_sibling(other));
            if let Some((message, hint)) = conflict(route, others.clone(), &routes) {
                return Some(Conflict {
                    key,
                    owner: others.find(|(_, it)| it.path == route.path).map(|(owner, _)| owner),
                    path: format!("spec.routes[{index}]"),
                    message,
                    hint,
                });
            }
        }
    }

    find_auth_conflict(claimants, &by_host, &routes)
}

/// Finds a `forwardAuth` that another object would answer if the auth server's route were removed.
fn find_auth_conflict<'a>(
    claimants: &BTreeSet<ObjectKey>,
    by_host: &BTreeMap<&str, Vec<(&'a ObjectKey, &Route)>>,
    routes: &[&Route],
) -> Option<Conflict<'a>> {
    routes.iter().find_map(|guarded| {
        let candidates = guarded.auth_routes(routes.iter().copied());
        let owned =
            by_host[&*candidates.get(1)?.host].iter().filter(|(_, it)| candidates.contains(it));
        let (server, inner) = owned.clone().max_by_key(|(_, it)| it.path.len())?;
        let (other, outer) =
            owned.clone().find(|(key, it)| key != server && it.path != inner.path)?;
        let user =
            by_host[&*guarded.host].iter().filter(|(_, it)| it == guarded).map(|(key, _)| key);
        let key = user.chain([server, other]).find(|it| claimants.contains(it))?;

        let message = format!(
            "without the route `{}`, `{}` of `{other}` would answer the `forwardAuth` of `{}`",
            inner.key(),
            outer.key(),
            guarded.key()
        );
        let hint = "give the auth server a host of its own, or a path on the guarded host";
        Some(Conflict { key, owner: None, path: "spec.routes".to_owned(), message, hint })
    })
}

/// Returns a warning for each route of `claimants` whose login will not work as its user expects.
pub fn guard_warnings(
    claimants: &BTreeSet<ObjectKey>,
    all: &BTreeMap<ObjectKey, &Definition>,
) -> Vec<String> {
    let routes = || all.values().flat_map(|it| routes_of(it));

    let warning = |route: &Route| {
        let key = route.key();
        if let Some(problem) = route.missing_auth_route(routes()) {
            Some(format!("route `{key}` answers 503: {problem}"))
        } else if route.auth_routes(routes()).iter().any(|it| it.sticky) {
            Some(format!(
                "route `{key}` asks any replica of its auth server, whatever `sticky` says; run one \
                 replica of it, or let the replicas share their sessions"
            ))
        } else {
            None
        }
    };
    let own = claimants.iter().filter_map(|it| all.get(it)).flat_map(|it| routes_of(it));
    own.filter_map(warning).collect()
}

fn routes_of(definition: &Definition) -> &[Route] {
    match &definition.spec {
        Spec::Containers(spec, _) if definition.prefix == DEFAULT_PREFIX => &spec.routes,
        _ => &[],
    }
}

/// Returns the project and service of a container of `docker compose up`. Each container is an object,
/// and Compose creates a successor before it removes the old one, so they share their routes.
fn compose_service(definition: &Definition) -> Option<(&String, &String)> {
    let Spec::Containers(spec, _) = &definition.spec else { return None };
    let project = spec.labels.get(smr_model::COMPOSE_PROJECT_LABEL);
    let service = project.zip(spec.labels.get("com.docker.compose.service"));
    service.filter(|_| definition.meta.annotations.contains_key(smr_model::annotations::DOCKER_ID))
}

/// Returns an error message and hint if the route conflicts with the routes of other objects.
fn conflict<'a>(
    route: &Route,
    mut same_host: impl Iterator<Item = (&'a ObjectKey, &'a Route)> + Clone,
    routes: &[&Route],
) -> Option<(String, &'static str)> {
    if let Some((owner, _)) = same_host.clone().find(|(_, it)| it.path == route.path) {
        let hint = "choose another host or path, or remove the route from that object first or in the same apply";
        return Some((format!("route `{}` belongs to `{owner}`", route.key()), hint));
    }
    if let Some((other, _)) = same_host.find(|(_, it)| !it.has_same_certificate(route)) {
        let hint = "use the same `tls` and `certificate` in all routes of a host, and change them in one apply";
        return Some((format!("`{other}` has another certificate for `{}`", route.host), hint));
    }
    is_redirect_loop(route, routes).then(|| {
        let message =
            format!("the redirect to `{}` leads back to `{}`", route.redirect, route.key());
        (message, "redirect to a host or path that has no redirect itself")
    })
}
