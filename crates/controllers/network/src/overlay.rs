//! Keeps this node's subnet, overlay device and host configuration in line with the keyspace.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, PoisonError},
    time::Duration,
};

use futures_util::future::BoxFuture;
use ipnet::Ipv4Net;
use smr_agent::{CLUSTER, CLUSTER_GROUP, ClusterNetwork, HostPorts};
use smr_control::{Control, NetworkState, Reflector};
use smr_host_net::{Bridge, ClosedPort, HostNet, HostPlan, Warning, closed_ports};
use smr_keyspace::{HEALTH, LINK_REPORTS, OBJECTS, flannel_range};
use smr_mesh::{
    HostPort, LinkReport, NextHops, Plan, PlanInput, PublicKey, Transport, plan,
    rotation::secondary_keys,
};
use smr_model::{Health, Kind, TroubleSubject};
use smr_overlay::device::{Event, PeerConfig, PeerStatus};
use tokio::{
    sync::{Notify, broadcast, watch},
    task::JoinHandle,
};

use crate::{
    NetworkContext, backend, error_chain::error_chain, keys::Keys, lease, networks,
    node_subnet::NodeSubnet, own_ports::overlay_port, rotation::Rotation, status::publish,
    tunnel::TunnelDevice,
};

/// The retry delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The debounce delay for link reports.
const REPORT_DEBOUNCE: Duration = Duration::from_millis(100);
/// The polling interval for kernel WireGuard's peer counters.
const KERNEL_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until the node stops.
pub(crate) async fn run(context: NetworkContext, published: watch::Receiver<HostPorts>) {
    tokio::select! {
        () = run_overlay(&context, published) => {}
        // Create the object even before there is a subnet, so that containers wait for it instead
        // of joining another network with that name.
        () = maintain_cluster_object(&context.control) => {}
    }
}

async fn run_overlay(configured: &NetworkContext, mut published: watch::Receiver<HostPorts>) {
    let stop = configured.stop.clone();
    loop {
        let choose_port =
            |published: &HostPorts| overlay_port(&configured.config.overlay, published);
        let port = choose_port(&published.borrow_and_update());
        let context = &with_port(configured, port);
        let mut mesh = tokio::select! {
            () = stop.cancelled() => return,
            mesh = start_mesh(context) => mesh,
        };
        // Without a device, retry periodically: the missing module or port can become available
        // without notification.
        let lacks_device = mesh.tunnel.is_none()
            && backend::for_kind(context.config.overlay.backend).is_encrypted();
        let deleted = Arc::clone(&mesh.deleted);
        let is_stopped = tokio::select! {
            () = stop.cancelled() => true,
            () = mesh.follow() => true,
            () = tokio::time::sleep(RETRY_DELAY * 10), if lacks_device => false,
            true = async { published.wait_for(|it| choose_port(it) != port).await.is_ok() } => false,
            () = deleted.notified() => {
                let interface = &context.config.overlay.interface;
                tracing::warn!("interface `{interface}` was deleted, recreating it");
                false
            }
        };
        mesh.shutdown().await;
        if is_stopped {
            return;
        }
    }
}

/// Returns the context with the port actually in use. If the port has moved, `net status` reports
/// which one to open.
fn with_port(configured: &NetworkContext, port: u16) -> NetworkContext {
    let default_port = configured.config.overlay.port;
    let moved = (port != default_port).then(|| {
        format!(
            "a replica publishes UDP port {default_port}, so this node uses UDP port {port}: open that port in your \
             firewalls, or set `overlay.port`"
        )
    });
    configured.shared.set_problems("moved port", moved.into_iter().collect());
    configured.shared.set_overlay_port(port);
    let mut context = configured.clone();
    context.config.overlay.port = port;
    context
}

/// Leases the subnet and sets up as much of the overlay as the machine supports.
async fn start_mesh(context: &NetworkContext) -> Mesh {
    let overlay = &context.config.overlay;
    let host = match HostNet::new(&overlay.interface) {
        Ok(host) => Some(Arc::new(host)),
        Err(error) => {
            context.shared.set_problems("host", vec![error_chain(&error)]);
            None
        }
    };
    let keys = load_keys(context).await;
    let node_subnet = acquire_subnet(context, host.as_deref(), &keys).await;
    context.shared.set_problems("lease", Vec::new());
    context.shared.set_host(host.clone());
    lease::publish_subnet(context, &node_subnet);

    let announced = context.control.network().own_announcement().ok().flatten().map(|own| own.keys);
    let (key, other) = keys.device_keys(announced.as_ref());
    let backend = backend::for_kind(overlay.backend);
    let tunnel = backend.create_device(context, host.as_deref(), &node_subnet, &key).await;
    backend::warn_if_unencrypted(overlay.backend);
    let events = match tunnel.as_deref() {
        Some(TunnelDevice::Userspace(device)) => {
            device.set_keys(key, other);
            Some(device.events())
        }
        _ => None,
    };

    let (applied, applied_rx) = watch::channel(0);
    let rotation = backend.is_encrypted().then(|| {
        let (keys, tunnel) = (Arc::clone(&keys), tunnel.clone());
        tokio::spawn(Rotation::new(context.clone(), keys, tunnel, applied_rx).run())
    });
    context.shared.set_tunnel(tunnel.clone());

    let (plans, plans_rx) = watch::channel(None);
    let deleted = Arc::new(Notify::new());
    let (on_deleted, has_device) = (Arc::clone(&deleted), tunnel.is_some());
    let host_task =
        host.clone().map(|host| spawn_host_task(context, host, plans_rx, on_deleted, has_device));

    Mesh {
        context: context.clone(),
        node_subnet,
        keys,
        rotation,
        applied,
        secondary_keys: BTreeMap::new(),
        needs_lease_retry: false,
        host,
        tunnel,
        events,
        plans,
        host_task,
        deleted,
        report: LinkReport::default(),
        silent: BTreeSet::new(),
        deaf: BTreeSet::new(),
        roamed: BTreeMap::new(),
        down: BTreeSet::new(),
        down_subnets: Vec::new(),
        plan: Plan::default(),
        hops: NextHops::default(),
        is_report_stored: false,
    }
}

/// Loads this node's keys, retrying until it succeeds.
async fn load_keys(context: &NetworkContext) -> Arc<Keys> {
    loop {
        match Keys::load(&context.config.data.dir) {
            Ok(keys) => return Arc::new(keys),
            Err(error) => context.shared.set_problems("key", vec![format!("{error:#}")]),
        }
        tokio::time::sleep(RETRY_DELAY * 10).await;
    }
}

/// Leases this node's subnet, retrying until it succeeds.
async fn acquire_subnet(
    context: &NetworkContext,
    host: Option<&HostNet>,
    keys: &Keys,
) -> NodeSubnet {
    loop {
        match lease::acquire_at_startup(&context.config, &context.control, host, keys).await {
            Ok(node_subnet) => return node_subnet,
            Err(error) => {
                let text = format!("{error:#}");
                context.shared.node_network.send_if_modified(|node_network| {
                    let missing = ClusterNetwork::Missing(text.clone());
                    let changed = node_network.cluster != missing;
                    node_network.cluster = missing;
                    changed
                });
                context.shared.set_problems("lease", vec![text]);
                publish(&context.shared.lacks_overlay, true);
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Spawns the task that keeps the host's network in line with `plans`.
fn spawn_host_task(
    context: &NetworkContext,
    host: Arc<HostNet>,
    plans: watch::Receiver<Option<HostPlan>>,
    on_deleted: Arc<Notify>,
    has_device: bool,
) -> JoinHandle<()> {
    let overlay = &context.config.overlay;
    let backend = backend::for_kind(overlay.backend);
    let shared = Arc::clone(&context.shared);
    let interface = overlay.interface.clone();
    tokio::spawn(async move {
        // Another backend may have left its device behind.
        if backend.allows_admin_routes()
            && let Err(error) = host.remove_device(&interface).await
        {
            tracing::warn!(error = %error_chain(&error), "cannot remove interface `{interface}`");
        }

        let report = |outcome: Result<smr_host_net::EnsureOutcome, _>| {
            if !backend.is_encrypted() {
                shared.set_tunnel(outcome.is_ok().then(|| Arc::new(TunnelDevice::Routes)));
            }
            let outcome = match &outcome {
                Ok(result) => {
                    for change in &result.changes {
                        tracing::info!("host network: {change}");
                    }
                    let is_gone = |it: &Warning| matches!(it, Warning::NoDevice(_));
                    if has_device && result.warnings.iter().any(is_gone) {
                        on_deleted.notify_one();
                    }
                    shared.set_lost_bridges(backend::lost_bridges(result));
                    Ok(backend::warnings(result, shared.has_problem("device")))
                }
                Err(error) => Err((error, error_chain(error))),
            };
            shared.set_host_outcome("host", outcome);
        };
        if let Err(error) = host.maintain(plans, report).await {
            shared.set_host_outcome("host", Err((&error, error_chain(&error))));
        }
    })
}

/// Creates the object of the `cluster` network, and recreates it whenever it is deleted.
async fn maintain_cluster_object(control: &Control) {
    let key = OBJECTS.key(smr_agent::cluster_network());
    let mut changes = Reflector::new(control.store(), [key.range()]);
    loop {
        changes.changed().await;
        while let Err(error) =
            control.network().ensure_cluster_network(CLUSTER_GROUP, CLUSTER).await
        {
            tracing::debug!(%error, "cannot create the `cluster` network object yet");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// The state of the running overlay.
struct Mesh {
    context: NetworkContext,
    node_subnet: NodeSubnet,
    keys: Arc<Keys>,
    rotation: Option<JoinHandle<()>>,
    /// The revision last applied to the device.
    applied: watch::Sender<u64>,
    /// The second keys of nodes that are rotating, mapped to their current keys.
    secondary_keys: BTreeMap<PublicKey, PublicKey>,
    /// Whether the last attempt to retake the lease failed.
    needs_lease_retry: bool,
    host: Option<Arc<HostNet>>,
    tunnel: Option<Arc<TunnelDevice>>,
    events: Option<broadcast::Receiver<Event>>,
    plans: watch::Sender<Option<HostPlan>>,
    host_task: Option<JoinHandle<()>>,
    /// Notified when another program deletes the device.
    deleted: Arc<Notify>,
    report: LinkReport,
    /// The nodes that do not reply.
    silent: BTreeSet<u64>,
    /// The nodes that report this one as silent. Behind a firewall, their own packets still arrive here.
    deaf: BTreeSet<u64>,
    /// The observed endpoints of nodes.
    roamed: BTreeMap<u64, std::net::SocketAddr>,
    down: BTreeSet<u64>,
    /// The subnets of the nodes that are down.
    down_subnets: Vec<(u64, Ipv4Net)>,
    plan: Plan,
    hops: NextHops,
    /// Whether `report` has been stored.
    is_report_stored: bool,
}

impl Mesh {
    async fn follow(&mut self) {
        let mut ticker = tokio::time::interval(KERNEL_POLL_INTERVAL);
        let is_kernel = matches!(self.tunnel.as_deref(), Some(TunnelDevice::Kernel(_)));
        let objects = OBJECTS.of_kind(Kind::Network).range();
        let ranges = [flannel_range(), LINK_REPORTS.range(), HEALTH.range(), objects];
        let store = self.context.control.store();
        let mut changes = Reflector::new(store, ranges);
        let mut storing: Option<BoxFuture<'static, Option<LinkReport>>> = None;
        let mut lacks_ipv6_forwarding = self.context.shared.lacks_ipv6_forwarding.subscribe();
        loop {
            self.publish_lost_nodes();
            let is_idle = storing.is_none();
            let stored = async {
                match &mut storing {
                    Some(storing) => storing.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = changes.changed() => self.update().await,
                Ok(()) = lacks_ipv6_forwarding.changed() => self.update().await,
                _ = ticker.tick(), if is_kernel => {
                    if self.poll_kernel_peers() {
                        self.update().await;
                    }
                }
                event = next_event(&mut self.events) => {
                    if self.handle_event(event) {
                        self.update().await;
                    }
                    self.diagnose_blocked_port().await;
                }
                () = tokio::time::sleep(RETRY_DELAY), if self.needs_lease_retry => self.update().await,
                stored = stored => {
                    storing = None;
                    self.is_report_stored = stored.as_ref() == Some(&self.report);
                }
                () = tokio::time::sleep(REPORT_DEBOUNCE), if !self.is_report_stored && is_idle => {
                    storing = Some(self.store_link_report());
                }
            }
        }
    }

    /// A node that is merely unreachable may be restarting, and one that is merely down may have lost
    /// only its link to the leader. Only our own device detects the former within seconds.
    fn publish_lost_nodes(&self) {
        let unreachable = self.hops.unreachable(&(&self.silent | &self.deaf));
        let detects_silence = matches!(self.tunnel.as_deref(), Some(TunnelDevice::Userspace(_)));
        let dead =
            self.down_subnets.iter().filter(|it| !detects_silence || unreachable.contains(&it.0));
        publish(&self.context.shared.dead_subnets, dead.map(|it| it.1).collect());
        self.context.shared.set_troubles("overlay", self.troubles(&unreachable));
        self.context.shared.set_unreachable_nodes(unreachable);
    }

    /// Describes the nodes that are up and do not answer this one, and that no relay reaches.
    fn troubles(&self, unreachable: &BTreeSet<u64>) -> Vec<(TroubleSubject, String)> {
        let describe = |peer: &smr_mesh::Peer| {
            let node =
                peer.node.filter(|node| unreachable.contains(node) && !self.down.contains(node))?;
            let own_port = self.context.config.overlay.port;

            let message = match peer.endpoint {
                Some(address) => {
                    format!("UDP traffic between its port {own_port} and {address} is lost")
                }
                None => format!("UDP traffic of its port {own_port} is lost"),
            };
            Some((TroubleSubject::Overlay { peer: node }, message))
        };
        self.plan.peers.values().filter_map(describe).collect()
    }

    /// Applies the keyspace state to the device and host, together with this node's local link
    /// report. The local report is needed because a node that is partitioned from the leader cannot
    /// store it.
    async fn update(&mut self) {
        self.reconcile().await;
        if self.update_link_report() {
            self.reconcile().await;
        }
    }

    async fn reconcile(&mut self) {
        let (state, health) = match (
            self.context.control.network().state(),
            self.context.control.nodes().node_health(),
        ) {
            (Ok(state), Ok(health)) => (state, health),
            (Err(error), _) | (_, Err(error)) => {
                tracing::warn!(%error, "the overlay cannot read the cluster state");
                return;
            }
        };

        let down: BTreeSet<u64> = health
            .iter()
            .filter(|(_, health)| health.state == Health::Down)
            .map(|(id, _)| *id)
            .collect();
        let members = self.context.control.nodes().members().unwrap_or_default();
        let restricted = members.iter().filter(|it| it.restricted).map(|it| it.id).collect();

        self.ensure_lease(&state).await;
        let config = state.config.clone().unwrap_or_else(|| self.node_subnet.network.clone());
        let me = self.context.control.node_id();

        let deaf = state.reports.iter().filter(|(_, report)| report.unreachable.contains(&me));
        self.deaf = deaf.map(|(node, _)| *node).collect();
        let mut reports = state.reports.clone();
        if !self.report.unreachable.is_empty() {
            // Only add to the stored report. A link counts as restored once the keyspace says so,
            // so that both ends switch back together.
            let own = reports.entry(me).or_default();
            own.unreachable.extend(&self.report.unreachable);
        }
        let view = PlanInput {
            restricted: &restricted,
            me,
            config: &config,
            leases: &state.leases,
            reports: &reports,
            down: &down,
        };

        let mut plan = plan(&view);
        let secondary = secondary_keys(&state.leases, me);
        let hops = NextHops::new(&view, &plan);
        self.apply(&plan, &hops, &secondary, &down);
        self.applied.send_replace(state.revision);

        let routes = config.networks();
        let mut bridges = vec![Bridge {
            name: self.context.config.overlay.bridge(),
            subnets: self.node_subnet.subnet.networks().collect(),
            ..Bridge::default()
        }];
        let overlays = self.context.control.network().overlay_networks().unwrap_or_default();
        let interface = &self.context.config.overlay.interface;
        bridges.extend(networks::bridges(interface, me, &state, &overlays));
        let mut host_plan = HostPlan {
            device: self.context.config.overlay.interface.clone(),
            addresses: self.node_subnet.subnet.device_addresses(),
            mtu: self.node_subnet.mtu,
            max_segment: self.node_subnet.max_segment,
            routes: plan.routes.clone(),
            cidrs: routes,
            bridges,
            device_only: true,
            masquerade: false,
            vxlan: None,
            gateways: Vec::new(),
        };

        let backend = backend::for_kind(self.context.config.overlay.backend);
        let routed = backend.adapt_plan(self.node_subnet.public, &view, &mut plan, &mut host_plan);
        self.context.shared.set_routed_peers(routed);

        let lacks_device = self.tunnel.is_none() && backend.is_encrypted();
        let has_old_range = self.needs_lease_retry && config != self.node_subnet.network;
        publish(&self.context.shared.lacks_overlay, lacks_device || has_old_range);
        let transit = backend::transit_path(backend, &self.node_subnet, &view, &host_plan);
        self.context.shared.set_transit_path(transit.filter(|_| !lacks_device));

        // Only WireGuard passes NAT, and without its device these addresses would follow the default route.
        let devices = self.tunnel.as_ref().map(|_| smr_mesh::device_addresses(&view));
        publish(&self.context.shared.device_addresses, devices.unwrap_or_default());

        self.plans.send_if_modified(|current| {
            let changed = current.as_ref() != Some(&host_plan);
            *current = Some(host_plan);
            changed
        });

        self.context.shared.set_plan(plan.clone());
        self.plan = plan;
        self.hops = hops;
        let subnets = state.leases.iter().filter_map(|(key, it)| Some((it.node()?, key.v4)));
        self.down_subnets = subnets.filter(|it| it.0 != me && down.contains(&it.0)).collect();
        self.down = down;
        if self.secondary_keys != secondary {
            self.secondary_keys = secondary;
            // Events for a key that was not yet current matched no node, so reread the device's
            // status.
            self.handle_event(None);
        }
    }

    fn apply(
        &self,
        plan: &Plan,
        hops: &NextHops,
        secondary: &BTreeMap<PublicKey, PublicKey>,
        down: &BTreeSet<u64>,
    ) {
        let Some(tunnel) = self.tunnel.as_deref() else { return };
        match tunnel {
            TunnelDevice::Userspace(device) => {
                if *plan != self.plan || *hops != self.hops || *secondary != self.secondary_keys {
                    device.apply(&PeerConfig::with_secondary_keys(
                        &hops.add_transit(plan),
                        secondary,
                    ));
                }
                // Handshake immediately with nodes that have come back up, and with those that have
                // gone down: an idle link would not notice that for half a minute.
                let is_in_doubt =
                    |node: u64| match (self.down.contains(&node), down.contains(&node)) {
                        (false, true) => !self.silent.contains(&node),
                        (was_down, is_down) => was_down && !is_down,
                    };
                for (key, _) in plan.peers.iter().filter(|it| it.1.node.is_some_and(is_in_doubt)) {
                    device.force_handshake(&(*key).into());
                }
            }
            TunnelDevice::Kernel(kernel) => {
                let mut kernel = kernel.lock().unwrap_or_else(PoisonError::into_inner);
                match kernel.apply(&hops.add_transit(plan)) {
                    Ok(()) => self.context.shared.set_problems("device", Vec::new()),
                    Err(error) => {
                        self.context.shared.set_problems("device", vec![error_chain(&error)])
                    }
                }
            }
            TunnelDevice::Routes => {}
        }
    }

    /// Retakes the lease if it was removed or the configuration changed, keeping the subnet if it
    /// is still free.
    async fn ensure_lease(&mut self, state: &NetworkState) {
        let me = self.context.control.node_id();
        let is_held =
            state.leases.get(&self.node_subnet.subnet).and_then(smr_mesh::Lease::node) == Some(me);
        let changed = state.config.as_ref().filter(|config| **config != self.node_subnet.network);
        if (is_held && changed.is_none()) || self.context.control.nodes().is_removed(me) {
            // An attempt that seemed to fail may have been committed after all.
            if std::mem::take(&mut self.needs_lease_retry) {
                self.context.shared.set_problems("lease", Vec::new());
            }
            return;
        }
        if changed.is_none() {
            tracing::warn!(subnet = %self.node_subnet.subnet, "this node's subnet lease was lost, reacquiring it");
        }
        let (config, host) = (&self.context.config, self.host.as_deref());
        let range = self.node_subnet.network.network;
        let acquiring = lease::acquire(config, &self.context.control, host, &self.keys, range);
        match acquiring.await {
            Ok(acquired) => {
                self.context.shared.set_problems("lease", Vec::new());
                lease::publish_subnet(&self.context, &acquired);
                if acquired.network != self.node_subnet.network {
                    let (range, subnet) = (acquired.network.network, acquired.subnet.v4);
                    tracing::info!(
                        "the network range changed to `{range}`; this node's subnet is `{subnet}`"
                    );
                }
                self.node_subnet = acquired;
                self.needs_lease_retry = false;
            }
            Err(error) => {
                self.needs_lease_retry = true;
                let text = format!("{error:#}");
                if changed.is_some() {
                    // Hold back new containers: addresses from the previous range would reach
                    // nothing.
                    self.context.shared.node_network.send_modify(|node_network| {
                        node_network.cluster = ClusterNetwork::Missing(text.clone());
                    });
                }
                self.context.shared.set_problems("lease", vec![text]);
            }
        }
    }

    /// Handles a device event, or resynchronizes for `None`. Returns whether the link report
    /// changed.
    fn handle_event(&mut self, event: Option<Event>) -> bool {
        let node = |key: smr_overlay::device::PublicKey, plan: &Plan| {
            plan.peers.get(&key.into()).and_then(|peer| peer.node)
        };
        match event {
            Some(Event::Alive { peer }) => {
                if let Some(node) = node(peer, &self.plan) {
                    self.silent.remove(&node);
                }
            }
            Some(Event::Silent { peer }) => {
                if let Some(node) = node(peer, &self.plan) {
                    self.silent.insert(node);
                }
            }
            Some(Event::Roamed { peer, endpoint }) => {
                if let Some(node) = node(peer, &self.plan) {
                    self.roamed.insert(node, endpoint);
                }
            }
            // Events were missed: read the state from the device.
            None => {
                let Some(TunnelDevice::Userspace(device)) = self.tunnel.as_deref() else {
                    return false;
                };
                self.silent = device
                    .status()
                    .peers
                    .iter()
                    .filter(|peer| peer.alive == Some(false))
                    .filter_map(|peer| node(peer.key, &self.plan))
                    .collect();
            }
        }
        self.update_link_report()
    }

    /// If nothing arrives from peers, reports the firewall chains that probably block the port.
    async fn diagnose_blocked_port(&self) {
        let Some(TunnelDevice::Userspace(device)) = self.tunnel.as_deref() else { return };
        let peers = device.status().peers;
        let is_silent = |peer: &PeerStatus| peer.alive == Some(false);
        let receives_nothing = peers.iter().any(|peer| is_silent(peer) && peer.rx_bytes == 0)
            || (!peers.is_empty() && peers.iter().all(is_silent));
        let port = self.context.config.overlay.port;
        let udp = HostPort { transport: Transport::Udp, number: port };
        let tag = &self.context.config.overlay.interface;
        let found = if receives_nothing { closed_ports(tag, &[udp]).await } else { Ok(Vec::new()) };
        let closed = found.unwrap_or_else(|error| {
            tracing::debug!(error = %error_chain(&error), "cannot inspect the host firewall");
            Vec::new()
        });
        let text = |it: &ClosedPort| {
            format!(
                "no packets arrive from other nodes, and host firewall chain `{}` blocks them: to open UDP \
                 port {port}, {}",
                it.chain,
                it.remedy()
            )
        };
        self.context.shared.set_problems("port", closed.iter().map(text).collect());
    }

    /// Polls kernel WireGuard, which emits no events. Returns whether the link report changed.
    fn poll_kernel_peers(&mut self) -> bool {
        let Some(TunnelDevice::Kernel(kernel)) = self.tunnel.as_deref() else { return false };
        let peers = kernel.lock().unwrap_or_else(PoisonError::into_inner).status();
        for peer in peers.unwrap_or_default() {
            let Some(node) = self.plan.peers.get(&peer.key).and_then(|peer| peer.node) else {
                continue;
            };
            match (peer.alive, peer.endpoint) {
                (Some(true), endpoint) => {
                    self.silent.remove(&node);
                    self.roamed.extend(endpoint.map(|endpoint| (node, endpoint)));
                }
                (Some(false), _) => drop(self.silent.insert(node)),
                (None, _) => {}
            }
        }
        self.update_link_report()
    }

    /// Recomputes this node's link report. Returns whether it changed.
    fn update_link_report(&mut self) -> bool {
        let peers: BTreeMap<u64, &smr_mesh::Peer> =
            self.plan.peers.values().filter_map(|peer| Some((peer.node?, peer))).collect();
        let known = |node: &u64| peers.contains_key(node);
        self.silent.retain(known);
        self.roamed.retain(|node, _| known(node));
        let leases =
            self.context.control.network().state().map(|state| state.leases).unwrap_or_default();
        let announced: BTreeMap<u64, std::net::SocketAddr> = leases
            .values()
            .filter_map(|lease| Some((lease.node()?, lease.endpoint(&self.node_subnet.network))))
            .collect();
        let endpoints = self.roamed.iter().filter(|(node, at)| announced.get(*node) != Some(*at));
        let report = LinkReport {
            // A node that is down does not indicate a broken link.
            unreachable: self.silent.difference(&self.down).copied().collect(),
            endpoints: endpoints.map(|(node, at)| (*node, *at)).collect(),
            lacks_ipv6_forwarding: *self.context.shared.lacks_ipv6_forwarding.borrow(),
        };
        let changed = report != self.report;
        if changed {
            self.report = report;
            self.is_report_stored = false;
        }
        changed
    }

    /// Returns a future that stores the report and yields it on success. It runs concurrently with
    /// link handling, because it can take long without a leader.
    fn store_link_report(&self) -> BoxFuture<'static, Option<LinkReport>> {
        let (control, report) = (self.context.control.clone(), self.report.clone());
        Box::pin(async move {
            match control.network().put_link_report(&report).await {
                Ok(()) => Some(report),
                Err(error) => {
                    tracing::debug!(%error, "cannot store the link report yet");
                    tokio::time::sleep(RETRY_DELAY).await;
                    None
                }
            }
        })
    }

    /// Releases the device. The host configuration stays for the next start.
    async fn shutdown(self) {
        drop(self.plans);
        // The rotation task holds a reference to the device.
        if let Some(rotation) = self.rotation {
            rotation.abort();
            let _ = rotation.await;
        }
        if let Some(host_task) = self.host_task {
            host_task.abort();
            let _ = host_task.await;
        }
        self.context.shared.set_troubles("overlay", Vec::new());
        self.context.shared.set_tunnel(None);
        self.context.shared.set_host(None);
        drop(self.events);
        let tunnel = self.tunnel;
        // Dropping the device blocks until its threads exit.
        let _ = tokio::task::spawn_blocking(move || drop(tunnel)).await;
    }
}

/// Returns the next event, or `None` if events were missed. Never returns without a device that
/// emits events.
async fn next_event(events: &mut Option<broadcast::Receiver<Event>>) -> Option<Event> {
    let Some(receiver) = events else { return std::future::pending().await };
    match receiver.recv().await {
        Ok(event) => Some(event),
        Err(broadcast::error::RecvError::Lagged(_)) => None,
        Err(broadcast::error::RecvError::Closed) => {
            *events = None;
            std::future::pending().await
        }
    }
}
