//! Ports with `mode: ingress`: who reaches them, which address the replica sees, and what is left
//! on the host afterwards.

use std::{
    collections::BTreeSet,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use serde_json::json;
use sha2::{Digest as _, Sha256};
use smr_integration::{Cluster, Firewalld, Rig, in_network, pace, wait};

use super::{
    CLIENT, LIMIT, PATIENCE, curl, idle_containers, rig_with_client, socket_address,
    wait_for_net_status, wait_for_text,
};
use crate::firewall::Opened;

/// The container port that answers with the replica's number and the client's address.
const WHO: u16 = 70;
/// The container port that returns what it receives.
const ECHO: u16 = 7;
/// Publishes [`WHO`] on port 7000.
const PORTS: &str = "ports: [{container: '70', host: '7000', mode: ingress}, \
                     {container: '70/udp', host: '7000', mode: ingress}]";
const DUAL_STACK: &str = "networks: [{name: dual}]";
const TIMEOUT: Duration = Duration::from_secs(3);

/// Starts the servers of [`WHO`] and [`ECHO`] in a replica's network namespace.
fn serve(rig: &Rig, host: u32, container: &str, replica: u32) {
    let any = Ipv6Addr::UNSPECIFIED;
    let (who, udp, echo) = in_network(rig[host].container_pid(container).unwrap(), || {
        let bind = |port| TcpListener::bind((any, port)).unwrap();
        (bind(WHO), UdpSocket::bind((any, WHO)).unwrap(), bind(ECHO))
    });
    thread::spawn(move || {
        while let Ok((mut stream, client)) = who.accept() {
            let _ = write!(stream, "{replica} {}", client.ip().to_canonical());
        }
    });
    thread::spawn(move || {
        while let Ok((_, client)) = udp.recv_from(&mut [0; 8]) {
            let _ =
                udp.send_to(format!("{replica} {}", client.ip().to_canonical()).as_bytes(), client);
        }
    });
    thread::spawn(move || {
        while let Ok((stream, _)) = echo.accept() {
            thread::spawn(move || io::copy(&mut &stream, &mut &stream));
        }
    });
}

fn ask_tcp(address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).map(|_| answer)
}

fn ask_udp(address: SocketAddr) -> io::Result<String> {
    let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    socket.connect(address)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.send(b"?")?;
    let mut answer = [0; 64];
    let length = socket.recv(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer[..length]).into_owned())
}

/// Reaches both replicas by TCP and by UDP, and returns the client addresses that they saw.
fn reach_both(who: &str, namespace: u32, address: SocketAddr) -> BTreeSet<String> {
    in_network(namespace, || {
        let mut seen = BTreeSet::new();
        for (protocol, ask) in [("TCP", ask_tcp as fn(_) -> _), ("UDP", ask_udp)] {
            // Rules and tunnels on other nodes may lag behind the apply.
            let answers = wait(&format!("{protocol} from {who} to {address}"), LIMIT, || {
                let answers: io::Result<Vec<String>> = (0..6).map(|_| ask(address)).collect();
                let answers = answers.map_err(|error| error.to_string())?;
                let replicas: BTreeSet<_> = answers.iter().filter_map(|it| it.get(..1)).collect();
                if replicas.len() == 2 { Ok(answers) } else { Err(format!("{answers:?}")) }
            });
            seen.extend(answers.unwrap().iter().map(|answer| answer[2..].to_owned()));
        }
        seen
    })
}

/// Returns the host's rules and routes, without the values of counters.
fn host_state(rig: &Rig, host: u32) -> String {
    let script = "nft --stateless list ruleset; iptables-legacy -S; ip rule; ip -6 rule; ip -4 route show table all";
    let listed = rig[host].command("sh").args(["-c", script]).output().unwrap().stdout;
    // Docker 28 has one such rule for each container, in the order of their starts.
    let is_of_container = |line: &str| line.contains(r#"iifname != "docker0" ip daddr"#);
    String::from_utf8(listed)
        .unwrap()
        .split_inclusive('\n')
        .filter(|line| !is_of_container(line))
        .collect()
}

fn wait_for_host_states(rig: &Rig, before: [String; 3]) {
    for (host, before) in (1..=3).zip(before) {
        wait(&format!("the former rules on host {host}"), LIMIT, || {
            let now = host_state(rig, host);
            if now == before { Ok(()) } else { Err(format!("before:\n{before}\nnow:\n{now}")) }
        })
        .unwrap();
    }
}

fn shell(namespace: u32, script: &str) {
    let run = || std::process::Command::new("sh").args(["-c", script]).status();
    assert!(in_network(namespace, run).unwrap().success(), "{script}");
}

/// Gives the client and the hosts the addresses `fd77::NUMBER`, and each engine the network `dual`.
fn add_ipv6(rig: &Rig, client: u32, hosts: &[u32]) {
    let machines = hosts.iter().map(|host| (*host, rig[*host].namespace()));
    for (number, namespace) in machines.chain([(CLIENT, client)]) {
        shell(namespace, &format!("ip -6 address add fd77::{number}/64 dev eth0 nodad"));
    }
    let network =
        json!({"Name": "dual", "EnableIPv6": true, "IPAM": {"Config": [{"Subnet": "fd17::/64"}]}});
    for host in hosts {
        rig[*host].docker().call("POST", "/networks/create", Some(&network)).unwrap();
    }
}

fn address_v6(host: u32) -> SocketAddr {
    format!("[fd77::{host}]:7000").parse().unwrap()
}

/// Returns the name of an object's container on a host.
fn running_on(cluster: &Cluster<'_>, object: &str, host: u32) -> String {
    let running = cluster.running(&format!("shop-{object}-")).unwrap();
    running.into_iter().find(|(_, at)| *at == host).unwrap().0
}

/// Starts the servers in all replicas of an object.
fn serve_all(rig: &Rig, cluster: &Cluster<'_>, object: &str) {
    for (container, host) in cluster.running(&format!("shop-{object}-")).unwrap() {
        serve(rig, host, &container, host);
    }
}

#[test]
fn every_node_answers_with_the_clients_address_behind_firewalls() {
    let Some((rig, client)) = rig_with_client() else { return };
    let open = json!({"firewall": {"allowedTCPPorts": [1443, 9212], "allowedUDPPorts": [51820]}});
    rig[1].enable_ufw().unwrap();
    Opened::by(&open).with_iptables(&rig, 2);
    Opened::by(&open).with_nftables(&rig, 3);
    let cluster = Cluster::form(&rig, "").unwrap();
    let web = |ports: &str| idle_containers("web", &[1, 2], &format!("ports: [{ports}]"));
    let exposed = format!("{{container: '{WHO}'}}, {{container: '{WHO}/udp'}}");
    cluster[1].apply(&(web(&exposed) + &idle_containers("client", &[1], ""))).unwrap();
    let before = [1, 2, 3].map(|host| host_state(&rig, host));

    let port = |container: &str, host: u16, more: &str| {
        format!("{{container: '{container}', host: '{host}', mode: ingress, {more}}}")
    };
    let ports = [
        port("70", 7000, ""),
        port("70/udp", 7000, ""),
        port("70", 7001, "affinity: client"),
        port("70", 7002, &format!("allow: ['{}']", rig[3].address())),
    ];
    cluster[1].apply(&web(&ports.join(", "))).unwrap();
    assert!(cluster[1].ok(&["ps"]).unwrap().contains("*:7000->70/tcp"));
    for host in [1, 2] {
        serve(&rig, host, &format!("shop-web-{host}"), host);
    }
    let containers = ["shop-client-1", "shop-web-1"].map(|it| rig[1].container_pid(it).unwrap());
    for host in 1..=3 {
        let address = socket_address(&rig, host, 7000);
        assert_eq!(reach_both("outside", client, address), [rig.address_of(CLIENT)].into());
        let seen = reach_both("host 3", rig[3].namespace(), address);
        assert!(host == 3 || seen == [rig[3].address()].into(), "through {host}: {seen:?}");
        reach_both("host 1", rig[1].namespace(), address);
        reach_both("a neighbour", containers[0], address);
        reach_both("a replica", containers[1], address);
        reach_both("loopback", rig[host].namespace(), (Ipv4Addr::LOCALHOST, 7000).into());
        reach_both("loopback", rig[host].namespace(), (Ipv6Addr::LOCALHOST, 7000).into());
    }
    in_network(client, || {
        let through = |host| ask_tcp(socket_address(&rig, host, 7001)).unwrap();
        let answers: BTreeSet<_> = [1, 2, 3].repeat(3).into_iter().map(through).collect();
        assert_eq!(answers.len(), 1, "affinity holds through all nodes: {answers:?}");
        assert!(ask_tcp(socket_address(&rig, 3, 7002)).is_err(), "the client is not allowed");
    });
    in_network(rig[3].namespace(), || ask_tcp(socket_address(&rig, 1, 7002)).unwrap());
    assert!(!cluster[1].log().contains("changed in `input`"), "DNS rules went into our own table");
    // Ports 80 and 443 are sockets of the node, so the firewalls apply to them.
    let routed = idle_containers("client", &[1], "routes: [{host: a.test, tls: off}]");
    let routed = routed.replace("sleep, '3600'", "httpd, -f");
    let failure = cluster[1].apply(&routed).unwrap_err().to_string();
    assert!(failure.contains("no visitor gets in"), "{failure}");
    wait_for_net_status(&cluster, 1, "ufw allow 80/tcp");
    wait_for_net_status(&cluster, 2, "blocks 80/tcp and 443/tcp");
    wait_for_net_status(&cluster, 3, "blocks 80/tcp and 443/tcp");

    cluster[1].apply(&(web(&exposed) + &idle_containers("client", &[1], ""))).unwrap();
    wait_for_host_states(&rig, before);
}

#[test]
fn ipv6_clients_keep_their_address_where_replicas_have_ipv6() {
    let Some((rig, client)) = rig_with_client() else { return };
    add_ipv6(&rig, client, &[1, 2, 3]);
    let cluster = Cluster::form(&rig, "").unwrap();
    let outside = BTreeSet::from([format!("fd77::{CLIENT}")]);
    let keeps_address = |host| {
        wait(&format!("the client's address through host {host}"), LIMIT, || {
            let seen = reach_both("outside", client, address_v6(host));
            if seen == outside { Ok(()) } else { Err(format!("{seen:?}")) }
        })
        .unwrap();
    };
    // Each engine runs a replica in one of the two rounds.
    for (name, hosts) in [("old", [1, 2]), ("new", [2, 3])] {
        cluster[1]
            .apply(&idle_containers(name, &hosts, &format!("{DUAL_STACK}\n  {PORTS}")))
            .unwrap();
        serve_all(&rig, &cluster, name);
        for host in 1..=3 {
            keeps_address(host);
            reach_both("host 3", rig[3].namespace(), address_v6(host));
        }
        let replica = rig[2].container_pid(&running_on(&cluster, name, 2)).unwrap();
        reach_both("a replica", replica, address_v6(2));
        reach_both("host 2", rig[2].namespace(), address_v6(2));
        // Half of these connections return to the client's own node.
        let seen = reach_both("host 2", rig[2].namespace(), address_v6(1));
        assert_eq!(seen, ["fd17::1", "fd77::2"].map(String::from).into());
        if name == "old" {
            cluster[1].ok(&["remove", "containers/shop/old"]).unwrap();
            cluster.wait_running("no replica", "shop-old-", LIMIT, |it| it.is_empty()).unwrap();
        }
    }

    // A node that does not forward IPv6 uses its relay, and names the setting.
    shell(rig[1].namespace(), "echo 0 > /proc/sys/net/ipv6/conf/all/forwarding");
    wait_for_net_status(&cluster, 1, "net.ipv6.conf.all.forwarding = 1");
    assert!(reach_both("outside", client, address_v6(1)).is_disjoint(&outside));
}

#[test]
fn ports_pass_firewalld_and_routes_name_its_command() {
    let Some((rig, client)) = rig_with_client() else { return };
    let firewalls = [1, 2, 3].map(|host| Firewalld::start(&rig[host]).unwrap());
    add_ipv6(&rig, client, &[1, 2, 3]);
    let cluster = Cluster::form(&rig, "").unwrap();
    let web = |more: &str| idle_containers("web", &[1, 2], &format!("{DUAL_STACK}\n  {more}"));
    let exposed = "ports: [{container: '70'}, {container: '70/udp'}]";
    cluster[1].apply(&web(exposed)).unwrap();
    let before = [1, 2, 3].map(|host| host_state(&rig, host));
    let reach_all = || {
        for host in 1..=3 {
            let seen = reach_both("outside", client, socket_address(&rig, host, 7000));
            assert_eq!(seen, [rig.address_of(CLIENT)].into());
            assert_eq!(
                reach_both("outside", client, address_v6(host)),
                [format!("fd77::{CLIENT}")].into()
            );
        }
    };
    cluster[1].apply(&web(PORTS)).unwrap();
    serve_all(&rig, &cluster, "web");
    reach_all();
    cluster[1].apply(&web(exposed)).unwrap();
    wait_for_host_states(&rig, before);

    let redirect = "routes: [{host: a.test, redirect: b.test, tls: 'off'}]";
    let failure = cluster[1].apply(&web(&format!("{PORTS}\n  {redirect}"))).unwrap_err();
    let command = "firewall-cmd --permanent --add-port=80/tcp && firewall-cmd --reload";
    assert!(failure.to_string().contains(command), "{failure}");
    for (host, firewall) in (1..).zip(&firewalls) {
        let get = || curl(client, &rig, host, &["-w", "%{redirect_url}", "http://a.test/"]);
        wait_for_net_status(&cluster, host, command);
        assert!(get().is_err(), "firewalld blocks the port");
        firewall.run(command).unwrap();
        wait_for_text("b.test", get);
        wait("the warning to disappear", LIMIT, || {
            let status = cluster[host].ok(&["net", "status", "-o", "json"]).unwrap();
            if status.contains(command) { Err(status) } else { Ok(()) }
        })
        .unwrap();
    }
    // The reloads flushed Docker's rules, and ours among them.
    reach_all();
}

#[test]
fn connections_survive_restarts_and_ports_yield_to_other_programs() {
    let Some((rig, client)) = rig_with_client() else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    let foreign = in_network(rig[2].namespace(), || TcpListener::bind("0.0.0.0:7000").unwrap());
    let ports = format!(
        "ports: [{{container: '{ECHO}', host: '7000', mode: ingress}}, \
         {{container: '{ECHO}', host: '7001', mode: ingress, proxyProtocol: v1}}]"
    );
    cluster[1].apply(&idle_containers("web", &[2], &ports)).unwrap();
    serve(&rig, 2, "shop-web-1", 1);
    let connect = |address: SocketAddr| {
        let connected = wait(&format!("a connection to {address}"), LIMIT, || {
            in_network(client, || TcpStream::connect_timeout(&address, TIMEOUT))
                .map_err(|error| error.to_string())
        });
        let stream = connected.unwrap();
        stream.set_read_timeout(Some(PATIENCE * 4)).unwrap();
        stream
    };
    let first_line = |stream: &TcpStream| BufReader::new(stream).lines().next().unwrap().unwrap();

    // The other program keeps its port on node 2, whose replica still serves the other nodes.
    wait_for_net_status(&cluster, 2, &format!("(PID {})", std::process::id()));
    wait_for_text("port_taken", || {
        cluster[1].ok(&["events", "--no-follow", "-o", "json"]).map_err(|error| error.to_string())
    });
    let _to_foreign = connect(socket_address(&rig, 2, 7000));
    assert_eq!(foreign.accept().unwrap().1.ip().to_string(), rig.address_of(CLIENT));
    let idle = connect(socket_address(&rig, 1, 7000));

    let header = first_line(&connect(socket_address(&rig, 3, 7001)));
    let addresses = format!("PROXY TCP4 {} {} ", rig.address_of(CLIENT), rig[3].address());
    assert!(header.starts_with(&addresses), "{header}");

    add_ipv6(&rig, client, &[3]);
    let header = first_line(&connect("[fd77::3]:7001".parse().unwrap()));
    assert!(header.starts_with("PROXY TCP6 fd77::9 fd77::3 "), "{header}");

    // Each node restarts while a quarter of the data is in flight through nodes 1 and 2.
    let stream = connect(socket_address(&rig, 1, 7000));
    let mut sent = Sha256::new();
    let received = thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let (mut sum, mut buffer) = (Sha256::new(), vec![0; 1 << 16]);
            while let length @ 1.. = (&stream).read(&mut buffer).unwrap() {
                sum.update(&buffer[..length]);
            }
            sum.finalize()
        });
        let mut block: Vec<u8> = (0..1_000_000_u32).map(|index| (index % 251) as u8).collect();
        for quarter in 0..4 {
            if quarter > 0 {
                cluster.node(quarter).stop().unwrap();
                cluster.node(quarter).spawn().unwrap();
            }
            for megabyte in 0..smr_testkit::size(1_u64, 64) {
                block[..8].copy_from_slice(&(megabyte * 4 + u64::from(quarter)).to_be_bytes());
                sent.update(&block);
                (&stream).write_all(&block).unwrap();
            }
            if quarter > 0 {
                cluster.node(quarter).wait_ready().unwrap();
            }
        }
        stream.shutdown(Shutdown::Write).unwrap();
        reader.join().unwrap()
    });
    assert_eq!(received, sent.finalize());

    pace(Duration::from_secs(smr_testkit::size(0, 120)));
    writeln!(&idle, "still here").unwrap();
    assert_eq!(first_line(&idle), "still here");

    drop(foreign);
    wait("node 2 to take over the port", LIMIT, || {
        let stream = connect(socket_address(&rig, 2, 7000));
        // The node checks that the port stays free by binding it briefly, which resets a client.
        let echoed = writeln!(&stream, "echo").and_then(|()| (&stream).read_exact(&mut [0; 5]));
        echoed.map_err(|error| error.to_string())
    })
    .unwrap();
}
