//! Converts planned routes and stored certificates into the proxy's tables.

use std::{collections::HashMap, sync::Arc};

use smr_certificates::{Pem, Served};
use smr_control::Control;
use smr_ingress::{Plan, RoutePlan};
use smr_keyspace::OBJECTS;
use smr_model::{
    Kind, ObjectKey, ServiceKey, Spec,
    spec::{ObjectNameRef, RouteProtocol, RouteTls},
};
use smr_proxy::{
    Backend, BackendProtocol, BasicAuth, Certificate, CertifiedKey, Challenges, ForwardAuth, Proxy,
    Route, Target, TargetCas, certified_key, challenge_key,
};

use crate::error_chain::error_chain;

/// Returns the proxy's routes, with the credentials that they refer to.
pub(super) fn proxy_routes(all: &Plan, control: &Control) -> Vec<Route> {
    all.routes
        .iter()
        .map(|plan| proxy_route(plan, all, |name| read_credentials(control, name)))
        .collect()
}

fn proxy_route(
    plan: &RoutePlan,
    all: &Plan,
    credentials: impl FnOnce(&ObjectNameRef) -> Option<BasicAuth>,
) -> Route {
    let RoutePlan { object: ServiceKey { group, name }, route, backends } = plan;
    let auth = route.auth.as_ref().and_then(credentials);
    let routes = all.routes.iter().map(|it| &it.route);
    let server = route.auth_routes(routes).into_iter().max_by_key(|it| it.path.len());
    let forward_auth = route.forward_auth.as_ref().map(|it| ForwardAuth {
        url: it.url.clone(),
        route_path: server.map(|it| it.path.clone()),
        headers: it.headers.clone(),
    });
    let target = if route.auth.is_some() && auth.is_none() {
        // Never serve a protected route without its protection.
        Target::Unavailable("the `httpauth` object that protects this route is missing".to_owned())
    } else if !route.redirect.is_empty() {
        Target::Redirect(route.redirect.clone())
    } else if !route.target.is_empty() {
        Target::External(route.target.clone())
    } else if let Some(message) = all.maintenance.get(&plan.object) {
        Target::Maintenance(message.clone())
    } else {
        let backend = |backend: &smr_ingress::Backend| Backend {
            address: backend.address,
            id: backend.replica.generated_name(),
        };
        Target::Replicas(backends.iter().map(backend).collect())
    };
    Route {
        host: route.host.clone(),
        path: route.path.clone(),
        strip_path: route.strip_path,
        add_slash: route.add_slash,
        timeout: route.timeout.map(|timeout| timeout.0),
        max_body: route.max_body.map(|limit| limit.0),
        protocol: match route.protocol {
            None => BackendProtocol::Http,
            Some(RouteProtocol::H2c) => BackendProtocol::H2c,
            Some(RouteProtocol::Https) => BackendProtocol::Https,
        },
        target_cas: route.verifies_target().then(|| match route.ca_certificate.as_str() {
            "" => TargetCas::Public,
            pem => TargetCas::Pem(pem.to_owned()),
        }),
        is_sticky: route.sticky,
        tls: route.certificate.is_some() || route.effective_tls() != RouteTls::Off,
        auth,
        forward_auth,
        allow: route.allowed_networks(),
        headers: route.headers.clone(),
        compress: route.compress,
        object: format!("containers/{group}/{name}"),
        target,
    }
}

/// Reads an `httpauth` object from the local copy of the keyspace, which needs no quorum.
fn read_credentials(control: &Control, name: &ObjectNameRef) -> Option<BasicAuth> {
    let key = OBJECTS.key(ObjectKey::new(Kind::Httpauth, &name.group, &name.name));
    let stored = control.raw_row(&key).ok()??;
    match control.decode(&stored).ok()?.definition.spec {
        Spec::Httpauth(auth) => {
            // A restored or older record has not passed validation, and a slow hash would stall all logins.
            let users = auth
                .hashed_users()
                .filter(|(_, hash)| smr_model::htpasswd::check_hash(hash).is_ok());
            let hashes = users.map(|(name, hash)| (name.to_owned(), hash.to_owned())).collect();
            Some(BasicAuth { user: auth.username, password: auth.password, hashes })
        }
        _ => None,
    }
}

/// The parsed certificates. Parsing checks the key, which is too slow to repeat for every host on
/// every change.
#[derive(Default)]
pub(super) struct CertificateCache {
    parsed: HashMap<String, (Pem, Option<Arc<CertifiedKey>>)>,
}

impl CertificateCache {
    /// Installs these certificates and challenge responses in the proxy.
    pub(super) fn update(&mut self, served: &Served, proxy: &Proxy) {
        let mut known = std::mem::take(&mut self.parsed);
        let mut parse = |host: &str, pem: &Pem| {
            let unchanged = known.remove(host).filter(|(source, _)| source == pem);
            let entry = unchanged.unwrap_or_else(|| (pem.clone(), parse_certificate(host, pem)));
            let key = entry.1.clone();
            self.parsed.insert(host.to_owned(), entry);
            key
        };
        let certificates = served.hosts.iter().map(|(host, stored)| {
            let certificate = match (stored, served.interim.get(host)) {
                (Ok(pem), _) => parse(host, pem).map(Certificate::Ready),
                (Err(_), Some(pem)) => parse(host, pem).map(Certificate::Interim),
                (Err(_), None) => None,
            };
            (host.clone(), certificate.unwrap_or(Certificate::Pending))
        });
        proxy.set_certificates(certificates.collect());
        proxy.set_fallback_certificate(served.fallback.as_ref().and_then(|pem| parse("", pem)));
        let tls_alpn = served.alpn_challenges.iter().filter_map(|(host, pem)| {
            Some((host.clone(), challenge_key(&pem.chain, pem.key.expose()).ok()?))
        });
        let http = served.http_challenges.clone().into_iter().collect();
        proxy.set_challenges(Challenges { http, tls_alpn: tls_alpn.collect() });
    }
}

fn parse_certificate(host: &str, pem: &Pem) -> Option<Arc<CertifiedKey>> {
    certified_key(&pem.chain, pem.key.expose())
        .inspect_err(
            |error| tracing::warn!(host, error = %error_chain(error), "cannot use a certificate"),
        )
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_protected_route_is_unavailable_while_its_credentials_are_missing() {
        let auth = Some(ObjectNameRef { group: "shop".to_owned(), name: "staff".to_owned() });
        let route =
            smr_model::spec::Route { host: "shop.test".to_owned(), auth, ..Default::default() };
        let plan = RoutePlan {
            object: ServiceKey { group: "shop".into(), name: "web".into() },
            route,
            backends: Vec::new(),
        };
        assert!(matches!(
            proxy_route(&plan, &Plan::default(), |_| None).target,
            Target::Unavailable(_)
        ));
        let staff = BasicAuth {
            user: "staff".to_owned(),
            password: "secret".to_owned(),
            ..BasicAuth::default()
        };
        let route = proxy_route(&plan, &Plan::default(), |_| Some(staff.clone()));
        assert_eq!((route.auth, route.target), (Some(staff), Target::Replicas(Vec::new())));
    }
}
