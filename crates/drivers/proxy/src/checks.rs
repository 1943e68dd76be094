//! Finds the routes that serve nobody, without waiting for a visitor.

use std::{sync::Arc, time::Duration};

use tokio::time::timeout;

use crate::{
    forward_auth::{LOGIN_PAGE, StrangerAnswer},
    proxy::Shared,
    table::Entry,
    target_trust,
    upstream::{Lease, Protocol},
};

/// How long a target may take for its handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of checking a route's auth server and the certificate of its target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteCheck {
    /// As in [`Route::object`](crate::Route::object).
    pub object: String,
    /// As in [`Route::host`](crate::Route::host).
    pub host: String,
    /// As in [`Route::path`](crate::Route::path).
    pub path: String,
    /// What was found.
    pub finding: Finding,
}

/// What a [`RouteCheck`] has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    /// Nothing is wrong.
    Sound,
    /// The auth server admits a visitor without credentials, as its rules may intend.
    AdmitsStrangers,
    /// The route serves nobody, for this reason.
    Refused(&'static str),
    /// The auth server or the target did not answer.
    Unanswered,
}

/// Returns whether the route has anything to check.
pub(crate) fn applies_to(route: &Entry) -> bool {
    route.auth_server.is_some() || route.backends().iter().any(|backend| backend.is_verified())
}

pub(crate) async fn run(shared: Arc<Shared>, route: Arc<Entry>) -> RouteCheck {
    let finding = match tokio::join!(check_auth_server(&shared, &route), check_target(&route)) {
        (refused @ Finding::Refused(_), _) | (_, refused @ Finding::Refused(_)) => refused,
        (Finding::Sound, finding) | (finding, _) => finding,
    };

    let (object, host) = (route.object.clone(), route.host.clone());
    RouteCheck { object, host, path: route.prefix.as_str().to_owned(), finding }
}

async fn check_auth_server(shared: &Shared, route: &Entry) -> Finding {
    let Some(server) = &route.auth_server else { return Finding::Sound };

    match server.ask_as_stranger(shared, route).await {
        Some(StrangerAnswer::Denied) => Finding::Sound,
        Some(StrangerAnswer::Admitted) => Finding::AdmitsStrangers,
        Some(StrangerAnswer::LoginPage) => Finding::Refused(LOGIN_PAGE),
        None => Finding::Unanswered,
    }
}

async fn check_target(route: &Entry) -> Finding {
    let Some(target) = route.backends().iter().find(|backend| backend.is_verified()) else {
        return Finding::Sound;
    };

    match timeout(HANDSHAKE_TIMEOUT, Lease::connect(target, Protocol::Http1)).await {
        Ok(Ok(_)) => Finding::Sound,
        Ok(Err(error)) => {
            target_trust::distrust(&error).map_or(Finding::Unanswered, Finding::Refused)
        }
        Err(_) => Finding::Unanswered,
    }
}
