//! Networks with the `overlay` driver: isolated from each other and from everything else, and
//! present on every host that needs them.

use std::{collections::BTreeMap, net::SocketAddr, thread};

use serde_json::Value;
use smr_integration::{Cluster, Rig, wait};

use super::{
    query::ask,
    support::{LIMIT, eventually, inside, pid, status, wait_mesh},
};

fn network(name: &str, spec: &str) -> String {
    format!(
        "prefix: simplecontainer.io/v1\nkind: network\nmeta: {{group: shop, name: {name}}}\n\
         spec: {{driver: overlay{spec}}}\n---\n"
    )
}

/// Returns a web server for each of the hosts on this network, serving its own name.
fn web(name: &str, hosts: &str, network: &str) -> String {
    let replicas = hosts.split(',').count();
    format!(
        "prefix: simplecontainer.io/v1\nkind: containers\nmeta: {{group: shop, name: {name}}}\nspec:\n  \
         image: busybox\n  tag: latest\n  replicas: {replicas}\n  \
         spread: {{spread: specific, agents: [{hosts}]}}\n  networks: [{network}]\n  \
         entrypoint: [sh, -c]\n  \
         args: ['mkdir -p /www && echo {name} > /www/index.html && exec httpd -f -p 80 -h /www']\n  \
         stopSignal: SIGKILL\n---\n"
    )
}

fn wait_each(cluster: &Cluster<'_>, name: &str, count: usize) -> BTreeMap<String, u32> {
    let each = |found: &[(String, u32)]| found.len() == count;
    let prefix = format!("shop-{name}-");
    cluster.wait_running(name, &prefix, LIMIT, each).unwrap().into_iter().collect()
}

/// Returns a container's address on its only network.
fn address(rig: &Rig, host: u32, container: &str) -> String {
    let found = rig[host].docker().inspect(container).unwrap();
    let networks = found["NetworkSettings"]["Networks"].as_object().unwrap();
    assert_eq!(networks.len(), 1, "{container}: {networks:?}");
    networks.values().next().unwrap()["IPAddress"].as_str().unwrap().to_owned()
}

/// Returns the subnets of a network by host.
fn subnets(cluster: &Cluster<'_>, network: &str) -> BTreeMap<String, String> {
    let status = status(cluster, 1);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let leases = status["leases"].as_array().into_iter().flatten();
    let of_network = leases.filter(|lease| text(&lease["network"]) == network);
    of_network.map(|lease| (text(&lease["name"]), text(&lease["subnet"]))).collect()
}

fn run(rig: &Rig, host: u32, line: &str) -> String {
    let output = rig[host].command("sh").args(["-c", line]).output().unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

fn engine_network(rig: &Rig, host: u32, name: &str) -> Option<Value> {
    rig[host].docker().call("GET", &format!("/networks/{name}"), None).ok()
}

/// Waits until a network's leases, bridges, rules and engine networks are all gone.
fn wait_gone(rig: &Rig, cluster: &Cluster<'_>, name: &str, hosts: &[u32]) {
    wait(&format!("nothing to be left of `{name}`"), LIMIT, || {
        let leases = subnets(cluster, name);
        if !leases.is_empty() {
            return Err(format!("{leases:?}"));
        }
        for host in hosts {
            let left = run(rig, *host, "ip -o link; nft list ruleset; iptables-save");
            if left.contains(&format!("smr0-{name}")) || engine_network(rig, *host, name).is_some()
            {
                return Err(format!("host {host}: {left}"));
            }
        }
        Ok(())
    })
    .unwrap();
}

/// A container with its host, network and address.
struct NetworkMember {
    host: u32,
    name: String,
    network: &'static str,
    address: String,
}

/// Returns the containers of these objects, each given with its container count and network.
fn inhabitants(
    rig: &Rig,
    cluster: &Cluster<'_>,
    objects: &[(&str, usize, &'static str)],
) -> Vec<NetworkMember> {
    let mut all = Vec::new();
    for &(object, count, network) in objects {
        for (name, host) in wait_each(cluster, object, count) {
            let networks = rig[host].docker().inspect(&name).unwrap();
            let own = &networks["NetworkSettings"]["Networks"][network]["IPAddress"];
            let address = own.as_str().unwrap().to_owned();
            all.push(NetworkMember { host, name, network, address });
        }
    }
    all
}

/// Asserts that each pair of containers can connect only if they share a network.
fn check_reach(rig: &Rig, all: &[NetworkMember]) {
    thread::scope(|scope| {
        for from in all {
            scope.spawn(move || {
                for to in all.iter().filter(|to| to.name != from.name) {
                    let isolated = |one: &NetworkMember| matches!(one.network, "back" | "front");
                    let what = format!("{} ({}) to {}", from.name, from.network, to.name);
                    if from.network == to.network {
                        let get = format!("timeout 3 wget -qO- http://{}/", to.address);
                        eventually(rig, from.host, &from.name, &get);
                    } else if isolated(from) || isolated(to) {
                        let get = format!("timeout 1 wget -qO- http://{}/", to.address);
                        let ran = rig[from.host].docker().exec(&from.name, &["sh", "-c", &get]);
                        let ran = ran.unwrap();
                        assert!(ran.code != 0, "{what}: {}", ran.output);
                    }
                }
            });
        }
    });
}

/// Resolves a name through the container's own node.
fn resolve(rig: &Rig, host: u32, container: &str, server: &str, name: &str) -> Vec<String> {
    let server: SocketAddr = format!("{server}:53").parse().unwrap();
    let asked = name.to_owned();
    let answer = inside(pid(rig, host, container), move || ask(server, &asked, 7)).join().unwrap();
    let mut found: Vec<String> =
        answer.into_iter().flat_map(|it| it.addresses).map(|it| it.to_string()).collect();
    found.sort();
    found
}

/// Returns the host's address on a network.
fn gateway(rig: &Rig, host: u32, network: &str) -> String {
    let found = engine_network(rig, host, network).unwrap();
    let subnet = found["IPAM"]["Config"][0]["Subnet"].as_str().unwrap();
    let first = subnet.strip_suffix(".0/24").unwrap();
    assert!(first.starts_with("10.10."), "{found}");
    format!("{first}.1")
}

fn check_names(rig: &Rig, all: &[NetworkMember]) {
    for from in all.iter().filter(|it| matches!(it.network, "back" | "front")) {
        let network = from.network;
        let server = gateway(rig, from.host, network);
        let of_network = || all.iter().filter(|to| to.network == network);
        let mut expected: Vec<String> = of_network().map(|to| to.address.clone()).collect();
        expected.sort();
        let name = format!("{network}.shop.{network}.private");
        wait(&format!("{name} to be all replicas"), LIMIT, || {
            let found = resolve(rig, from.host, &from.name, &server, &name);
            if found == expected { Ok(()) } else { Err(format!("{found:?}, not {expected:?}")) }
        })
        .unwrap();
        for to in of_network() {
            let name = format!("{network}.{}.private", to.name);
            let get = format!("timeout 3 wget -qO- http://{name}/");
            assert!(eventually(rig, from.host, &from.name, &get).contains(network));
        }
        // By the short name, in the group's own domain.
        let short = format!("timeout 3 wget -qO- http://{network}/");
        assert!(eventually(rig, from.host, &from.name, &short).contains(network));
    }
}

/// Asserts that a container on two networks reaches both on all hosts, and is reachable on both.
fn check_member_of_two(rig: &Rig, all: &[NetworkMember]) {
    let get = |name: &str| format!("timeout 3 wget -qO- http://{name}/");
    for to in all.iter().filter(|to| matches!(to.network, "back" | "cluster")) {
        let found = eventually(rig, 2, "shop-both-1", &get(&to.address));
        assert!(to.name.contains(found.trim()), "{}: {found}", to.name);
        let name = format!("{}.shop-both-1.private", to.network);
        assert_eq!(eventually(rig, to.host, &to.name, &get(&name)).trim(), "both");
    }
}

/// Checks isolation with an unencrypted backend, whose packets take other paths.
fn check_plain(backend: &str) {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = Cluster::form(&rig, &format!("[overlay]\nbackend = \"{backend}\"\n")).unwrap();
    wait_mesh(&cluster, 2);
    let definitions = [
        network("back", ""),
        web("back", "1, 2", "{group: shop, name: back}"),
        web("web", "1, 2", "{group: internal, name: cluster}"),
        web("plain", "1, 2", ""),
    ];
    cluster[1].apply(&definitions.concat()).unwrap();
    let objects = [("back", 2, "back"), ("web", 2, "cluster"), ("plain", 2, "bridge")];
    let all = inhabitants(&rig, &cluster, &objects);
    check_names(&rig, &all);
    check_reach(&rig, &all);
    for host in 1..=2 {
        assert_eq!(status(&cluster, host)["problems"], Value::Array(vec![]));
    }
}

#[test]
fn invalid_networks_are_explained() {
    let Some(rig) = Rig::require(2) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    wait_mesh(&cluster, 2);
    cluster[1].apply(&network("tiny", ", ipv4AddressPool: 10.10.64.0/24")).unwrap();
    let refused = |spec: &str| {
        let file = cluster[1].file("refused.yaml", &network("wrong", spec)).unwrap();
        let output = cluster[1].smrctl(&["apply", &file]).unwrap();
        assert!(output.code != 0, "{output:?}");
        output.stderr
    };
    for (spec, why) in [
        (", ipv4AddressPool: 10.11.0.0/20", "is not within the overlay's range `10.10.0.0/16`"),
        (", ipv4AddressPool: 10.10.72.0/25", "too small for a /24 subnet"),
        (", ipv4AddressPool: 10.10.64.0/20", "the address pool of network `tiny`"),
        (", ipv4AddressPool: 10.10.0.0/20", "leased by"),
        (", options: {vxlanid: '7'}", "driver `overlay` has no option `vxlanid`"),
        (", options: {encrypted: 'false'}", "determined by `overlay.backend`"),
    ] {
        let reported = refused(spec);
        assert!(reported.contains(why), "{spec}: {reported}");
    }

    // The pool fits one node but two need it: the second reports the reason.
    let file = web("tiny", "1, 2", "{group: shop, name: tiny}");
    let file = cluster[1].file("tiny.yaml", &file).unwrap();
    cluster[1].ok(&["apply", &file]).unwrap();
    let running = wait_each(&cluster, "tiny", 1);
    let (first, host) = running.iter().next().unwrap();
    wait("the other replica to be told", LIMIT, || {
        let text = cluster[1].ok(&["ps", "--output", "json"]).map_err(|error| error.to_string())?;
        let why = "all 1 /24 subnets in `10.10.64.0/24`, the address pool of network `tiny`";
        if text.contains(why) { Ok(()) } else { Err(text) }
    })
    .unwrap();
    let id = rig[*host].docker().inspect(first).unwrap()["Id"].clone();
    let status = status(&cluster, 3 - host);
    assert!(status["problems"].to_string().contains("network `tiny`"), "{status}");
    assert_eq!(rig[*host].docker().inspect(first).unwrap()["Id"], id, "it is not disturbed");
    cluster[1].ok(&["remove", "containers/shop/tiny", "--wait"]).unwrap();
    cluster[1].ok(&["remove", "network/shop/tiny"]).unwrap();
    wait_gone(&rig, &cluster, "tiny", &[1, 2]);
    cluster.node(2).stop().unwrap();
}

#[test]
fn user_defined_networks_span_hosts_and_are_isolated() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    wait_mesh(&cluster, 3);
    let definitions = [
        network("back", ""),
        network("front", ", ipv4AddressPool: 10.10.192.0/20"),
        web("back", "1, 2", "{group: shop, name: back}"),
        web("front", "2, 3", "{group: shop, name: front}"),
        web("web", "1, 2", "{group: internal, name: cluster}"),
        web("plain", "1", ""),
        web("both", "2", "{group: internal, name: cluster}, {group: shop, name: back}"),
    ];
    cluster[1].apply(&definitions.concat()).unwrap();
    let objects =
        [("back", 2, "back"), ("front", 2, "front"), ("web", 2, "cluster"), ("plain", 1, "bridge")];
    let all = inhabitants(&rig, &cluster, &objects);
    for one in all.iter().filter(|it| matches!(it.network, "back" | "front")) {
        assert_eq!(address(&rig, one.host, &one.name), one.address, "on no other network");
    }
    check_names(&rig, &all);
    check_reach(&rig, &all);

    check_member_of_two(&rig, &all);

    // Only hosts that need the network get a subnet, from its pool if it has one.
    let back = subnets(&cluster, "back");
    assert_eq!(back.keys().collect::<Vec<_>>(), ["n1", "n2"]);
    let front = subnets(&cluster, "front");
    assert_eq!(front.keys().collect::<Vec<_>>(), ["n2", "n3"]);
    assert!(
        front
            .values()
            .all(|subnet| subnet.starts_with("10.10.19") || subnet.starts_with("10.10.20")),
        "{front:?}"
    );
    let reported = cluster[1].ok(&["net", "status"]).unwrap();
    assert!(reported.contains("smr0-back") && reported.contains(&back["n1"]), "{reported}");

    // Outbound connectivity and the MTU are the same as on `cluster`.
    let (host, name) =
        all.iter().find(|it| it.network == "back").map(|it| (it.host, &it.name)).unwrap();
    eventually(&rig, host, name, "ping -c1 -W2 10.77.0.3");
    let mtu = eventually(&rig, host, name, "cat /sys/class/net/eth0/mtu");
    assert_eq!(mtu.trim(), status(&cluster, host)["mtu"].to_string());

    // A restarted node keeps its networks.
    let id = |host: u32, name: &str| engine_network(&rig, host, name).unwrap()["Id"].clone();
    let before = [id(2, "back"), id(2, "front")];
    let placed = cluster.running("shop-").unwrap();
    cluster.node(2).kill().unwrap();
    cluster.wait_ready_of(&[1, 3], &[1, 3]).unwrap();
    cluster
        .wait_running("the failover", "shop-", LIMIT, |it| it.len() == placed.len() + 3)
        .unwrap();
    cluster.node(2).restart().unwrap();
    cluster.wait_ready().unwrap();
    cluster.wait_running("the replicas to return", "shop-", LIMIT, |it| it == placed).unwrap();
    let all = inhabitants(&rig, &cluster, &objects);
    check_names(&rig, &all);
    check_reach(&rig, &all);
    check_member_of_two(&rig, &all);
    assert_eq!([id(2, "back"), id(2, "front")], before, "the same networks on the engine");
    assert_eq!(subnets(&cluster, "back"), back);
    assert_eq!(subnets(&cluster, "front"), front);

    // A network in use cannot be removed; an unused one leaves nothing behind.
    let refused = cluster[1].smrctl(&["remove", "network/shop/back"]).unwrap();
    assert!(refused.code != 0 && refused.stderr.contains("is used by"), "{refused:?}");
    cluster[1].ok(&["remove", "containers/shop/back", "containers/shop/both", "--wait"]).unwrap();
    cluster[1].ok(&["remove", "network/shop/back"]).unwrap();
    wait_gone(&rig, &cluster, "back", &[1, 2, 3]);
    assert_eq!(subnets(&cluster, "front"), front, "the other network is as it was");

    // A purged host keeps nothing of a network that still exists for others.
    cluster[1].ok(&["remove", "containers/shop/front", "--wait"]).unwrap();
    cluster.node(3).stop().unwrap();
    assert!(engine_network(&rig, 3, "front").is_some());
    cluster[3].purge().unwrap();
    let left = run(&rig, 3, "ip -o link; ip route; nft list ruleset; iptables-save");
    assert!(!left.contains("smr0") && !left.contains("10.10."), "{left}");
    assert_eq!(engine_network(&rig, 3, "front"), None);
    assert!(engine_network(&rig, 2, "front").is_some());
}

#[test]
fn a_user_defined_network_spans_hosts_by_vxlan() {
    check_plain("vxlan");
}

#[test]
fn a_user_defined_network_spans_hosts_without_a_device() {
    check_plain("none");
}
