//! Virtual service addresses: the kernel forwards each connection to a ready replica.
//!
//! The kernel translates the first packet of a connection and tracks the rest, so connections
//! neither pass through this process nor end with it. For the same reason, the table `inet
//! TAG-services` has no owning process. Its layout is described in [`table`]; updates replace only
//! what differs.
//!
//! An established connection stays with its replica after that replica is removed from the rules.
//! UDP flows and unanswered handshakes would stay too and reach nothing, so their entries are
//! deleted ([`conntrack`](super::conntrack)) and their next packet goes to another replica.
//! Connections to a node that has died are [reset](crate::reset).

mod table;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use ipnet::{IpNet, Ipv4Net};
use rtnetlink::sys::TokioSocket;
use tokio::time::Instant;

use self::table::{Table, TableLayout};
use crate::{
    HostError,
    conntrack::{Connection, Connections, Filter, Handshakes, settle_handshakes},
    firewall::nft_error,
    firewall_changes::{listen_to_firewall, next_matching},
    ip::{HairpinPorts, RouteNetlink},
    netlink::Netlink,
    nft::{self, Family},
    reconcile::{DEBOUNCE, next_notification},
    sysctl,
};

/// How long a service without a ready replica drops packets, so that clients retransmit and wait
/// for one. After that, connections are refused.
pub(crate) const NO_REPLICA_GRACE: Duration = Duration::from_secs(10);

/// The services that this host routes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceRouting {
    /// The services by virtual address.
    pub services: BTreeMap<Ipv4Addr, Service>,
    /// Bridges of the services' networks, by name.
    pub bridges: BTreeMap<String, ServiceBridge>,
    /// The overlay device, and the source address for the host's own connections to other nodes.
    pub device: Option<(String, Ipv4Addr)>,
}

/// The backends of one virtual address.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Service {
    /// The name used in the rule's comment, such as `shop/web`.
    pub name: String,
    /// The bridge whose containers may connect, in addition to the host. `None` if this host has no
    /// bridge for the network.
    pub bridge: Option<String>,
    /// Addresses of the ready replicas.
    pub replicas: BTreeSet<Ipv4Addr>,
}

/// A bridge of containers that connect to services.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceBridge {
    /// The subnets of the bridge.
    pub subnets: Vec<Ipv4Net>,
    /// Whether the overlay created the bridge. The filter setting of other bridges is not changed.
    pub is_ours: bool,
}

/// The manager of all service rules on this host.
pub struct ServiceRules {
    table: Table,
    ip: RouteNetlink,
    socket: Netlink,
    notifications: TokioSocket,
    /// Whether a firewall change was notified and our rules have not been verified since.
    needs_verify: bool,
    /// The installed state; `None` initially and after an error.
    installed: Option<(TableLayout, BTreeMap<Ipv4Addr, Service>)>,
    hairpin_ports: HairpinPorts,
}

impl fmt::Debug for ServiceRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceRules").field("made", &self.installed).finish_non_exhaustive()
    }
}

impl ServiceRules {
    /// Opens netlink in the network namespace of the calling thread. `tag` is the prefix of the
    /// table name.
    pub fn new(tag: &str) -> Result<Self, HostError> {
        Ok(Self {
            table: Table::new(tag),
            ip: RouteNetlink::open()?,
            socket: open()?,
            notifications: listen_to_firewall()?,
            needs_verify: false,
            installed: None,
            hairpin_ports: HairpinPorts::default(),
        })
    }

    /// Applies the plan atomically. Returns the bridges on which callers are masqueraded as the
    /// gateway, because replies between their containers bypass connection tracking.
    pub async fn ensure(&mut self, plan: &ServiceRouting) -> Result<BTreeSet<String>, HostError> {
        if plan.services.is_empty() {
            self.installed = None;
            remove(&mut self.socket, &self.table)?;
            self.ip.ensure_service_routes(std::iter::empty()).await?;
            return Ok(BTreeSet::new());
        }
        let masqueraded = self.prepare_bridges(plan).await?;
        let layout = TableLayout::new(plan, &masqueraded);
        let before = self.installed.take();
        let known = before
            .as_ref()
            .filter(|(installed, _)| *installed == layout)
            .map(|(_, services)| services);
        let updated = match known {
            Some(services) => {
                let changes = self.table.changes(&layout, services, &plan.services);
                changes.is_empty() || nft::commit(&mut self.socket, changes).is_ok()
            }
            None => false,
        };
        // Rewrite the whole table, also if the update failed because another program deleted part
        // of it.
        if !updated {
            let replacement = self.table.replace_all(&layout, &plan.services);
            nft::commit(&mut self.socket, replacement).map_err(|(step, source)| {
                nft_error(&format!("create table `inet {}` (step {step})", self.table.name), source)
            })?;
        }
        let before = before.map(|(_, services)| services);
        if before.as_ref().is_none_or(|before| !before.keys().eq(plan.services.keys())) {
            self.ip.ensure_service_routes(plan.services.keys().copied()).await?;
        }
        if before.as_ref() != Some(&plan.services) {
            let purge =
                |overdue: &Handshakes| Self::purge_conntrack(before.as_ref(), plan, overdue);
            if let Err(error) = settle_handshakes(purge).await {
                tracing::warn!(%error, "cannot delete conntrack entries for removed replicas");
            }
        }
        self.installed = Some((layout, plan.services.clone()));
        Ok(masqueraded)
    }

    /// Deletes the conntrack entries for removed replicas that would otherwise reach nothing.
    /// Returns the handshakes that may still be answered.
    fn purge_conntrack(
        before: Option<&BTreeMap<Ipv4Addr, Service>>,
        plan: &ServiceRouting,
        overdue: &Handshakes,
    ) -> io::Result<Handshakes> {
        let current = &plan.services;
        let is_local = |replica: IpAddr| {
            let mut subnets = plan.bridges.values().flat_map(|bridge| &bridge.subnets);
            subnets.any(|subnet| IpNet::V4(*subnet).contains(&replica))
        };
        let serves = |address: &Ipv4Addr, replica: &Ipv4Addr| {
            current.get(address).is_some_and(|service| service.replicas.contains(replica))
        };
        let removed: Option<BTreeSet<IpAddr>> = before.map(|before| {
            let changed = before.iter().filter(|(address, old)| current.get(address) != Some(old));
            let pairs = changed.flat_map(|(address, service)| {
                service.replicas.iter().filter(move |replica| !serves(address, replica))
            });
            pairs.copied().map(IpAddr::V4).collect()
        });
        let is_service = |address: &Ipv4Addr| {
            current.contains_key(address)
                || before.is_some_and(|before| before.contains_key(address))
        };
        let is_removed = |it: &Connection| match (it.address.ip(), it.replica.ip()) {
            (IpAddr::V4(address), IpAddr::V4(replica)) => {
                is_service(&address) && !serves(&address, &replica)
            }
            _ => false,
        };
        Connections::open()?.delete_stale(
            removed.as_ref(),
            Filter::All,
            is_removed,
            is_local,
            overdue,
        )
    }

    /// Passes replies between containers on one bridge through connection tracking, which must
    /// reverse the NAT. Returns the bridges where that is not possible.
    async fn prepare_bridges(
        &mut self,
        plan: &ServiceRouting,
    ) -> Result<BTreeSet<String>, HostError> {
        let filters_all = match sysctl::filters_bridges() {
            Some(all) => all,
            None => {
                nft::load_bridge_filter(&mut self.socket);
                // Loading the module enables filtering on all bridges. Disable that, so that other
                // bridges are unaffected.
                sysctl::disable_bridge_filtering();
                false
            }
        };
        let can_filter = sysctl::filters_bridges().is_some();
        let links = self.ip.links().await?;
        let (mut masqueraded, mut filtered) = (BTreeSet::new(), Vec::new());
        for (name, bridge) in &plan.bridges {
            let Some(link) = links.iter().find(|link| link.name == *name) else { continue };
            let is_filtered = filters_all
                || (can_filter && bridge.is_ours && self.ip.filter_bridge(name).await.is_ok());
            if !is_filtered {
                masqueraded.insert(name.clone());
                continue;
            }
            filtered.push(link);
        }
        self.hairpin_ports.enable(&self.ip, &links, filtered).await;
        Ok(masqueraded)
    }

    /// Waits until another program has changed our rules. The next [`ensure`](Self::ensure)
    /// recreates them.
    pub async fn wait_for_drift(&mut self) -> Result<(), HostError> {
        loop {
            if !self.needs_verify {
                let (own, name) = (self.socket.port_id(), &self.table.name);
                let is_foreign = |sender, table: &str| sender != own && table == name;
                let notice = next_matching(&mut self.notifications, is_foreign).await;
                notice.map_err(|source| HostError::Open { family: "netfilter", source })?;
                self.needs_verify = true;
            }
            let end = Instant::now() + DEBOUNCE;
            while tokio::time::timeout_at(end, next_notification(&mut self.notifications))
                .await
                .is_ok()
            {}
            self.needs_verify = false;
            let Some((layout, services)) = &self.installed else { continue };
            let is_intact = self.table.is_intact(&mut self.socket, layout, services);
            if !is_intact.map_err(|source| nft_error("list virtual IP rules", source))? {
                self.installed = None;
                return Ok(());
            }
        }
    }
}

fn open() -> Result<Netlink, HostError> {
    Netlink::netfilter().map_err(|source| HostError::Open { family: "netfilter", source })
}

fn remove(socket: &mut Netlink, table: &Table) -> Result<(), HostError> {
    let tables = nft::tables(socket, Family::Inet);
    if tables.is_ok_and(|tables| tables.contains(&table.name)) {
        let action = format!("delete table `inet {}`", table.name);
        nft::commit(socket, vec![nft::delete_table(Family::Inet, &table.name)])
            .map_err(|(_, source)| nft_error(&action, source))?;
    }
    Ok(())
}

/// Removes all service rules, including those of an earlier process, and disables filtering on
/// their bridges.
pub(crate) async fn remove_all(tag: &str, ip: &RouteNetlink) -> Result<(), HostError> {
    let (mut socket, table) = (open()?, Table::new(tag));
    let bridges = table.bridges(&mut socket).unwrap_or_default();
    remove(&mut socket, &table)?;
    for name in bridges {
        // The bridge may be gone, or may have been filtered through the global sysctl.
        let _ = ip.unfilter_bridge(&name).await;
    }
    Ok(())
}
