//! Routes from inside containers to other nodes.
//!
//! A container on several networks may have its default route on one that does not reach other
//! nodes. It therefore needs explicit routes, also when a client other than smr starts it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use ipnet::IpNet;
use smr_engine::{Container, ContainerEngine};
use smr_model::EngineState;
use tokio::sync::{RwLock, watch};

use crate::network::{CLUSTER, NodeNetwork};

/// A route that a container needs because its default route may use another network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequiredRoute {
    /// Name of the container.
    pub container: String,
    /// PID of its init process.
    pub process: u32,
    /// Its address on the network.
    pub address: IpAddr,
    /// The destination range, which holds the addresses of other nodes' containers on the network.
    pub range: IpNet,
    /// The host's address on the network.
    pub gateway: IpAddr,
}

/// An installer of routes in container network namespaces.
#[async_trait::async_trait]
pub trait RouteInstaller: Send + Sync {
    /// Installs routes idempotently. Returns one result per route, in order.
    async fn ensure(&self, routes: Vec<RequiredRoute>) -> Vec<Result<(), String>>;

    /// Removes all installed routes from the container with this init process and address.
    async fn remove_all(&self, _process: u32, _address: IpAddr) {}

    /// Replaces the list of current route problems, one message each.
    fn set_problems(&self, problems: Vec<String>);
}

/// The tracker of routes installed in containers.
pub(crate) struct ContainerRoutes {
    interior: Option<Arc<dyn RouteInstaller>>,
    network: watch::Receiver<NodeNetwork>,
    state: Mutex<State>,
    /// Read while routes are being installed, so that [`suspend`](Self::suspend) can wait for them.
    installing: RwLock<()>,
}

#[derive(Default)]
struct State {
    /// Installed routes, by container id.
    installed: BTreeMap<String, Vec<RequiredRoute>>,
    failed: BTreeMap<String, String>,
    /// The latest call in progress, by container id. If a container is invalidated during a call,
    /// that call's routes may be stale and are not recorded.
    in_progress: BTreeMap<String, u64>,
    calls: u64,
    /// The ids of the containers that are joining a network, and must get no routes meanwhile.
    suspended: BTreeSet<String>,
}

impl ContainerRoutes {
    pub(crate) fn new(
        installer: Option<Arc<dyn RouteInstaller>>,
        network: watch::Receiver<NodeNetwork>,
    ) -> Self {
        Self {
            interior: installer,
            network,
            state: Mutex::default(),
            installing: RwLock::default(),
        }
    }

    /// Installs the routes of a newly started container.
    pub(crate) async fn started(&self, container: &Container) {
        self.ensure(std::slice::from_ref(container)).await;
    }

    /// Keeps a container that is about to join a network without routes, until [`resume`](Self::resume).
    ///
    /// The engine refuses an address that an existing route covers, and the route of `cluster` covers all
    /// overlay networks. A container may also have routes that it needed only before it left a network.
    pub(crate) async fn suspend(&self, container: &Container) {
        let Some(installer) = &self.interior else { return };
        self.state().suspended.insert(container.id.clone());
        drop(self.installing.write().await);

        // Routes need a gateway, and the entry of a failed join has none.
        let address = container.gateways.keys().find_map(|it| container.addresses.get(it));
        if let Some((process, address)) = container.pid.zip(address) {
            installer.remove_all(process, *address).await;
        }
    }

    /// Allows routes again after a container's update, which may have removed those that it had.
    pub(crate) fn resume(&self, id: &str) {
        self.forget(id);
        self.state().suspended.remove(id);
    }

    /// Reinstalls, in the background, the routes of a container that another client may have
    /// started.
    pub(crate) fn check(self: &Arc<Self>, engine: &Arc<dyn ContainerEngine>, id: &str) {
        self.forget(id);
        if self.interior.is_none() || self.network.borrow().ranges.is_empty() {
            return;
        }
        let (this, engine, id) = (Arc::clone(self), Arc::clone(engine), id.to_owned());
        tokio::spawn(async move {
            // If the inspection fails, the next full list covers the container.
            if let Ok(Some(container)) = engine.inspect(&id).await {
                this.started(&container).await;
            }
        });
    }

    /// Reconciles routes against the full container list.
    pub(crate) fn check_all(self: &Arc<Self>, containers: &[Container]) {
        if self.interior.is_none() {
            return;
        }
        let running: BTreeSet<&String> =
            containers.iter().filter(|it| it.is_running()).map(|it| &it.id).collect();
        let incomplete: Vec<Container> =
            containers.iter().filter(|it| !self.missing(it).is_empty()).cloned().collect();
        {
            let mut state = self.state();
            state.installed.retain(|id, _| running.contains(id));
            let failed = state.failed.len();
            state.failed.retain(|id, _| incomplete.iter().any(|it| it.id == *id));
            if state.failed.len() != failed {
                self.report_problems(&state);
            }
        }
        if !incomplete.is_empty() {
            let this = Arc::clone(self);
            tokio::spawn(async move { this.ensure(&incomplete).await });
        }
    }

    /// Invalidates a container's recorded routes.
    pub(crate) fn forget(&self, id: &str) {
        let mut state = self.state();
        state.installed.remove(id);
        state.in_progress.remove(id);
    }

    /// Invalidates all recorded routes.
    pub(crate) fn forget_all(&self) {
        let mut state = self.state();
        state.installed.clear();
        state.in_progress.clear();
    }

    /// Returns the routes that a container needs, or none if they are already installed.
    fn missing(&self, container: &Container) -> Vec<RequiredRoute> {
        let routes = ways(container, &self.network.borrow());
        if self.state().installed.get(&container.id) == Some(&routes) { Vec::new() } else { routes }
    }

    async fn ensure(&self, containers: &[Container]) {
        let Some(installer) = &self.interior else { return };
        let _installing = self.installing.read().await;
        let wanted: Vec<(&Container, Vec<RequiredRoute>)> = containers
            .iter()
            .filter(|container| !self.state().suspended.contains(&container.id))
            .map(|container| (container, self.missing(container)))
            .filter(|(_, routes)| !routes.is_empty())
            .collect();
        if wanted.is_empty() {
            return;
        }
        let call = {
            let mut state = self.state();
            state.calls += 1;
            let call = state.calls;
            state.in_progress.extend(wanted.iter().map(|(it, _)| (it.id.clone(), call)));
            call
        };
        let all = wanted.iter().flat_map(|(_, routes)| routes.iter().cloned()).collect();
        let mut outcomes = installer.ensure(all).await.into_iter();
        let mut state = self.state();
        let before = state.failed.clone();
        for (container, routes) in wanted {
            let is_latest = state.in_progress.get(&container.id) == Some(&call);
            if is_latest {
                state.in_progress.remove(&container.id);
            }
            let errors: Vec<String> =
                outcomes.by_ref().take(routes.len()).filter_map(Result::err).collect();
            if errors.is_empty() {
                state.failed.remove(&container.id);
                if is_latest {
                    state.installed.insert(container.id.clone(), routes);
                }
            } else {
                let text = format!(
                    "`{}` has no route to containers on other nodes: {}",
                    container.name,
                    errors.join("; ")
                );
                state.failed.insert(container.id.clone(), text);
            }
        }
        if state.failed != before {
            self.report_problems(&state);
        }
    }

    fn report_problems(&self, state: &State) {
        if let Some(installer) = &self.interior {
            installer.set_problems(state.failed.values().cloned().collect());
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the routes that a running container needs. A container on a single network needs none.
fn ways(container: &Container, node: &NodeNetwork) -> Vec<RequiredRoute> {
    let is_running = matches!(container.state, EngineState::Running | EngineState::Paused);
    let Some(pid) = container.pid.filter(|_| is_running && container.addresses.len() > 1) else {
        return Vec::new();
    };
    let mut routes = Vec::new();
    for (network, ranges) in &node.ranges {
        let address = container.addresses.get(network).copied();
        // Skip addresses from a subnet that the node no longer has. On node-local networks the
        // engine picks addresses, so any is valid.
        let spans_nodes = network == CLUSTER || node.overlays.contains_key(network);
        let address =
            address.filter(|it| !spans_nodes || ranges.iter().any(|range| range.contains(it)));
        let gateway = container.gateways.get(network).copied();
        let (Some(address), Some(gateway)) = (address, gateway) else { continue };
        let same_family = ranges.iter().filter(|range| {
            range.addr().is_ipv4() == address.is_ipv4() && gateway.is_ipv4() == address.is_ipv4()
        });
        routes.extend(same_family.map(|range| RequiredRoute {
            container: container.name.clone(),
            process: pid,
            address,
            range: *range,
            gateway,
        }));
    }
    routes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::ClusterNetwork;

    fn container(networks: &[(&str, &str, &str)]) -> Container {
        let ip = |text: &str| text.parse::<IpAddr>().ok();
        let each = |pick: fn(&(&str, &str, &str)) -> String| {
            let found = networks.iter().filter_map(|it| Some((it.0.to_owned(), ip(&pick(it))?)));
            found.collect::<BTreeMap<_, _>>()
        };
        Container {
            id: "1".to_owned(),
            name: "shop-web-1".to_owned(),
            state: EngineState::Running,
            pid: Some(7),
            addresses: each(|it| it.1.to_owned()),
            gateways: each(|it| it.2.to_owned()),
            ..Container::default()
        }
    }

    fn ranges() -> BTreeMap<String, BTreeSet<IpNet>> {
        let net = |text: &str| text.parse::<IpNet>().unwrap();
        BTreeMap::from([
            ("cluster".to_owned(), BTreeSet::from([net("10.10.0.0/16")])),
            ("back".to_owned(), BTreeSet::from([net("10.10.128.0/24"), net("10.10.129.0/24")])),
        ])
    }

    fn node() -> NodeNetwork {
        let overlays = [("back".to_owned(), ClusterNetwork::Missing(String::new()))].into();
        NodeNetwork { ranges: ranges(), overlays, ..NodeNetwork::default() }
    }

    const CLUSTER: (&str, &str, &str) = ("cluster", "10.10.1.5", "10.10.1.1");
    const BRIDGE: (&str, &str, &str) = ("bridge", "172.17.0.5", "172.17.0.1");

    #[test]
    fn only_containers_on_several_networks_need_a_route() {
        let both = container(&[BRIDGE, CLUSTER]);
        let found = ways(&both, &node());
        assert_eq!(found.len(), 1);
        assert_eq!((found[0].process, found[0].gateway.to_string()), (7, "10.10.1.1".to_owned()));
        assert_eq!(ways(&container(&[CLUSTER]), &node()), []);
        assert_eq!(ways(&container(&[BRIDGE, ("inner", "172.20.0.5", "")]), &node()), []);
        let back = ("back", "10.10.128.5", "10.10.128.1");
        assert_eq!(ways(&container(&[CLUSTER, back]), &node()).len(), 3);
        // An address from the node's previous subnet.
        assert_eq!(ways(&container(&[BRIDGE, ("cluster", "10.9.1.5", "10.9.1.1")]), &node()), []);
        // Virtual addresses on a node-local network.
        let mut with_services = node();
        let block: IpNet = "10.10.255.0/28".parse().unwrap();
        with_services.ranges.insert("bridge".to_owned(), BTreeSet::from([block]));
        let found = ways(&both, &with_services);
        assert_eq!(
            (found.len(), found[0].range, &found[0].gateway.to_string()[..]),
            (2, block, "172.17.0.1")
        );
        let ended = Container { state: EngineState::Exited, ..both };
        assert_eq!(ways(&ended, &node()), []);
    }

    #[derive(Default)]
    struct Recorder {
        made: Mutex<Vec<RequiredRoute>>,
        refuses: std::sync::atomic::AtomicBool,
        reported: Mutex<Vec<String>>,
    }

    #[async_trait::async_trait]
    impl RouteInstaller for Recorder {
        async fn ensure(&self, routes: Vec<RequiredRoute>) -> Vec<Result<(), String>> {
            if self.refuses.load(std::sync::atomic::Ordering::Relaxed) {
                return routes.iter().map(|_| Err("not permitted".to_owned())).collect();
            }
            let outcomes = routes.iter().map(|_| Ok(())).collect();
            self.made.lock().unwrap().extend(routes);
            outcomes
        }

        async fn remove_all(&self, process: u32, _: IpAddr) {
            self.made.lock().unwrap().retain(|it| it.process != process);
        }

        fn set_problems(&self, problems: Vec<String>) {
            *self.reported.lock().unwrap() = problems;
        }
    }

    #[tokio::test]
    async fn a_route_is_added_once_per_start_and_retried_after_a_failure() {
        let recorder = Arc::new(Recorder::default());
        let facts = NodeNetwork { ranges: ranges(), ..NodeNetwork::default() };
        let (_facts, network) = watch::channel(facts);
        let installer: Arc<dyn RouteInstaller> = Arc::<Recorder>::clone(&recorder);
        let inside = Arc::new(ContainerRoutes::new(Some(installer), network));
        let one = container(&[BRIDGE, CLUSTER]);
        let made = || recorder.made.lock().unwrap().len();

        recorder.refuses.store(true, std::sync::atomic::Ordering::Relaxed);
        inside.started(&one).await;
        let reported = recorder.reported.lock().unwrap().join("");
        assert!(
            reported.contains("shop-web-1") && reported.contains("not permitted"),
            "{reported}"
        );
        assert_eq!(made(), 0);
        recorder.refuses.store(false, std::sync::atomic::Ordering::Relaxed);
        inside.started(&one).await;
        assert_eq!((made(), recorder.reported.lock().unwrap().len()), (1, 0));
        inside.started(&one).await;
        assert_eq!(made(), 1, "it is there");
        let again = Container { pid: Some(8), ..one.clone() };
        inside.started(&again).await;
        assert_eq!(made(), 2, "another start, another network");
        inside.forget("1");
        inside.started(&again).await;
        assert_eq!(made(), 3);
    }

    #[tokio::test]
    async fn a_container_has_no_routes_while_it_joins_a_network_again() {
        let recorder = Arc::new(Recorder::default());
        let (_facts, network) = watch::channel(node());
        let installer: Arc<dyn RouteInstaller> = Arc::<Recorder>::clone(&recorder);
        let inside = ContainerRoutes::new(Some(installer), network);
        let both = container(&[CLUSTER, ("back", "10.10.128.5", "10.10.128.1")]);
        let made = || recorder.made.lock().unwrap().len();
        inside.started(&both).await;

        inside.suspend(&container(&[CLUSTER])).await;
        assert_eq!(made(), 0, "it needs none on one network, but had kept them");
        inside.forget("1");
        inside.started(&both).await;
        assert_eq!(made(), 0, "the event of one join must not block the next");
        inside.resume("1");
        inside.started(&both).await;
        assert_eq!(made(), 3);
    }

    #[tokio::test]
    async fn route_errors_are_cleared_with_their_container_or_its_networks() {
        let recorder = Arc::new(Recorder::default());
        recorder.refuses.store(true, std::sync::atomic::Ordering::Relaxed);
        let facts = NodeNetwork { ranges: ranges(), ..NodeNetwork::default() };
        let (_facts, network) = watch::channel(facts);
        let installer: Arc<dyn RouteInstaller> = Arc::<Recorder>::clone(&recorder);
        let inside = Arc::new(ContainerRoutes::new(Some(installer), network));
        inside.started(&container(&[BRIDGE, CLUSTER])).await;
        assert_eq!(recorder.reported.lock().unwrap().len(), 1);
        inside.check_all(&[]);
        assert!(recorder.reported.lock().unwrap().is_empty());
        inside.started(&container(&[BRIDGE, CLUSTER])).await;
        assert_eq!(recorder.reported.lock().unwrap().len(), 1);
        // It is on one network only now, and needs no route.
        inside.check_all(&[container(&[BRIDGE])]);
        assert!(recorder.reported.lock().unwrap().is_empty());
    }
}
