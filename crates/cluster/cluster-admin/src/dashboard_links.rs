//! Single-use links that sign a browser in to a node's dashboard.
//!
//! A link's code appears only in the response, so the stored record cannot be used to sign in. The
//! record is in the keyspace so that a link works only once in the whole cluster, whichever node
//! the browser reaches.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use smr_control::{Actor, ClusterError, Error, HostReservations, LinkProblem};
use smr_keyspace::{HOST_RESERVATIONS, NODES, RowKey, Table, Text};
use smr_model::NodeStatus;
use smr_pki::{Identity, Pass, PassKey, Role, random_code};
use smr_state::Revision;
use smr_wire::{DashboardLink, DashboardLinkCreate, Secret};

use crate::ClusterAdmin;

pub(crate) const DASHBOARD_LINKS: Table<Text, LinkRecord> = smr_keyspace::DASHBOARD_LINKS.view();

/// Lifetime of a link.
const LINK_LIFETIME: SignedDuration = SignedDuration::from_mins(5);
/// Maximum number of unexpired links for each certificate.
const MAX_LINKS: usize = 32;
/// Allowed range of the session lifetime, in seconds.
const SESSION_TTL_RANGE: std::ops::RangeInclusive<u64> = 60..=30 * 24 * 3600;

/// Stored record of a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LinkRecord {
    /// The session that the browser receives.
    pass: Pass,
    pub(crate) expires: Timestamp,
    /// Digest of the id of the page that redeemed the link. That page may retry, in case the
    /// response was lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    used_by: Option<String>,
    /// Whether this is the viewer's link for which an event was recorded. A viewer gets no further
    /// event until the record is deleted, a day later, and so cannot displace the event history.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    mutes_events: bool,
}

impl ClusterAdmin<'_> {
    /// Creates a link that signs a browser in as `caller` with the requested role.
    ///
    /// # Errors
    /// [`Error::Parameter`]; [`ClusterError::RoleTooHigh`]; [`ClusterError::NoDashboard`] or
    /// [`ClusterError::NoNode`] for an invalid target; [`ClusterError::TooManyLinks`].
    pub async fn create_dashboard_link(
        self,
        request: &DashboardLinkCreate,
        caller: &Identity,
        now: Timestamp,
    ) -> Result<DashboardLink, Error> {
        let role = requested_role(request, caller)?;
        if !SESSION_TTL_RANGE.contains(&request.ttl_seconds) {
            let allowed = format!("{} seconds to 30 days", SESSION_TTL_RANGE.start());
            let value = request.ttl_seconds.to_string();
            return Err(Error::Parameter { name: "ttlSeconds", value, allowed });
        }
        self.control.strict_barrier().await?;
        let url =
            resolve_link_target(&request.at, &self.node_dashboards()?, self.control.node_name())?;
        let end = now.checked_add(Duration::from_secs(request.ttl_seconds));
        let pass = Pass {
            user: caller.name.clone(),
            role,
            serial: caller.serial.clone(),
            not_after: caller.not_after,
            until: end.unwrap_or(Timestamp::MAX).min(caller.not_after),
        };
        let expires = now.checked_add(LINK_LIFETIME).unwrap_or(Timestamp::MAX);
        let (code, until) = (random_code(), pass.until);
        self.store_link(&self.link_key(&code), pass, expires, caller, now).await?;
        Ok(DashboardLink { url, code: Secret::new(code), expires, role: role.to_string(), until })
    }

    /// Stores a link if the caller's quota allows it, and deletes the caller's expired links.
    async fn store_link(
        self,
        key: &RowKey<LinkRecord>,
        pass: Pass,
        expires: Timestamp,
        caller: &Identity,
        now: Timestamp,
    ) -> Result<(), Error> {
        self.control
            .update_optimistically("dashboard link", async |tx| {
                let found = self.control.scan(DASHBOARD_LINKS.query())?;
                tx.require(DASHBOARD_LINKS.unchanged_since(found.revision));
                let (mut unexpired, mut is_muted) = (0, false);
                for (id, link, _) in DASHBOARD_LINKS.readable(&found.kvs) {
                    if link.pass.serial != caller.serial {
                        continue;
                    }
                    is_muted |= link.mutes_events;
                    if now <= link.expires {
                        unexpired += 1;
                    } else if !link.mutes_events {
                        tx.push(DASHBOARD_LINKS.key(&id).delete());
                    }
                }
                if unexpired >= MAX_LINKS {
                    let name = caller.name.clone();
                    return Err(ClusterError::TooManyLinks { name, limit: MAX_LINKS }.into());
                }
                let mutes_events = !is_muted && !caller.role.covers(Role::Operator);
                let record =
                    LinkRecord { pass: pass.clone(), expires, used_by: None, mutes_events };
                tx.put(key, &record);
                if !is_muted {
                    tx.event(self.control.cluster_event(
                        "dashboard_link_created",
                        "dashboard",
                        &caller.name,
                        &format!("link for role {} created", pass.role),
                        &Actor { name: caller.name.clone(), role: caller.role },
                    ));
                }
                Ok(())
            })
            .await
    }

    /// Redeems a link, after which no other page can use it. `page` is a random id of the
    /// requesting page.
    ///
    /// # Errors
    /// [`ClusterError::LinkRefused`].
    pub async fn use_dashboard_link(
        self,
        code: &str,
        page: &str,
        now: Timestamp,
    ) -> Result<Pass, Error> {
        let key = self.link_key(code);
        let page = self.control.data_key().fingerprint("dashboard page", page.as_bytes());
        self.control
            .update("dashboard link", async |tx| {
                let refused = |problem| Error::from(ClusterError::LinkRefused { problem });
                let record = tx.get(&key)?.ok_or_else(|| refused(LinkProblem::Unknown))?;
                if record.used_by.as_ref().is_some_and(|user| *user != page) {
                    return Err(refused(LinkProblem::Used));
                }
                if now > record.expires {
                    return Err(refused(LinkProblem::Late));
                }
                if record.used_by.is_some() {
                    return Ok(record.pass);
                }
                let used = LinkRecord { used_by: Some(page.clone()), ..record };
                tx.put(&key, &used);
                Ok(used.pass)
            })
            .await
    }

    /// Returns the key for dashboard passes and the revision at which it last changed.
    pub fn pass_key(self) -> Result<(PassKey, Revision), Error> {
        self.authority_set().map(|(set, since)| (set.pass_key(), since))
    }

    fn link_key(self, code: &str) -> RowKey<LinkRecord> {
        let id = self.control.data_key().fingerprint("dashboard link", code.as_bytes());
        DASHBOARD_LINKS.key(&id)
    }

    /// Returns all nodes with their dashboard URLs.
    fn node_dashboards(self) -> Result<Vec<NodeDashboard>, Error> {
        let reservations =
            self.control.rows(&HOST_RESERVATIONS.view::<HostReservations>()).unwrap_or_default();
        let served = |node: NodeStatus| {
            let own = reservations.get(&node.id).and_then(|host| host.addresses.first());
            let url = replace_wildcard(&node.dashboard, own.copied());
            NodeDashboard { id: node.id, name: node.name, url }
        };
        Ok(self.control.rows(&NODES)?.into_values().map(served).collect())
    }
}

/// Returns the requested role, which must not exceed the caller's.
fn requested_role(request: &DashboardLinkCreate, caller: &Identity) -> Result<Role, Error> {
    let known = [Role::Viewer, Role::Operator, Role::Admin];
    let Some(role) = known.into_iter().find(|role| role.as_str() == request.role) else {
        let (value, allowed) = (request.role.clone(), "viewer, operator or admin".to_owned());
        return Err(Error::Parameter { name: "role", value, allowed });
    };
    if !caller.role.covers(role) {
        let (name, own) = (caller.name.clone(), caller.role);
        return Err(ClusterError::RoleTooHigh { name, role: own, wanted: role }.into());
    }
    Ok(role)
}

/// A node and its dashboard URL: `https://host:port`, or empty.
#[derive(Debug, Clone, PartialEq, Eq)]
struct NodeDashboard {
    id: u64,
    name: String,
    url: String,
}

/// Replaces a wildcard address in a dashboard URL with `own`, an address of that host.
fn replace_wildcard(url: &str, own: Option<IpAddr>) -> String {
    let address = url.strip_prefix("https://").and_then(|it| it.parse::<SocketAddr>().ok());
    match address.filter(|address| address.ip().is_unspecified()) {
        Some(all) => {
            let ip = own.unwrap_or(Ipv4Addr::LOCALHOST.into());
            format!("https://{}", SocketAddr::new(ip, all.port()))
        }
        None => url.to_owned(),
    }
}

/// Resolves a link's target: a node by name or id, or a literal address if it has a port. Dashboard
/// paths start with a node name; a literal address uses `own_name`, the name of this node.
fn resolve_link_target(at: &str, nodes: &[NodeDashboard], own_name: &str) -> Result<String, Error> {
    let page = |node: &NodeDashboard| format!("{}/{}", node.url, node.name);
    let others: Vec<String> =
        nodes.iter().filter(|node| !node.url.is_empty()).map(|node| node.name.clone()).collect();
    let missing = |node| Error::from(ClusterError::NoDashboard { node, others: others.clone() });
    if others.is_empty() {
        return Err(missing(None));
    }
    let by_name = nodes.iter().find(|node| node.name == at);
    if let Some(node) = by_name.or_else(|| nodes.iter().find(|node| node.id.to_string() == at)) {
        if node.url.is_empty() {
            return Err(missing(Some(node.name.clone())));
        }
        return Ok(page(node));
    }
    let address = at.strip_prefix("https://").unwrap_or(at).trim_end_matches('/');
    match host_and_port(address) {
        Some((host, Some(port))) => Ok(format!("https://{host}:{port}/{own_name}")),
        // Without a port, the host must match a node's dashboard URL.
        Some((host, None)) => {
            let url_prefix = format!("https://{host}:");
            let found = nodes.iter().find(|node| node.url.starts_with(&url_prefix));
            found.map(page).ok_or_else(|| {
                let known = nodes.iter().map(|node| node.name.clone()).collect();
                ClusterError::NoNode { node: at.to_owned(), known }.into()
            })
        }
        None => {
            let allowed =
                "a node name, or the `HOST:PORT` at which a browser can reach the node".to_owned();
            Err(Error::Parameter { name: "at", value: at.to_owned(), allowed })
        }
    }
}

/// Splits an address into its host, in URL form, and optional port.
fn host_and_port(text: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
        _ => (text, None),
    };
    let port = port.map(|port| port.parse().ok().filter(|port| *port > 0));
    let is_ipv6 = || {
        let inside = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        inside.is_some_and(|inside| inside.parse::<std::net::Ipv6Addr>().is_ok())
    };
    let is_name = !host.is_empty()
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    match port {
        Some(None) => None,
        port => (is_name || is_ipv6()).then_some((host, port.flatten())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> Vec<NodeDashboard> {
        let node = |id, name: &str, url: &str| NodeDashboard {
            id,
            name: name.to_owned(),
            url: url.to_owned(),
        };
        vec![
            node(1, "one", "https://one.example.com:8443"),
            node(2, "two", ""),
            node(3, "three", "https://10.0.0.3:9000"),
        ]
    }

    #[test]
    fn a_link_targets_an_address_that_a_browser_can_reach() {
        for (at, url) in [
            ("one", "https://one.example.com:8443/one"),
            ("3", "https://10.0.0.3:9000/three"),
            ("10.0.0.3", "https://10.0.0.3:9000/three"),
            ("wall.example.com:443", "https://wall.example.com:443/two"),
            ("https://[2001:db8::1]:8443/", "https://[2001:db8::1]:8443/two"),
        ] {
            assert_eq!(resolve_link_target(at, &nodes(), "two").unwrap(), url, "{at}");
        }
        for (at, message) in [
            ("two", "node `two` does not serve a dashboard"),
            ("four", "node `four` does not exist"),
            ("one:0", "parameter `at` cannot be `one:0`"),
            ("a/b:1", "parameter `at` cannot be `a/b:1`"),
            ("kim@one:8443", "parameter `at` cannot be `kim@one:8443`"),
            ("", "parameter `at` cannot be ``"),
        ] {
            assert_eq!(resolve_link_target(at, &nodes(), "two").unwrap_err().to_string(), message);
        }
        let error = resolve_link_target("one:8443", &nodes()[1..2], "two").unwrap_err();
        assert_eq!(error.to_string(), "no node in the cluster serves a dashboard");
    }

    #[test]
    fn a_link_names_one_address_of_the_host() {
        let own = |ip: &str| Some(ip.parse().unwrap());
        assert_eq!(
            replace_wildcard("https://0.0.0.0:8443", own("192.0.2.7")),
            "https://192.0.2.7:8443"
        );
        assert_eq!(
            replace_wildcard("https://[::]:8443", own("2001:db8::1")),
            "https://[2001:db8::1]:8443"
        );
        assert_eq!(replace_wildcard("https://0.0.0.0:8443", None), "https://127.0.0.1:8443");
        for kept in ["https://127.0.0.1:8443", "https://a.example:8443", ""] {
            assert_eq!(replace_wildcard(kept, own("192.0.2.7")), kept);
        }
    }
}
