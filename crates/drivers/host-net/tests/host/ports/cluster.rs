//! Three hosts with the real overlay device, Docker's rules and strict reverse path filters. The
//! test's own namespace is their switch, their router and the external client.
//!
//! ```text
//! client 203.0.113.9 -- switch -- eth0 10.77.0.N [node N] br0 172.17.0.1 -- replica 172.17.0.2
//! ```

use std::{
    collections::BTreeSet,
    io::{self, Read as _, Write as _},
    net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use smr_host_net::{Bridge, EnsureOutcome, HostNet, HostPlan, PortRules, Vxlan};
use smr_mesh::{
    HostPort, Lease, Leases, NetworkConfig, NextHops, NodeNumber, PlanInput, PortForwarding,
    PortRouting, PortTarget, PortTargets, Reports, SubnetKey, TransitPath, Transport,
};
use smr_overlay::device::{Device, DeviceOptions, PeerConfig, PrivateKey};
use tokio::runtime::Handle;

use crate::lab::{self, Space, run};

pub(crate) const CLIENT: &str = "203.0.113.9";
pub(crate) const PORT: u16 = 8080;
pub(crate) const REPLICA: &str = "172.17.0.2:80";
const LIMIT: Duration = Duration::from_secs(10);

/// Runs a command that must succeed silently.
pub(crate) fn sh(space: &Space, line: &str) {
    assert_eq!(space.sh(&format!("set -e; {line}")), "", "{line}");
}

/// Runs a future in a namespace.
pub(crate) fn block_on<T: Send>(space: &Space, work: impl Future<Output = T> + Send) -> T {
    let runtime = Handle::current();
    space.inside(|| runtime.block_on(work))
}

/// Starts a server that greets each client with its name and the client's address, and then echoes.
pub(crate) fn serve(space: &Space, name: &str, port: u16) {
    let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
    let (tcp, udp) = space.inside(|| (TcpListener::bind(any), UdpSocket::bind(any)));
    let (tcp, udp, name) = (tcp.unwrap(), udp.unwrap(), name.to_owned());
    let greeting = move |from: SocketAddr| format!("{name} {}", from.ip().to_canonical());
    let reply = greeting.clone();
    thread::spawn(move || {
        while let Ok((mut stream, from)) = tcp.accept() {
            let _ = stream.write_all(greeting(from).as_bytes());
            thread::spawn(move || io::copy(&mut &stream, &mut &stream));
        }
    });
    thread::spawn(move || {
        while let Ok((_, from)) = udp.recv_from(&mut [0; 8]) {
            let _ = udp.send_to(reply(from).as_bytes(), from);
        }
    });
}

pub(crate) fn read(stream: &mut TcpStream) -> io::Result<String> {
    let mut buffer = [0; 64];
    let count = stream.read(&mut buffer)?;
    Ok(String::from_utf8_lossy(&buffer[..count]).into_owned())
}

/// Connects and reads the greeting.
pub(crate) fn connect(address: &str) -> io::Result<(TcpStream, String)> {
    let mut stream = TcpStream::connect_timeout(&address.parse().unwrap(), LIMIT)?;
    stream.set_read_timeout(Some(LIMIT))?;
    let greeting = read(&mut stream)?;
    Ok((stream, greeting))
}

/// Returns the greeting, or the kind of error.
pub(crate) fn ask(address: &str) -> String {
    connect(address).map_or_else(|error| format!("{:?}", error.kind()), |(_, greeting)| greeting)
}

/// Returns whether a connection attempt gets no reply of any kind.
pub(crate) fn is_dropped(address: &str) -> bool {
    let attempt = TcpStream::connect_timeout(&address.parse().unwrap(), Duration::from_millis(300));
    attempt.is_err_and(|error| error.kind() == io::ErrorKind::TimedOut)
}

pub(crate) fn udp_client(address: &str) -> UdpSocket {
    let socket = UdpSocket::bind("[::]:0").unwrap();
    socket.connect(address).unwrap();
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    socket
}

pub(crate) fn ask_udp(socket: &UdpSocket) -> String {
    let mut buffer = [0; 64];
    socket.send(b"?").unwrap();
    let count = socket.recv(&mut buffer).unwrap();
    String::from_utf8_lossy(&buffer[..count]).into_owned()
}

pub(crate) fn local(address: &str) -> PortTarget {
    PortTarget::Local(address.parse().unwrap())
}

pub(crate) fn node(id: u64) -> PortTarget {
    PortTarget::Node(NodeNumber::from_id(id))
}

/// Returns a forwarding with these IPv4 slots, which also accepts forwarded clients.
pub(crate) fn forwarding(entry: &[PortTarget]) -> PortForwarding {
    let v4 = PortTargets { entry: entry.to_vec(), forwarded: vec![REPLICA.parse().unwrap()] };
    PortForwarding { name: "shop/web".to_owned(), v4, ..PortForwarding::default() }
}

/// Returns the plan that publishes [`PORT`] for TCP and UDP.
pub(crate) fn publish(routing: &PortRouting, forwarding: &PortForwarding) -> PortRouting {
    let port = |transport| (HostPort { transport, number: PORT }, forwarding.clone());
    PortRouting { ports: [Transport::Tcp, Transport::Udp].map(port).into(), ..routing.clone() }
}

pub(crate) struct Node {
    id: u8,
    backend: &'static str,
    pub(crate) space: Space,
    pub(crate) replica: Space,
    pub(crate) device: Option<Device>,
    pub(crate) host: HostNet,
    pub(crate) rules: PortRules,
    /// Additional bridges of the overlay.
    pub(crate) bridges: Vec<Bridge>,
    /// The plan without ports.
    pub(crate) routing: PortRouting,
}

/// Starts three nodes whose overlay works. None has published ports yet.
pub(crate) fn start(backend: &'static str) -> [Node; 3] {
    let text = run(&format!(
        "set -e; ip link set lo up; ip link add switch type bridge; ip link set switch up
         for f in ip ip6; do echo 0 > /proc/sys/net/bridge/bridge-nf-call-${{f}}tables; done
         ip addr add {CLIENT}/32 dev switch; ip route add 10.77.0.0/24 dev switch
         ip addr add 2001:db8::9/128 dev switch nodad; ip addr add fe80::9/64 dev switch nodad
         ip route add fd77::/64 dev switch"
    ));
    assert_eq!(text, "");
    let nodes = [1, 2, 3].map(|id| Node::new(id, backend));
    for (from, to) in [(0, 1), (0, 2), (1, 2)] {
        nodes[from].wait_for(&nodes[to]);
    }
    nodes
}

impl Node {
    fn new(id: u8, backend: &'static str) -> Self {
        let space = Space::new();
        sh(
            &space,
            "cd /proc/sys/net; echo 0 > ipv6/conf/default/accept_dad; echo 1 > ipv6/conf/all/forwarding
             echo 1 > ipv4/ip_forward; echo 1 > ipv4/conf/all/rp_filter; echo 0 > ipv4/conf/default/rp_filter",
        );
        run(&format!(
            "ip link add p{id} type veth peer name eth0 netns {}; ip link set p{id} master switch up",
            space.path()
        ));
        sh(
            &space,
            &format!(
                "ip link set eth0 up; ip addr add 10.77.0.{id}/24 dev eth0; ip addr add fd77::{id}/64 dev eth0
                 ip route add default via {CLIENT} dev eth0 onlink; ip -6 route add default via fe80::9 dev eth0
                 ip link add br0 type bridge; ip link set br0 up; ip addr add 172.17.0.1/16 dev br0
                 ip addr add fd17::1/64 dev br0; ip addr add 10.10.{id}.1/32 dev lo
                 {}; ip6tables-nft -P FORWARD DROP
                 iptables-nft -t raw -A PREROUTING -d 172.17.0.2/31 ! -i br0 -j DROP
                 nft 'table inet rpfilter {{ chain c {{ type filter hook prerouting priority -140
                      icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept
                      fib saddr . mark . iif oif missing drop; }}; }}'",
                lab::docker_rules("iptables-nft", "172.17.0.0/16")
            ),
        );
        let replica = container(&space, "br0", "172.17.0.2/16");
        sh(
            &replica,
            "ip route add default via 172.17.0.1; ip addr add fd17::2/64 dev eth0 nodad
             ip -6 route add default via fd17::1",
        );
        serve(&replica, &format!("replica-{id}"), 80);
        let (host, rules) = block_on(&space, async {
            (HostNet::new("smr").unwrap(), PortRules::new("smr").unwrap())
        });
        let subnets = ["172.17.0.0/16", "fd17::/64"].map(|it| it.parse().unwrap());
        let routing = PortRouting {
            node: NodeNumber::from_id(id.into()),
            bridges: [("br0".to_owned(), subnets.into())].into(),
            ..PortRouting::default()
        };
        let bridges = Vec::new();
        let mut node =
            Self { id, backend, space, replica, device: None, host, rules, bridges, routing };
        node.apply_overlay(&Reports::new());
        node
    }

    /// Waits until the overlay reaches another node.
    pub(crate) fn wait_for(&self, other: &Self) {
        let address = format!("10.10.{}.1", other.id);
        assert!((0..10).any(|_| self.space.ping(&address)), "{address}: {}", self.describe());
    }

    /// Sets up the overlay as a node does, starting the device if needed.
    pub(crate) fn apply_overlay(&mut self, reports: &Reports) {
        let key = |id: u8| PrivateKey::new([id; 32]);
        let subnet = |id: u8| SubnetKey::parse(&format!("10.10.{id}.0-24")).unwrap();
        let lease = |id: u8| {
            let (node, address) = (id.into(), [10, 77, 0, id].into());
            match self.backend {
                "vxlan" => Lease::vxlan(node, address, 1, Vxlan::mac_of(node)),
                "host-gw" => Lease::host_gw(node, address),
                _ => Lease::wireguard(node, address, 51820, key(id).public().into()),
            }
        };
        let leases: Leases = (1..=3).map(|id| (subnet(id), lease(id))).collect();
        let config = NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, self.backend);
        let (id, me, down) = (self.id, self.id.into(), BTreeSet::new());
        let view = PlanInput {
            restricted: &Default::default(),
            me,
            config: &config,
            leases: &leases,
            reports,
            down: &down,
        };
        let mut host = HostPlan {
            device: "smr0".into(),
            addresses: subnet(id).device_addresses(),
            mtu: 1420,
            routes: config.networks(),
            cidrs: config.networks(),
            bridges: self.bridges.clone(),
            device_only: true,
            ..HostPlan::default()
        };
        let mut source = subnet(id).v4.network();
        match self.backend {
            "vxlan" => {
                let (local, mac) = ([10, 77, 0, id].into(), Vxlan::mac_of(me));
                let peers = smr_mesh::vxlan_peers(&view).0;
                host.vxlan = Some(Vxlan { vni: 1, port: 8472, local, interface: None, mac, peers });
            }
            "host-gw" => {
                let gateways = smr_mesh::gateways(&view).0;
                host = HostPlan { device: String::new(), device_only: false, gateways, ..host };
                source = [10, 77, 0, id].into();
            }
            _ => {
                let options =
                    DeviceOptions { uapi: None, workers: 1, ..DeviceOptions::new("smr0", key(id)) };
                let start = || self.space.inside(|| Device::start(options).unwrap());
                let plan = smr_mesh::plan(&view);
                let peers = PeerConfig::from_plan(&NextHops::new(&view, &plan).add_transit(&plan));
                self.device.get_or_insert_with(start).apply(&peers);
            }
        }
        block_on(&self.space, self.host.ensure(&host)).unwrap();
        self.routing.transit = Some(TransitPath {
            device: host.device,
            source,
            keeps_client_address: self.backend == "wireguard",
            peers: smr_mesh::transit_peers(&view),
        });
    }

    pub(crate) fn ensure(&mut self, routing: &PortRouting) -> EnsureOutcome {
        block_on(&self.space, self.rules.ensure(routing)).unwrap()
    }

    /// Publishes [`PORT`] with these slots.
    pub(crate) fn publish(&mut self, entry: &[PortTarget]) -> EnsureOutcome {
        self.ensure(&publish(&self.routing, &forwarding(entry)))
    }

    /// Returns the host's rules and routes, for failure messages.
    pub(crate) fn describe(&self) -> String {
        self.space.sh("nft list ruleset; ip rule; ip route show table 5154; conntrack -L")
    }
}

/// Attaches a container without a default route to a bridge.
pub(crate) fn container(host: &Space, bridge: &str, address: &str) -> Space {
    let space = Space::new();
    let port = format!("c{}", address.replace(['.', '/'], ""));
    let path = space.path();
    sh(
        host,
        &format!(
            "ip link add {port} type veth peer name eth0 netns {path}; ip link set {port} master {bridge} up"
        ),
    );
    sh(&space, &format!("ip addr add {address} dev eth0; ip link set eth0 up"));
    space
}
