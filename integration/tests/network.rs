//! The multi-host container network: subnets, encryption, DNS, and cleanup on a host.

use std::{collections::BTreeSet, time::Duration};

use serde_json::Value;
use smr_integration::{Cluster, Rig, wait};

const LIMIT: Duration = Duration::from_mins(1);
/// A marker that must never appear in plain text on the wire.
const MARKER: &str = "plain-text-that-nobody-may-read";

/// Returns web servers, one per host, that serve the marker.
fn web(replicas: u32) -> String {
    format!(
        "prefix: simplecontainer.io/v1\nkind: containers\nmeta: {{group: shop, name: web}}\nspec:\n  \
         image: busybox\n  tag: latest\n  replicas: {replicas}\n  \
         spread: {{spread: specific, agents: [1, 2, 3]}}\n  \
         networks: [{{group: internal, name: cluster}}]\n  \
         entrypoint: [sh, -c]\n  \
         args: ['mkdir -p /www && echo {MARKER} > /www/index.html && exec httpd -f -p 80 -h /www']\n  \
         stopSignal: SIGKILL\n"
    )
}

/// Returns a node's network status.
fn status(cluster: &Cluster<'_>, host: u32) -> Value {
    let text = cluster[host].ok(&["net", "status", "--output", "json"]).unwrap();
    serde_json::from_str(&text).unwrap()
}

/// Forms a cluster and waits until every node knows every subnet and carries packets.
fn form(rig: &Rig, hosts: u32) -> Cluster<'_> {
    let cluster = Cluster::form(rig, "").unwrap();
    for host in 1..=hosts {
        wait(&format!("host {host} to know all subnets"), LIMIT, || {
            let status = status(&cluster, host);
            let subnets: BTreeSet<&str> = status["leases"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|lease| lease["subnet"].as_str())
                .collect();
            let is_there = subnets.len() == hosts as usize && status["carries"] == true;
            if is_there { Ok(()) } else { Err(status.to_string()) }
        })
        .unwrap();
    }
    cluster
}

/// Retries a command in a container until it succeeds, and returns its output.
fn eventually(rig: &Rig, host: u32, container: &str, command: &str) -> String {
    let what = format!("`{command}` in {container}");
    wait(&what, LIMIT, || {
        let ran = rig[host].docker().exec(container, &["sh", "-c", command]);
        let ran = ran.map_err(|error| format!("{error:#}"))?;
        if ran.code == 0 { Ok(ran.output) } else { Err(ran.output) }
    })
    .unwrap_or_else(|error| panic!("{error:#}"))
}

/// Resolves a name in a container, waiting until it has at least `count` addresses.
fn resolve(rig: &Rig, host: u32, container: &str, name: &str, count: usize) -> Vec<String> {
    wait(&format!("{count} addresses of {name} in {container}"), LIMIT, || {
        let ran = rig[host].docker().exec(container, &["sh", "-c", &format!("nslookup {name}")]);
        let ran = ran.map_err(|error| format!("{error:#}"))?;
        // The first address is that of the resolver.
        let answers = ran.output.lines().skip_while(|line| !line.starts_with("Name:"));
        let found: BTreeSet<String> = answers
            .filter_map(|line| line.strip_prefix("Address:"))
            .map(|it| it.trim().to_owned())
            .filter(|it| it.starts_with("10.10."))
            .collect();
        if found.len() >= count { Ok(found.into_iter().collect()) } else { Err(ran.output) }
    })
    .unwrap_or_else(|error| panic!("{error:#}"))
}

/// Returns a command that fetches a server's page. The image's `wget` is unsuitable.
fn fetch(address: &str) -> String {
    format!("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 2 {address} 80 | grep plain")
}

fn deploy(cluster: &Cluster<'_>, replicas: u32) {
    cluster[1].apply(&web(replicas)).unwrap();
    let all = |found: &[(String, u32)]| found.len() == replicas as usize;
    cluster.wait_running("one web server on each host", "shop-web-", LIMIT, all).unwrap();
}

mod main_flow {
    use super::*;

    #[test]
    fn containers_of_all_hosts_reach_each_other_by_name_over_encrypted_links() {
        let Some(rig) = Rig::require(3) else { return };
        let cluster = form(&rig, 3);
        assert!(cluster[2].ok(&["get", "network/internal/cluster"]).is_ok(), "it is an object");
        deploy(&cluster, 3);
        let capture = rig.capture().unwrap();
        for from in 1..=3_u32 {
            let container = format!("shop-web-{from}");
            for to in 1..=3_u32 {
                let name = format!("cluster.shop-web-{to}.private");
                let address = resolve(&rig, from, &container, &name, 1).remove(0);
                assert!(address.starts_with(&format!("10.10.{to}.")), "{address}");
                assert!(eventually(&rig, from, &container, &fetch(&address)).contains(MARKER));
                eventually(&rig, from, &container, &format!("ping -c 1 -W 2 {address}"));
            }
            // The full name and the group-local short name both resolve to all replicas.
            for name in ["cluster.shop.web.private", "web"] {
                let found = resolve(&rig, from, &container, name, 3);
                for host in 1..=3 {
                    let prefix = format!("10.10.{host}.");
                    assert!(found.iter().any(|it| it.starts_with(&prefix)), "{name}: {found:?}");
                }
            }
        }
        // A datagram reaches the other host, and the port-unreachable error comes back.
        let far = resolve(&rig, 1, "shop-web-1", "cluster.shop-web-2.private", 1).remove(0);
        let ask = format!("nslookup -type=a over-udp {far} 2>&1 | grep refused");
        eventually(&rig, 1, "shop-web-1", &ask);

        let frames = capture.end();
        assert!(frames.iter().any(|frame| udp_port(frame) == Some(51820)), "WireGuard was used");
        let has =
            |frame: &[u8], text: &str| frame.windows(text.len()).any(|it| it == text.as_bytes());
        let reported =
            frames.iter().filter(|frame| has(frame, MARKER) || has(frame, "over-udp")).count();
        assert_eq!(reported, 0, "frames with plain text among {}", frames.len());
        let inner = frames.iter().filter(|frame| address_in(frame, [10, 10])).count();
        assert_eq!(inner, 0, "frames with addresses of containers among {}", frames.len());

        let trace = cluster[1].ok(&["net", "trace", "cluster.shop-web-3.private"]).unwrap();
        assert!(trace.contains("n3") && trace.contains("10.10.3."), "{trace}");
        let peers = cluster[1].ok(&["net", "peers"]).unwrap();
        assert!(peers.contains("n2") && peers.contains("n3"), "{peers}");
    }
}

#[test]
fn a_service_gets_its_address_without_a_new_container_and_keeps_it() {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = form(&rig, 2);
    let text = web(2).replace("[1, 2, 3]", "[1, 2]");
    cluster[1].apply(&text).unwrap();
    let both = |found: &[(String, u32)]| found.len() == 2;
    cluster.wait_running("one web server on each host", "shop-web-", LIMIT, both).unwrap();
    let containers = || {
        let ids = [(1, "shop-web-1"), (2, "shop-web-2")];
        ids.map(|(host, name)| rig[host].docker().exec(name, &["hostname"]).unwrap().output)
    };
    let addresses = |host: u32| {
        let text = cluster[host].ok(&["inspect", "containers/shop/web"]).unwrap();
        serde_json::from_str::<Value>(&text).unwrap()["serviceAddresses"].clone()
    };
    let before = containers();
    assert_eq!(addresses(1), Value::Null);

    let with_address = format!("{text}  endpoint: vip\n");
    cluster[2].apply(&with_address).unwrap();
    let given = wait("an address in each network", LIMIT, || {
        let found = addresses(2);
        let has = |name: &str| found[name].as_str().is_some_and(|it| it.starts_with("10.10.255."));
        if has("cluster") && has("bridge") { Ok(found) } else { Err(found.to_string()) }
    })
    .unwrap();
    // The virtual address is routed through the network that it belongs to.
    let block = given["bridge"].as_str().unwrap().rsplit_once('.').unwrap().0.to_owned();
    let route = eventually(&rig, 1, "shop-web-1", &format!("ip route | grep '^{block}.*/28'"));
    assert!(route.contains("via 172."), "{route}");
    // From both hosts, and from the service itself.
    for (host, container) in [(1, "shop-web-1"), (2, "shop-web-2")] {
        for network in ["cluster", "bridge"] {
            let page = eventually(&rig, host, container, &fetch(given[network].as_str().unwrap()));
            assert!(page.contains(MARKER), "{network} on host {host}: {page}");
        }
    }

    // Omitting the field keeps both the address and the containers.
    cluster[1].apply(&text).unwrap();
    let wide = cluster[1].ok(&["ps", "--output", "wide"]).unwrap();
    assert!(wide.contains(given["cluster"].as_str().unwrap()), "{wide}");
    assert_eq!((addresses(1), containers()), (given, before));
    let status = status(&cluster, 1);
    assert_eq!(status["services"].as_array().map(Vec::len), Some(2), "{status}");
    assert!(status["problems"].as_array().is_none_or(Vec::is_empty), "{status}");
}

/// Returns the destination port of a UDP/IPv4 Ethernet frame.
fn udp_port(frame: &[u8]) -> Option<u16> {
    let ip = frame.get(14..).filter(|_| frame.get(12..14) == Some(&[0x08, 0x00]))?;
    let header = usize::from(ip.first()? & 0x0f) * 4;
    let port = ip.get(header + 2..header + 4).filter(|_| ip.get(9) == Some(&17))?;
    Some(u16::from_be_bytes([port[0], port[1]]))
}

/// Returns whether an IPv4 packet is from or to this range.
fn address_in(frame: &[u8], range: [u8; 2]) -> bool {
    let Some(ip) = frame.get(14..).filter(|_| frame.get(12..14) == Some(&[0x08, 0x00])) else {
        return false;
    };
    ip.get(12..14) == Some(&range[..]) || ip.get(16..18) == Some(&range[..])
}

#[test]
fn a_purged_host_is_as_it_was() {
    let Some(rig) = Rig::require(1) else { return };
    let look = || {
        let run = |program: &str, arguments: &[&str]| {
            let output = rig[1].command(program).args(arguments).output().unwrap();
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        let links: Vec<String> = run("ip", &["-o", "link"])
            .lines()
            .filter_map(|line| line.split(": ").nth(1).map(str::to_owned))
            .collect();
        // Ignore whether Docker's default bridge has any ports.
        let routes = run("ip", &["route"]).replace("linkdown ", "");
        (links, routes, run("nft", &["-s", "list", "ruleset"]))
    };
    let before = look();
    let mut cluster = form(&rig, 1);
    let text = web(1).replace("[1, 2, 3]", "[1]");
    cluster[1].apply(&text).unwrap();
    cluster.wait_running("the web server", "shop-web-", LIMIT, |found| found.len() == 1).unwrap();
    let during = look();
    assert!(during.0.iter().any(|link| link == "br-smr0"), "{:?}", during.0);
    assert!(during.2.contains("smr0"), "{}", during.2);
    cluster[1].ok(&["remove", "containers/shop/web", "--wait"]).unwrap();
    cluster.node(1).stop().unwrap();
    cluster[1].purge().unwrap();
    let after = look();
    assert_eq!(before.0, after.0);
    assert_eq!(before.1, after.1);
    assert!(!after.2.contains("smr0"), "{}", after.2);
}
