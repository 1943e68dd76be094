//! Published ports on every node: the kernel forwards each connection to a ready replica, here or on
//! another node.
//!
//! ```text
//! client --> entry node: DNAT to a transit address ==overlay==> target node: DNAT to the replica
//! client <-- entry node: conntrack <==overlay== target node: packet mark, routing table 5154
//! ```
//!
//! As with [`services`](crate::services), connections neither pass through this process nor end with
//! it, so the table `inet TAG-ports` has no owning process. [`table`] describes its rules, [`routes`]
//! the way between nodes, [`foreign`] the way past Docker's firewall, and [`cleanup`] what happens to
//! connections when their target is removed.

mod cleanup;
mod foreign;
mod plan;
mod routes;
mod table;

use std::{collections::BTreeSet, fmt, net::IpAddr, sync::LazyLock};

use rtnetlink::sys::TokioSocket;
use smr_mesh::{NodeNumber, PortRouting, TRANSIT_RANGE, Transport};
use tokio::time::{Instant, sleep_until};

use self::{
    cleanup::Translations,
    foreign::Accepted,
    plan::{Difference, HostSupport, PortPlan, has_v6_targets},
};
use crate::{
    EnsureOutcome, HostError, Warning,
    conntrack::settle_handshakes,
    firewall::{self, commit, nft_error},
    firewall_changes::{listen_to_firewall, next_matching},
    ip::{HairpinPorts, Link, RouteNetlink, TransitRoutes},
    netlink::Netlink,
    nft::{self, Family},
    reconcile::POLL_INTERVAL,
    route_changes::RouteChanges,
    sysctl,
};

/// The bit of the connection mark that our rules set on the connections they translate.
pub(crate) const CONNECTION_MARK: u32 = 0x0100_0000;

/// The bit of the packet mark that selects the routing table for transit. It differs from
/// [`CONNECTION_MARK`], because programs such as `wg-quick` copy connection marks to packets.
const PACKET_MARK: u32 = 0x0200_0000;

/// Whether rules may change addresses without NAT. Linux refuses that in user namespaces.
static REWRITES_ADDRESSES: LazyLock<bool> = LazyLock::new(|| {
    let changes = table::alias_probe().replace_all("smr-probe", &[]);
    firewall::open().is_ok_and(|mut socket| nft::check(&mut socket, changes).is_ok())
});

const fn protocol_number(transport: Transport) -> u8 {
    match transport {
        Transport::Tcp => 6,
        Transport::Udp => 17,
    }
}

/// The manager of the rules and routes for published ports on this host.
pub struct PortRules {
    /// The name of the table, and the tag of our rules in other tables.
    name: String,
    socket: Netlink,
    firewall_changes: TokioSocket,
    route_changes: RouteChanges,
    /// When to verify the host next. A notification brings this forward.
    verify_at: Instant,
    state: State,
    hairpin_ports: HairpinPorts,
}

enum State {
    /// Initially, after an error and after another program changed the table.
    Unknown,
    /// Nothing of ours is on the host.
    Absent,
    Installed(Box<Installed>),
}

struct Installed {
    routing: PortRouting,
    support: HostSupport,
    accepted: Accepted,
}

impl Installed {
    fn plan(&self) -> PortPlan<'_> {
        PortPlan::new(&self.routing, self.support)
    }
}

impl fmt::Debug for PortRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PortRules").field("name", &self.name).finish_non_exhaustive()
    }
}

impl PortRules {
    /// Opens netlink in the network namespace of the calling thread. `tag` is the prefix of the
    /// table name.
    pub fn new(tag: &str) -> Result<Self, HostError> {
        Ok(Self {
            name: table_name(tag),
            socket: firewall::open()?,
            firewall_changes: listen_to_firewall()?,
            route_changes: RouteChanges::listen()?,
            verify_at: Instant::now() + POLL_INTERVAL,
            state: State::Unknown,
            hairpin_ports: HairpinPorts::default(),
        })
    }

    /// Applies the plan. The rules change atomically, also when they replace those of an earlier
    /// process. A plan without ports, replicas and remote backends removes everything.
    ///
    /// A node relays transit packets for other nodes only while it has rules, so set
    /// `has_remote_backends` on all nodes as long as any node needs transit.
    pub async fn ensure(&mut self, routing: &PortRouting) -> Result<EnsureOutcome, HostError> {
        let mut outcome = EnsureOutcome::default();
        let before = std::mem::replace(&mut self.state, State::Unknown);
        let has_ports = !routing.ports.is_empty() || !routing.paused.is_empty();
        if !has_ports && routing.replicas.is_empty() && !routing.has_remote_backends {
            if !matches!(before, State::Absent) {
                remove(&mut self.socket, &self.name, &RouteNetlink::open()?, &mut outcome).await?;
            }
            self.state = State::Absent;
            return Ok(outcome);
        }
        let before = match before {
            State::Installed(installed) => Some(installed),
            State::Unknown | State::Absent => None,
        };
        // The way must be open before the first connection is sent along it.
        let (support, own_addresses) =
            ensure_routes(routing, &mut self.hairpin_ports, &mut outcome).await?;
        let plan = PortPlan::new(routing, support);
        let accepted = Accepted {
            v4: true,
            v6: has_v6_targets(routing),
            relay_v6: plan.transit.filter(|_| plan.has_transit_v6).map(|it| it.device.clone()),
        };
        if before.as_ref().is_none_or(|before| before.accepted != accepted) {
            foreign::ensure(&mut self.socket, &self.name, &accepted, &mut outcome).await?;
        }
        outcome.warnings.extend(foreign::firewalld_warning(&mut self.socket));
        let before = before.as_deref().map(Installed::plan);
        let difference = before.and_then(|before| Difference::between(&before, &plan));
        let only = difference.as_ref();
        let (before, changed) =
            (before.map(|it| PortPlan { only, ..it }), PortPlan { only, ..plan });
        self.write_table(&changed, before.as_ref(), &mut outcome)?;
        purge_conntrack(&changed, before.as_ref(), &own_addresses).await;
        let installed = Installed { routing: routing.clone(), support, accepted };
        self.state = State::Installed(Box::new(installed));
        Ok(outcome)
    }

    fn write_table(
        &mut self,
        plan: &PortPlan<'_>,
        before: Option<&PortPlan<'_>>,
        outcome: &mut EnsureOutcome,
    ) -> Result<(), HostError> {
        let name = &self.name;
        if let Some(before) = before {
            let changes = table::ruleset(plan).changes_from(name, &table::ruleset(before));
            if changes.is_empty() {
                return Ok(());
            }
            // An update fails if another program deleted part of the table.
            if nft::commit(&mut self.socket, changes).is_ok() {
                outcome.changes.push(format!("firewall table `inet {name}` updated"));
                return Ok(());
            }
        }
        let ruleset = table::ruleset(&PortPlan { only: None, ..*plan });
        let changes = ruleset.replace_all(name, &table::CHAINS);
        commit(&mut self.socket, &format!("create table `inet {name}`"), changes)?;
        outcome.changes.push(format!("firewall table `inet {name}` created"));
        Ok(())
    }

    /// Ends the connections that this node forwarded to a node that died, and returns their number.
    /// TCP clients are reset, including idle ones; UDP flows move to another target.
    ///
    /// Remove the node from the plan first. Do not call this for a node whose process merely
    /// restarts: its connections would resume.
    pub fn reset_connections_to(&self, node: NodeNumber) -> Result<usize, HostError> {
        cleanup::reset_connections_to(node)
            .map_err(|source| nft_error("delete the connections to a node", source))
    }

    /// Waits until the host has stopped matching the last plan: another program changed our rules or
    /// routes, or the overlay device was recreated. Call [`ensure`](Self::ensure) afterwards.
    ///
    /// This is cancel safe.
    pub async fn wait_for_drift(&mut self) -> Result<(), HostError> {
        if !matches!(self.state, State::Installed(_)) {
            return std::future::pending().await;
        }
        loop {
            // Verifying lists all rules, which would delay the next change after each of our own.
            let own = self.socket.port_id();
            let notified = tokio::select! {
                result = next_matching(&mut self.firewall_changes, |sender, _| sender != own) => result,
                result = self.route_changes.next() => result,
                () = sleep_until(self.verify_at) => Ok(()),
            };
            notified.map_err(|source| HostError::Open { family: "netfilter", source })?;
            self.verify_at = Instant::now();
            self.route_changes.debounce(&mut self.firewall_changes).await;
            // On an error, `ensure` starts over and reports it if it persists.
            let has_drifted = self.verify().await.unwrap_or_else(|_| {
                self.state = State::Unknown;
                true
            });
            self.verify_at = Instant::now() + POLL_INTERVAL;
            if has_drifted {
                return Ok(());
            }
        }
    }

    /// Compares the table, and restores routes and foreign rules. Returns whether anything differed.
    async fn verify(&mut self) -> Result<bool, HostError> {
        let State::Installed(installed) = &self.state else { return Ok(true) };
        let is_intact = table::ruleset(&installed.plan()).is_intact(&mut self.socket, &self.name);
        if !is_intact.map_err(|source| nft_error("list the rules for published ports", source))? {
            self.state = State::Unknown;
            return Ok(true);
        }
        let mut outcome = EnsureOutcome::default();
        let (support, _) =
            ensure_routes(&installed.routing, &mut self.hairpin_ports, &mut outcome).await?;
        foreign::ensure(&mut self.socket, &self.name, &installed.accepted, &mut outcome).await?;
        Ok(support != installed.support || !outcome.changes.is_empty())
    }
}

pub(crate) fn table_name(tag: &str) -> String {
    format!("{tag}-ports")
}

/// Sets the routes and interface settings. Returns what the host supports, and its addresses.
async fn ensure_routes(
    routing: &PortRouting,
    hairpin_ports: &mut HairpinPorts,
    outcome: &mut EnsureOutcome,
) -> Result<(HostSupport, BTreeSet<IpAddr>), HostError> {
    // A new connection each time: a list of rules that was cancelled midway would block the next one.
    let ip = RouteNetlink::open()?;
    let (links, addresses) = (ip.links().await?, ip.indexed_addresses().await?);
    let mut support = HostSupport::default();
    if routing.transit.is_some() {
        let range = ipnet::IpNet::V4(TRANSIT_RANGE);
        let own = addresses.iter().map(|(_, own)| *own).find(|own| range.contains(&own.addr()));
        let conflict = own.or(ip.route_within(range).await?);
        outcome.warnings.extend(conflict.map(Warning::TransitRangeInUse));
        support.is_range_free = conflict.is_none();
    }
    let device = routing.transit.as_ref().map_or("default", |path| &path.device);
    support.forwards_v6 = sysctl::forwards_ipv6(device);
    if has_v6_targets(routing) {
        support.rewrites_addresses = *REWRITES_ADDRESSES;
        outcome.warnings.extend((!support.forwards_v6).then_some(Warning::RelayingIpv6));
    }
    let plan = PortPlan::new(routing, support);
    if let Some(path) = plan.transit.filter(|path| path.keeps_client_address) {
        sysctl::validate_sources_by_mark(&path.device, outcome);
    }
    sysctl::warn_forwarding("all", outcome);
    let routes = routes::transit_routes(&plan, &links, &addresses, &mut outcome.warnings);
    ip.ensure_transit_routes(routes, outcome).await?;

    let replicas = plan.local_replicas();
    let filters_all = sysctl::filters_bridges() == Some(true);
    let has_replica = |link: &Link| {
        let mut subnets = routing.bridges.get(&link.name).into_iter().flatten();
        subnets.any(|subnet| replicas.iter().any(|replica| subnet.contains(replica)))
    };
    let bridges = links.iter().filter(|it| (filters_all || it.is_filtered) && has_replica(it));
    hairpin_ports.enable(&ip, &links, bridges.collect()).await;
    Ok((support, addresses.iter().map(|(_, own)| own.addr()).collect()))
}

async fn purge_conntrack(
    plan: &PortPlan<'_>,
    before: Option<&PortPlan<'_>>,
    own_addresses: &BTreeSet<IpAddr>,
) {
    let (changed, before) = (Translations::new(plan), before.map(Translations::new));
    let before = before.as_ref();
    let purge = async {
        changed.delete_untranslated(before, own_addresses)?;
        if before.is_some_and(|before| before.is_subset(&changed)) {
            return Ok(());
        }
        // A removed target can still serve other ports, whose connections must stay.
        let translations = Translations::new(&PortPlan { only: None, ..*plan });
        settle_handshakes(|overdue| translations.delete_stale(before, overdue)).await
    };
    if let Err(error) = purge.await {
        tracing::warn!(%error, "cannot delete conntrack entries for removed targets");
    }
}

async fn remove(
    socket: &mut Netlink,
    name: &str,
    ip: &RouteNetlink,
    outcome: &mut EnsureOutcome,
) -> Result<(), HostError> {
    // A kernel without nf_tables has never had our rules.
    let Ok(tables) = nft::tables(socket, Family::Inet) else { return Ok(()) };
    if tables.iter().any(|table| table == name) {
        let action = format!("delete table `inet {name}`");
        commit(socket, &action, vec![nft::delete_table(Family::Inet, name)])?;
        outcome.changes.push(format!("firewall table `inet {name}` deleted"));
        let empty = PortRouting::default();
        purge_conntrack(&PortPlan::new(&empty, HostSupport::default()), None, &BTreeSet::new())
            .await;
    }
    foreign::ensure(socket, name, &Accepted::default(), outcome).await?;
    ip.ensure_transit_routes(TransitRoutes::default(), outcome).await
}

/// Removes all rules and routes for published ports, including those of an earlier process.
pub(crate) async fn remove_all(tag: &str, ip: &RouteNetlink) -> Result<(), HostError> {
    remove(&mut firewall::open()?, &table_name(tag), ip, &mut EnsureOutcome::default()).await
}
