//! Tests of virtual service addresses: reachability, load balancing, source addresses and replica
//! changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use smr_host_net::{
    Bridge, HostNet, Service, ServiceBridge, ServiceRouting, ServiceRules, connection_activity,
    reset_connections_to,
};

use crate::{
    eventually,
    lab::{self, Firewall, Lab, Space, run},
    plan as host_plan,
};

const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 10, 250, 5);
const OTHER: Ipv4Addr = Ipv4Addr::new(10, 10, 250, 6);
const PORT: u16 = 8000;
const NEAR: &str = "10.10.1.3";
const FAR: &str = "10.10.2.2";

/// The bridges whose internal traffic passes through the firewall.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Filtered {
    /// On every bridge, as with Docker's userland proxy switched off.
    Everywhere,
    /// Only on bridges where we enable it.
    OnOurs,
    /// On none, as without `br_netfilter` or on foreign bridges.
    Nowhere,
}

/// Starts a replica that replies with its name and the client address it sees, over TCP for as long
/// as the connection is open.
fn serve(space: &Space, name: &'static str) {
    let (tcp, udp) = space.inside(|| {
        let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT));
        (TcpListener::bind(any).unwrap(), UdpSocket::bind(any).unwrap())
    });
    let answer = move |from: SocketAddr| format!("{name} {}", from.ip());
    thread::spawn(move || {
        for stream in tcp.incoming() {
            let mut stream = stream.unwrap();
            let answer = answer(stream.peer_addr().unwrap());
            thread::spawn(move || {
                while stream.write_all(answer.as_bytes()).is_ok()
                    && matches!(stream.read(&mut [0; 8]), Ok(1..))
                {}
            });
        }
    });
    thread::spawn(move || {
        loop {
            if let Ok((_, from)) = udp.recv_from(&mut [0; 8]) {
                udp.send_to(answer(from).as_bytes(), from).unwrap();
            }
        }
    });
}

fn read(stream: &mut TcpStream) -> io::Result<String> {
    let mut buffer = [0; 64];
    let count = stream.read(&mut buffer)?;
    Ok(String::from_utf8_lossy(&buffer[..count]).into_owned())
}

/// Connects and reads the replica's reply.
fn ask(address: Ipv4Addr) -> io::Result<(TcpStream, String)> {
    let limit = Duration::from_secs(5);
    let mut stream = TcpStream::connect_timeout(&(address, PORT).into(), limit)?;
    stream.set_read_timeout(Some(limit))?;
    let text = read(&mut stream)?;
    Ok((stream, text))
}

/// Returns the distinct replies from several connections.
fn answers() -> BTreeSet<String> {
    (0..4).map(|_| ask(SERVICE).map_or_else(|error| error.to_string(), |(_, text)| text)).collect()
}

fn service(replicas: &[&str]) -> Service {
    Service {
        name: "shop/web".to_owned(),
        bridge: Some("br0".to_owned()),
        replicas: replicas.iter().map(|it| it.parse().unwrap()).collect(),
    }
}

fn plan(replicas: &[&str], filtered: Filtered) -> ServiceRouting {
    let subnets = vec!["10.10.1.0/24".parse().unwrap()];
    let bridge = ServiceBridge { subnets, is_ours: filtered != Filtered::Nowhere };
    ServiceRouting {
        services: [(SERVICE, service(replicas)), (OTHER, service(&[FAR]))].into(),
        bridges: [("br0".to_owned(), bridge)].into(),
        device: Some(("smr0".to_owned(), "10.10.1.0".parse().unwrap())),
    }
}

fn set(texts: &[&str]) -> BTreeSet<String> {
    texts.iter().map(|it| (*it).to_owned()).collect()
}

/// Creates a second container on the bridge.
fn neighbour() -> Space {
    let space = Space::new();
    let text = run(&format!(
        "ip link add c1 type veth peer name eth0 netns {}; ip link set c1 up master br0",
        space.path()
    ));
    assert_eq!(text, "");
    space.sh("ip addr add 10.10.1.3/24 dev eth0; ip link set eth0 up; ip route add default via 10.10.1.1");
    space
}

async fn reached(firewall: Firewall, filtered: Filtered) {
    let lab = Lab::build(firewall);
    let near = neighbour();
    let switch = if filtered == Filtered::Everywhere { "1" } else { "0" };
    std::fs::write("/proc/sys/net/bridge/bridge-nf-call-iptables", switch).unwrap();
    // Add Docker 28's container protection and strict reverse path filtering, as some distributions
    // have.
    run("iptables-nft -t raw -A PREROUTING -d 10.10.1.3/32 ! -i br0 -j DROP");
    run("for i in all default br0 eth0; do echo 1 > /proc/sys/net/ipv4/conf/$i/rp_filter; done");
    let before = lab.snapshot();
    let host = HostNet::new("smr").unwrap();
    host.ensure(&host_plan()).await.unwrap();
    serve(&near, "near");
    serve(&lab.far, "far");

    let mut rules = ServiceRules::new("smr").unwrap();
    let hiding = rules.ensure(&plan(&[NEAR, FAR], filtered)).await.unwrap();
    assert_eq!(hiding, if filtered == Filtered::Nowhere { set(&["br0"]) } else { set(&[]) });
    let listed = || run("nft list table inet smr-services");
    let seen = if filtered == Filtered::Nowhere { "near 10.10.1.1" } else { "near 10.10.1.2" };
    let found = lab.container.inside(answers);
    assert_eq!(found, set(&[seen, "far 10.10.1.2"]), "a container: {}", listed());
    assert_eq!(answers(), set(&["near 10.10.1.1", "far 10.10.1.0"]), "the host: {}", listed());
    assert!(lab.container.ping("10.10.250.5"), "ping");
    lab.world.sh("ip route add 10.10.0.0/16 via 192.0.2.1");
    let strange = lab.world.inside(|| ask(SERVICE));
    assert!(strange.is_err(), "only its network and the host reach it: {strange:?}");

    rules.ensure(&plan(&[NEAR], filtered)).await.unwrap();
    assert_eq!(near.inside(answers), set(&["near 10.10.1.1"]), "itself: {}", listed());
    assert_eq!(lab.container.inside(answers), set(&[seen]));

    let flag = || run("ip -d link show br0").contains("nf_call_iptables 1");
    assert_eq!(flag(), filtered == Filtered::OnOurs);

    drop(rules);
    // The device is down while the node process restarts.
    run("ip link set smr0 down");
    assert_eq!(lab.container.inside(answers), set(&[seen]), "without the process");
    assert_eq!(answers(), set(&["near 10.10.1.1"]), "the host without the process");
    assert_eq!(host.ensure(&host_plan()).await.unwrap().changes.len(), 2, "link and route");
    host.remove().await.unwrap();
    lab.device_is_as_before();
    assert_eq!(lab.snapshot(), before, "nothing of ours is left");
    assert!(!flag(), "the bridge is as it was");
}

#[test]
fn services_are_reached_where_docker_uses_nftables() {
    lab::isolated("services::services_are_reached_where_docker_uses_nftables", || {
        reached(Firewall::Nft, Filtered::OnOurs)
    });
}

#[test]
fn services_are_reached_beside_two_hundred_networks_and_the_rules_then_rest() {
    const NAME: &str =
        "services::services_are_reached_beside_two_hundred_networks_and_the_rules_then_rest";

    lab::isolated(NAME, async || {
        let lab = Lab::build(Firewall::Nft);
        let (mut networks, mut routing) = (host_plan(), plan(&[FAR], Filtered::OnOurs));
        for number in 0..200 {
            let name = format!("smr0-{number}");
            let subnet: ipnet::Ipv4Net =
                format!("10.{}.{}.0/24", 11 + number / 100, number % 100 * 2).parse().unwrap();
            assert_eq!(run(&format!("ip link add {name} type bridge")), "");

            let (subnets, allowed_subnets) = (vec![subnet.into()], vec![subnet.into()]);
            let bridge = Bridge {
                name: name.clone(),
                subnets,
                allowed_subnets,
                ..networks.bridges[0].clone()
            };
            networks.bridges.push(bridge);
            routing.bridges.insert(name, ServiceBridge { subnets: vec![subnet], is_ours: true });
        }

        let host = HostNet::new("smr").unwrap();
        host.ensure(&networks).await.unwrap();
        assert_eq!(host.ensure(&networks).await.unwrap().changes, [""; 0]);

        serve(&lab.far, "far");
        ServiceRules::new("smr").unwrap().ensure(&routing).await.unwrap();
        assert_eq!(lab.container.inside(answers), set(&["far 10.10.1.2"]));
        assert_eq!(answers(), set(&["far 10.10.1.0"]));
    });
}

#[test]
fn services_are_reached_where_docker_uses_legacy_iptables() {
    lab::isolated("services::services_are_reached_where_docker_uses_legacy_iptables", || {
        reached(Firewall::Legacy, Filtered::Everywhere)
    });
}

#[test]
fn services_are_reached_where_replies_bypass_the_firewall() {
    lab::isolated("services::services_are_reached_where_replies_bypass_the_firewall", || {
        reached(Firewall::Nft, Filtered::Nowhere)
    });
}

#[test]
fn replicas_are_added_and_removed() {
    lab::isolated("services::replicas_are_added_and_removed", async || {
        let lab = Lab::build(Firewall::Nft);
        let near = neighbour();
        HostNet::new("smr").unwrap().ensure(&host_plan()).await.unwrap();
        serve(&near, "near");
        serve(&lab.far, "far");
        let mut rules = ServiceRules::new("smr").unwrap();
        rules.ensure(&plan(&[NEAR], Filtered::OnOurs)).await.unwrap();

        let (mut open, _) = lab.container.inside(|| ask(SERVICE)).unwrap();
        let datagrams = lab.container.inside(|| UdpSocket::bind("0.0.0.0:0").unwrap());
        datagrams.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
        datagrams.connect((SERVICE, PORT)).unwrap();
        let say = || {
            let mut buffer = [0; 64];
            datagrams.send(b"?").unwrap();
            let count = datagrams.recv(&mut buffer).unwrap();
            String::from_utf8_lossy(&buffer[..count]).into_owned()
        };
        assert_eq!(say(), "near 10.10.1.2");
        let busy = || connection_activity(&[NEAR.parse::<IpAddr>().unwrap()]).unwrap().is_busy;
        assert!(busy(), "it has just answered");
        drop(lab.container.inside(|| ask(SERVICE)).unwrap());
        let closed = || run(&format!("grep 'TIME_WAIT.* src={NEAR} ' /proc/net/nf_conntrack; :"));
        eventually("a connection is closed", || !closed().is_empty()).await;

        rules.ensure(&plan(&[FAR], Filtered::OnOurs)).await.unwrap();
        assert_eq!(closed(), "", "Docker's flush of this address finds no port that can be reused");
        assert_eq!(say(), "far 10.10.1.2", "a socket goes on with another replica");
        assert_eq!(lab.container.inside(answers), set(&["far 10.10.1.2"]));
        open.write_all(b"?").unwrap();
        assert_eq!(read(&mut open).unwrap(), "near 10.10.1.2", "an open connection stays");
        eventually("nothing is said for a second", || !busy()).await;

        // Clients wait for the next replica, and are refused after a while.
        rules.ensure(&plan(&[], Filtered::OnOurs)).await.unwrap();
        let waiting = thread::scope(|scope| {
            let waiting = scope.spawn(|| lab.container.inside(answers));
            let own = scope.spawn(answers);
            while run("grep SYN_SENT /proc/net/nf_conntrack; ss -Htn state syn-sent").is_empty() {}
            let next = plan(&[NEAR], Filtered::OnOurs);
            tokio::task::block_in_place(|| {
                tokio::runtime::Handle::current().block_on(rules.ensure(&next)).unwrap();
            });
            (waiting.join().unwrap(), own.join().unwrap())
        });
        assert_eq!(waiting, (set(&["near 10.10.1.2"]), set(&["near 10.10.1.1"])));
        rules.ensure(&plan(&[], Filtered::OnOurs)).await.unwrap();
        let waits = || run("nft list set inet smr-services waiting").contains("10.10.250.5");
        assert!(waits());
        assert_eq!(
            run(&format!("nft delete element inet smr-services waiting '{{ {SERVICE} }}'")),
            ""
        );
        for refused in [lab.container.inside(|| ask(SERVICE)), ask(SERVICE)] {
            assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        }
        let refused = datagrams.send(b"?").and_then(|_| datagrams.recv(&mut [0; 8]));
        assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);

        // A connection to a replica that never answered is moved at once, so that its
        // retransmissions reach another.
        rules.ensure(&plan(&["10.10.2.77"], Filtered::OnOurs)).await.unwrap();
        let found = thread::scope(|scope| {
            let connecting = scope.spawn(|| lab.container.inside(|| ask(SERVICE)));
            while !run("cat /proc/net/nf_conntrack").contains("src=10.10.2.77") {}
            let next = plan(&[FAR], Filtered::OnOurs);
            tokio::task::block_in_place(|| {
                tokio::runtime::Handle::current().block_on(rules.ensure(&next)).unwrap();
            });
            connecting.join().unwrap()
        });
        assert_eq!(found.unwrap().1, "far 10.10.1.2");
    });
}

#[test]
fn idle_connections_to_a_dead_node_are_reset() {
    lab::isolated("services::idle_connections_to_a_dead_node_are_reset", async || {
        let lab = Lab::build(Firewall::Nft);
        let near = neighbour();
        HostNet::new("smr").unwrap().ensure(&host_plan()).await.unwrap();
        serve(&near, "near");
        serve(&lab.far, "far");
        let mut rules = ServiceRules::new("smr").unwrap();
        let mut plan = plan(&[NEAR], Filtered::OnOurs);
        rules.ensure(&plan).await.unwrap();
        let (mut healthy, _) = lab.container.inside(|| ask(SERVICE)).unwrap();
        let lost = [
            ("a container", lab.container.inside(|| ask(OTHER))),
            ("the host", ask(OTHER)),
            ("without a virtual IP", lab.container.inside(|| ask(FAR.parse().unwrap()))),
        ];

        lab.far.sh("ip addr flush dev eth0");
        plan.services.insert(OTHER, service(&[]));
        rules.ensure(&plan).await.unwrap();
        let subnets = ["10.10.2.0/24".parse().unwrap()];
        assert_eq!(reset_connections_to("smr", &subnets).await.unwrap(), 3);
        assert!(!run("nft list tables").contains("smr-reset"));
        for (who, connection) in lost {
            let error = read(&mut connection.unwrap().0).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::ConnectionReset, "{who}");
        }
        healthy.write_all(b"?").unwrap();
        assert_eq!(read(&mut healthy).unwrap(), "near 10.10.1.2");
    });
}

#[test]
fn rules_of_services_are_restored() {
    lab::isolated("services::rules_of_services_are_restored", async || {
        let _lab = Lab::build(Firewall::Nft);
        let mut rules = ServiceRules::new("smr").unwrap();
        let plan = plan(&[NEAR, FAR], Filtered::OnOurs);
        rules.ensure(&plan).await.unwrap();
        let shown = || {
            let text = run("nft -s list table inet smr-services");
            text.lines().filter(|line| !line.contains("expires")).collect::<String>()
        };
        let whole = shown();
        assert!(whole.contains("numgen inc mod 2 map { 0 : 10.10.1.3, 1 : 10.10.2.2 }"), "{whole}");
        assert!(whole.contains("shop/web: 10.10.1.3, 10.10.2.2"), "{whole}");
        for damage in [
            "nft flush ruleset",
            "nft delete table inet smr-services",
            "nft flush chain inet smr-services service-10.10.250.5",
            "nft add rule inet smr-services prerouting accept",
            "nft delete element inet smr-services via-br0 '{ 10.10.250.5 }'",
        ] {
            assert_eq!(run(damage), "", "{damage}");
            assert_ne!(shown(), whole, "{damage}");
            let disturbed = tokio::time::timeout(Duration::from_secs(5), rules.wait_for_drift());
            disturbed.await.expect(damage).unwrap();
            rules.ensure(&plan).await.unwrap();
            assert_eq!(shown(), whole, "{damage}");
        }
        // An update finds the table missing before the notification has arrived.
        run("nft flush ruleset");
        let fewer =
            ServiceRouting { services: BTreeMap::from([(SERVICE, service(&[FAR]))]), ..plan };
        rules.ensure(&fewer).await.unwrap();
        assert!(shown().contains("dnat ip to 10.10.2.2"), "{}", shown());
        rules.ensure(&ServiceRouting::default()).await.unwrap();
        assert_eq!(run("nft list tables"), "");
    });
}
