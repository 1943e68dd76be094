//! The guards of a route, `allow`, `auth` and `forwardAuth`, which outlast its releases.

use ipnet::IpNet;

use crate::{
    ports::allowed_network,
    routes::{Redirect, best_route},
    spec::Route,
};

impl Route {
    /// Returns whether it has `allow`, `auth` or `forwardAuth`.
    pub fn is_guarded(&self) -> bool {
        !self.allow.is_empty() || self.has_login()
    }

    pub(crate) fn has_login(&self) -> bool {
        self.auth.is_some() || self.forward_auth.is_some()
    }

    /// Returns the names of the fields that restrict its visitors.
    pub fn guard_names(&self) -> Vec<String> {
        let all = [
            ("allow", !self.allow.is_empty()),
            ("auth", self.auth.is_some()),
            ("forwardAuth", self.forward_auth.is_some()),
        ];
        all.iter().filter(|it| it.1).map(|it| it.0.to_owned()).collect()
    }

    /// Returns the networks of `allow`, or `None` for all. An invalid entry admits nobody.
    pub fn allowed_networks(&self) -> Option<Vec<IpNet>> {
        (!self.allow.is_empty())
            .then(|| self.allow.iter().filter_map(|it| allowed_network(it)).collect())
    }

    /// Takes the guards of `other` that it lacks. A definition cannot have both `auth` and
    /// `forwardAuth`, so either stands in for the other.
    pub fn inherit_guards(&mut self, other: &Self) {
        if self.allow.is_empty() {
            self.allow.clone_from(&other.allow);
        }
        if !self.has_login() {
            self.auth.clone_from(&other.auth);
            self.forward_auth.clone_from(&other.forward_auth);
        }
    }

    /// Takes all guards of a newer release, and keeps those that the newer one has dropped.
    pub fn update_guards(&mut self, newer: &Self) {
        if !newer.allow.is_empty() {
            self.allow.clone_from(&newer.allow);
        }
        if !newer.has_login() {
            return;
        }

        self.auth.clone_from(&newer.auth);
        let previous = std::mem::replace(&mut self.forward_auth, newer.forward_auth.clone());

        // This release's replicas still trust their identity headers, and only `forwardAuth` keeps
        // a visitor from sending those.
        let Some(mut previous) = previous.filter(|check| !check.headers.is_empty()) else { return };
        match &mut self.forward_auth {
            Some(current) => {
                previous.headers.retain(|header| !current.headers.contains(header));
                current.headers.append(&mut previous.headers);
            }
            None => self.forward_auth = Some(previous),
        }
    }

    /// Returns advice if it has a `forwardAuth` that none of `routes` answers.
    pub fn missing_auth_route<'r>(
        &self,
        routes: impl IntoIterator<Item = &'r Self>,
    ) -> Option<String> {
        let url = &self.forward_auth.as_ref().filter(|_| self.auth_routes(routes).is_empty())?.url;
        Some(format!(
            "the auth server `{url}` needs a route of its own, without a wildcard or `forwardAuth`"
        ))
    }

    /// Returns the routes that could answer its `forwardAuth`.
    ///
    /// Many applications answer any path with 200. Without the auth server's route, a wildcard or the
    /// application's own route would therefore admit everybody, so those do not count.
    pub fn auth_routes<'r>(&self, routes: impl IntoIterator<Item = &'r Self>) -> Vec<&'r Self> {
        let Some(check) = &self.forward_auth else { return Vec::new() };
        let url = Redirect::split(&check.url);
        let (host, path) =
            (url.authority.to_ascii_lowercase(), url.rest.split('?').next().unwrap_or_default());
        let can_answer = |it: &&Self| {
            it.host == host
                && it.matches(&host, path)
                && !it.matches(&self.host, &self.path)
                && it.forward_auth.is_none()
                && it.redirect.is_empty()
        };
        routes.into_iter().filter(can_answer).collect()
    }
}

/// Gives `routes` the guards that `current` has for the same requests. Returns the keys of those that changed.
pub fn keep_guards(routes: &mut Vec<Route>, current: &[Route]) -> Vec<String> {
    for guarded in current.iter().filter(|it| it.is_guarded()) {
        let Some(wider) = best_route(&*routes, &guarded.host, &guarded.path)
            .filter(|it| it.key() != guarded.key())
        else {
            continue;
        };
        // A longer prefix must not strip more than the application expects.
        let strip_path = wider.strip_path && wider.path == guarded.path;
        routes.push(Route {
            host: guarded.host.clone(),
            path: guarded.path.clone(),
            strip_path,
            add_slash: wider.add_slash && wider.path == guarded.path,
            ..wider.clone()
        });
    }
    let inherit = |route: &mut Route| {
        let before = route.clone();
        route.inherit_guards(best_route(current, &before.host, &before.path)?);
        (*route != before).then(|| route.key())
    };
    routes.iter_mut().filter_map(inherit).collect()
}
