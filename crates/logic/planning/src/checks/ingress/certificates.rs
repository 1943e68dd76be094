//! Checks of the `certkey` and `httpauth` objects that routes refer to.
//!
//! A missing object is only a warning, because it may be applied later, like a secret.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use smr_model::{
    Kind, ObjectKey, Spec,
    spec::{CertkeySpec, ObjectNameRef, Route},
};
use smr_wire::Warning;

use crate::{
    Error, Planner, Replacement,
    checks::ingress::{Definitions, containers},
};

const CERTKEY_HINT: &str = "set `certificate` to a valid PEM chain for this host, leaf first, and `privateKey` to its \
                            key without a password";

/// Rejects a certificate that cannot serve its route, if the request changes the certificate or the
/// route.
pub(crate) fn check(
    request: &[Replacement<'_>],
    all: &Definitions<'_>,
    planner: &Planner<'_>,
) -> Result<Vec<Warning>, Error> {
    let mut warnings = Vec::new();
    for change in request {
        let key = change.wanted.key();
        if change.changes_certkey() {
            check_certkey(&key, all, planner)?;
        }
        let routes = containers(change.wanted).into_iter().flat_map(|spec| &spec.routes);
        let stored = change.stored_containers().map_or(&[][..], |spec| &spec.routes);
        for (index, route) in routes.enumerate().filter(|(_, route)| !stored.contains(route)) {
            let references = [certificate_key(route), key_of(Kind::Httpauth, route.auth.as_ref())];
            for missing in references.into_iter().flatten().filter(|it| !all.contains_key(it)) {
                let message = format!(
                    "route `{}` of `{key}` needs `{missing}`, which does not exist",
                    route.key()
                );
                warnings.push(Warning { message });
            }
            if let Some(certkey) = certificate_key(route)
                && let Some(why) = problem(&certkey, &route.host, all, planner)
            {
                let message = format!("`{certkey}` cannot serve `{}`: {why}", route.host);
                let path = format!("spec.routes[{index}].certificate");
                return Err(Error::invalid(&key, path, message, CERTKEY_HINT));
            }
        }
    }
    Ok(warnings)
}

/// Checks a new or changed `certkey` object against the routes that use it.
fn check_certkey(
    key: &ObjectKey,
    all: &Definitions<'_>,
    planner: &Planner<'_>,
) -> Result<(), Error> {
    for (user, definition) in all {
        let routes = containers(definition).into_iter().flat_map(|spec| &spec.routes);
        for route in routes.filter(|route| certificate_key(route).as_ref() == Some(key)) {
            if let Some(why) = problem(key, &route.host, all, planner) {
                let message = format!("cannot serve `{}` of `{user}`: {why}", route.host);
                return Err(Error::invalid(key, "spec.certificate", message, CERTKEY_HINT));
            }
        }
    }
    Ok(())
}

fn key_of(kind: Kind, reference: Option<&ObjectNameRef>) -> Option<ObjectKey> {
    reference.map(|it| ObjectKey::new(kind, &it.group, &it.name))
}

fn certificate_key(route: &Route) -> Option<ObjectKey> {
    key_of(Kind::Certkey, route.certificate.as_ref())
}

/// Returns why an existing `certkey` object cannot serve `host`.
fn problem(
    key: &ObjectKey,
    host: &str,
    all: &Definitions<'_>,
    planner: &Planner<'_>,
) -> Option<String> {
    let Spec::Certkey(CertkeySpec { certificate, private_key, .. }) = &all.get(key)?.spec else {
        return None;
    };
    match planner.cipher.read_certificate(&pem(certificate), &pem(private_key)) {
        Err(why) => Some(why),
        Ok(it) if !it.names.iter().any(|name| covers(name, host)) => Some(match &*it.names {
            [] => "the certificate has no subject alternative names".to_owned(),
            names => format!("the certificate is only for `{}`", names.join("`, `")),
        }),
        Ok(it) if it.not_after < planner.now => {
            Some(format!("the certificate expired at {}", it.not_after))
        }
        Ok(_) => None,
    }
}

/// Values of `certkey` objects are base64-encoded by convention, but users also paste plain PEM.
fn pem(text: &str) -> Vec<u8> {
    let joined: String = text.split_whitespace().collect();
    STANDARD.decode(joined).unwrap_or_else(|_| text.as_bytes().to_vec())
}

/// Returns whether a name in a certificate is valid for a host. A wildcard matches one label.
fn covers(name: &str, host: &str) -> bool {
    let parent = host.split_once('.').map(|(_, parent)| parent);
    name == host || name.strip_prefix("*.").is_some_and(|domain| Some(domain) == parent)
}
