//! API requests for routes and their certificates. No response contains a private key.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_control::{Control, Error};
use smr_ingress::{CLOSED_PORTS_SETTING, ObjectRoute};
use smr_keyspace::{SITE_RENEWALS, TROUBLES};
use smr_model::{Kind, ObjectKey, ReplicaStatus, ServiceKey, TroubleSubject, spec::Route};
use smr_wire::{
    ApiError, CertificateProblemCode, Code, ReplicaQuery, RouteCertificate, RouteList,
    RouteRenewal, RouteView, WebRoot,
};

use crate::{
    sites::{HostCache, Source},
    web_authority::WEB_AUTHORITY,
};

/// Returns the state of the certificate of every host that needs one, from the local copy.
pub fn certificate_statuses(
    control: &Control,
    now: Timestamp,
) -> Result<BTreeMap<String, RouteCertificate>, Error> {
    statuses(control, &HostCache::read(control)?, now)
}

/// Like [`certificate_statuses`], and also returns the routes whose auth server cannot answer.
pub async fn route_statuses(
    control: &Control,
    now: Timestamp,
) -> Result<(BTreeMap<String, RouteCertificate>, Vec<RouteView>), Error> {
    let sites = HostCache::read(control)?;
    let mut unavailable = Vec::new();
    if sites.routes.iter().any(|it| it.route.forward_auth.is_some()) {
        unavailable = describe(control, &sites, now).await?.items;
        unavailable.retain(|it| it.problem.is_some() && it.maintenance.is_none());
    }
    Ok((statuses(control, &sites, now)?, unavailable))
}

fn statuses(
    control: &Control,
    sites: &HostCache,
    now: Timestamp,
) -> Result<BTreeMap<String, RouteCertificate>, Error> {
    let wanted = sites.wanted().into_iter();
    let mut statuses: BTreeMap<String, RouteCertificate> = wanted
        .map(|(host, (source, _))| (host.to_owned(), sites.status(host, &source, now).view))
        .collect();

    // The CA can only say that it did not get through. The nodes know whether their firewall is why.
    let problems = statuses.values_mut().filter_map(|status| status.problem.as_mut());
    let refusals: Vec<_> =
        problems.filter(|it| it.code == CertificateProblemCode::Refused).collect();
    if !refusals.is_empty() {
        let (closed, members) = (closed_ports(control)?, control.nodes().members()?);
        let first = members.iter().find_map(|member| Some((&member.name, closed.get(&member.id)?)));
        if let Some((node, cause)) = first {
            for refusal in refusals {
                refusal.message = format!("{}; on {node}, {cause}", refusal.message);
            }
        }
    }
    Ok(statuses)
}

/// Returns, by node, its report that its firewall closes a port of routes.
pub fn closed_ports(control: &Control) -> Result<BTreeMap<u64, String>, Error> {
    let subject = TroubleSubject::Host { setting: CLOSED_PORTS_SETTING.to_owned() };
    let rows = control.scan(TROUBLES.query())?.kvs;

    let reports = TROUBLES.readable(&rows).filter_map(|(node, troubles, _)| {
        Some((node, troubles.items.into_iter().find(|it| it.subject == subject)?.message))
    });
    Ok(reports.collect())
}

/// Lists all routes with their replicas and certificates.
pub async fn list_routes(control: &Control, now: Timestamp) -> Result<RouteList, Error> {
    control.barrier().await?;
    describe(control, &HostCache::read(control)?, now).await
}

async fn describe(
    control: &Control,
    sites: &HostCache,
    now: Timestamp,
) -> Result<RouteList, Error> {
    let (certificates, local) = (statuses(control, sites, now)?, control.with_stale_reads(true));
    let mut items = Vec::new();
    for routes in sites.routes.chunk_by(|one, other| one.object == other.object) {
        let ServiceKey { group, name } = &routes[0].object;
        let query = ReplicaQuery { group: Some(group.clone()), name: Some(name.clone()) };
        let replicas = local.replicas().list(&query).await?.items;
        let maintenance = control.replicas().maintenance_message(group, name)?;
        let ports = |key: String| {
            replicas
                .iter()
                .filter_map(|it| it.route_ports.get(&key).copied())
                .collect::<BTreeSet<_>>()
        };

        items.extend(routes.iter().map(|ObjectRoute { route, .. }| RouteView {
            host: route.host.clone(),
            path: route.path.clone(),
            object: ObjectKey::new(Kind::Containers, group, name),
            redirect: route.redirect.clone(),
            target: route.target.clone(),
            ports: ports(route.key()).into_iter().collect(),
            guards: route.guard_names(),
            maintenance: maintenance.clone().filter(|_| route.uses_replicas()),
            problem: route.missing_auth_route(sites.routes.iter().map(|it| &it.route)),
            ready: replicas.iter().filter(|it| serves(it, &route.key())).count() as u32,
            replicas: replicas.len() as u32,
            certificate: certificates.get(&route.host).cloned(),
        }));
    }

    merge_duplicates(&mut items);
    report_unready_auth_servers(&mut items, sites);
    Ok(RouteList { revision: sites.revision, stale: control.is_stale(), items })
}

/// Returns whether a replica serves the route with this key.
fn serves(replica: &ReplicaStatus, key: &str) -> bool {
    // Until it is ready, its previous container may serve.
    if replica.has_closed_port() {
        false
    } else if replica.ready {
        !replica.is_not_listening() || replica.open_routes.contains_key(key)
    } else {
        !replica.awaits_peers && !replica.node_down && !replica.serving.is_empty()
    }
}

/// Sorts the routes by host and path, and merges those that have both in common.
fn merge_duplicates(items: &mut Vec<RouteView>) {
    // The sort is stable, so a stored definition wins over an earlier release.
    items.sort_by(|a, b| (&a.host, &a.path).cmp(&(&b.host, &b.path)));
    items.dedup_by(|next, first| {
        let is_same = (&next.host, &next.path) == (&first.host, &first.path);
        // The containers of a Compose service are separate objects that share their routes.
        if is_same
            && [&next.object, &first.object]
                .into_iter()
                .all(smr_model::docker_names::is_container_key)
        {
            first.ready += next.ready;
            first.replicas += next.replicas;
        }
        if is_same {
            // The guards of an earlier release apply to all replicas while it serves.
            next.guards.retain(|it| !first.guards.contains(it));
            first.guards.append(&mut next.guards);
        }
        is_same
    });
}

/// Sets the problem of each route whose auth server has no ready replica. `items` must be sorted.
fn report_unready_auth_servers(items: &mut [RouteView], sites: &HostCache) {
    let position = |items: &[RouteView], route: &Route| {
        items.binary_search_by_key(&(&route.host, &route.path), |it| (&it.host, &it.path)).ok()
    };
    for ObjectRoute { route, .. } in &sites.routes {
        let servers = route.auth_routes(sites.routes.iter().map(|it| &it.route));
        let server =
            servers.into_iter().max_by_key(|it| it.path.len()).filter(|it| it.uses_replicas());
        if let (Some(server), Some(own)) =
            (server.and_then(|it| position(items, it)), position(items, route))
            && items[server].ready == 0
        {
            items[own].problem = Some(format!(
                "the auth server `{}` has no ready replica",
                items[server].object.short()
            ));
        }
    }
}

/// Asks the leader to get a new certificate for `host` now, without waiting for the renewal time or
/// the end of a backoff. The CA's rate limits still apply.
pub async fn request_renewal(control: &Control, host: &str) -> Result<RouteRenewal, ApiError> {
    control.strict_barrier().await?;
    let host = host.to_ascii_lowercase();
    let source = HostCache::read(control)?.wanted().remove(host.as_str()).map(|(source, _)| source);
    match source {
        Some(Source::Wildcard(name)) => {
            let message = format!("`{host}` uses the certificate of `{name}`");
            Err(ApiError::new(Code::Conflict, message).hint("renew that one"))
        }
        None => {
            let error =
                ApiError::new(Code::NotFound, format!("no route serves `{host}` over HTTPS"));
            Err(error.hint("`smrctl get routes` lists the hosts"))
        }
        Some(Source::Certkey(key)) => {
            let error =
                ApiError::new(Code::Conflict, format!("`{host}` uses the certificate in `{key}`"));
            Err(error.hint("apply that object with a new certificate"))
        }
        Some(Source::Acme | Source::Internal) => {
            let stored = control.store().put(SITE_RENEWALS.key(&host), "").await;
            Ok(RouteRenewal { host, revision: stored.map_err(Error::from)? })
        }
    }
}

/// Returns the root certificate of the cluster's internal CA for routes.
pub async fn web_root(control: &Control) -> Result<WebRoot, ApiError> {
    control.barrier().await?;
    match control.row(&WEB_AUTHORITY)? {
        Some(it) => Ok(WebRoot { certificate: it.certificate, not_after: it.not_after }),
        None => Err(ApiError::new(Code::NotFound, "the cluster has no web CA yet")
            .hint("it is created with the first route that uses TLS")),
    }
}
