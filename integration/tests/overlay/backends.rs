//! The unencrypted backends, and the errors for an unavailable backend.

use std::{net::UdpSocket, process::Command, time::Instant};

use serde_json::Value;
use smr_integration::{Cluster, Rig, wait};

use super::support::{
    LIMIT, MARKER, Pinger, address, eventually, form_with, inside, pid, probe, status, wait_mesh,
};

/// The expected properties of an unencrypted backend.
struct Plain {
    name: &'static str,
    /// The container MTU on 1500-byte links.
    mtu: u32,
    /// The outer IP protocol seen on the switch, and the port if it is UDP.
    outer: (u8, Option<u16>),
}

fn run(rig: &Rig, host: u32, line: &str) -> String {
    let output = rig[host].command("sh").args(["-c", line]).output().unwrap();
    let reported = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{line}: {reported}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns whether a don't-fragment packet of this size gets from a container to an address.
fn fits(rig: &Rig, host: u32, container: &str, to: &str, bytes: u32) -> bool {
    let mut ping = Command::new("nsenter");
    ping.arg(format!("--net=/proc/{}/ns/net", pid(rig, host, container)));
    ping.args(["--", "ping", "-c", "1", "-W", "5", "-M", "do", "-s"]);
    ping.arg((bytes - 28).to_string()).arg(to).output().unwrap().status.success()
}

/// Asserts that every container reaches every other one by name.
fn all_by_name(rig: &Rig) {
    for from in 1..=3 {
        for to in (1..=3).filter(|to| *to != from) {
            let get = format!("timeout 2 wget -qO- http://cluster.shop-web-{to}.private/");
            let container = format!("shop-web-{from}");
            assert!(eventually(rig, from, &container, &get).contains(MARKER));
        }
    }
}

/// Returns the protocol and destination port of an IPv4 frame that contains the marker.
fn outer(frame: &[u8]) -> Option<(u8, Option<u16>)> {
    let packet = frame.get(14..).filter(|_| frame[12..14] == [8, 0])?;
    let header = usize::from(packet.first()? & 0x0f) * 4;
    let protocol = *packet.get(9)?;
    let port = packet.get(header + 2..header + 4)?;
    let port = (protocol == 17).then(|| u16::from_be_bytes([port[0], port[1]]));
    Some((protocol, port))
}

fn check(backend: &Plain) {
    let Some(rig) = Rig::require(3) else { return };
    let name = backend.name;
    let mut cluster = form_with(&rig, &format!("[overlay]\nbackend = \"{name}\"\n"));

    // The reported backend matches the traffic on the wire.
    let marked =
        |frame: &[u8]| frame.windows(MARKER.len()).any(|window| window == MARKER.as_bytes());
    let capture = rig.capture_if(marked).unwrap();
    all_by_name(&rig);
    let seen: Vec<_> = capture.end().iter().filter_map(|frame| outer(frame)).collect();
    assert!(!seen.is_empty(), "the switch reads along");
    assert!(seen.iter().all(|it| *it == backend.outer), "{seen:?}");
    let reported = cluster[2].ok(&["net", "status"]).unwrap();
    assert!(reported.contains(&format!("{name}, NOT ENCRYPTED")), "{reported}");
    assert!(cluster[2].log().contains("does not encrypt"));
    let known = status(&cluster, 2);
    assert_eq!(known["problems"], Value::Array(vec![]), "{known}");
    assert_eq!(known["mtu"], backend.mtu);
    let peers: Vec<_> = known["peers"].as_array().unwrap().iter().map(|it| &it["name"]).collect();
    assert_eq!(peers, ["n1", "n3"]);
    let trace = cluster[1].ok(&["net", "trace", "cluster.shop-web-3.private"]).unwrap();
    assert!(trace.contains("not encrypted"), "{trace}");
    let promise = "kind: network\nmeta: {group: a, name: safe}\nspec: {driver: overlay, options: {encrypted: ''}}";
    let refusal = cluster[1].apply(promise).unwrap_err().to_string();
    assert!(refusal.contains("encrypts no network"), "{refusal}");

    // A packet of the advertised MTU arrives unfragmented.
    let there = probe(&rig, 3);
    probe(&rig, 1);
    assert!(fits(&rig, 1, "probe", &there.to_string(), backend.mtu));
    assert!(!fits(&rig, 1, "probe", &there.to_string(), backend.mtu + 1));

    // Another program deletes the routes, rules and interface.
    let pinger = Pinger::start(pid(&rig, 1, "probe"), there);
    pinger.back(Instant::now());
    run(&rig, 1, "ip route flush proto 153; nft delete table inet smr0; ip link del smr0 || true");
    let begun = Instant::now();
    eprintln!("{name}: made again after {:.2} s", pinger.back(begun).as_secs_f64());

    // The kernel keeps forwarding without the node.
    cluster.node(3).kill().unwrap();
    cluster.wait_ready_of(&[1, 2], &[1, 2]).unwrap();
    pinger.back(Instant::now());
    // The host comes back with another address.
    run(&rig, 3, "ip addr del 10.77.0.3/24 dev eth0; ip addr add 10.77.0.33/24 dev eth0");
    pinger.silent();
    cluster[3].reconfigure(|it| it.replace("[\"10.77.0.3\"]", "[\"10.77.0.33\"]")).unwrap();
    let begun = Instant::now();
    cluster.node(3).restart().unwrap();
    eprintln!("{name}: at another address after {:.2} s", pinger.back(begun).as_secs_f64());
    drop(pinger);
    let ping = format!("ping -c 1 -W 2 {}", address(&rig, 2, "shop-web-2"));
    eventually(&rig, 3, "probe", &ping);

    // A purge leaves nothing behind.
    cluster[1].ok(&["remove", "containers/shop/web", "--wait"]).unwrap();
    rig[3].docker().call("DELETE", "/containers/probe?force=1", None).unwrap();
    cluster.node(3).stop().unwrap();
    cluster[3].purge().unwrap();
    let left = run(
        &rig,
        3,
        "ip link; ip route show table all; ip neigh; bridge fdb; nft list ruleset; iptables-save",
    );
    assert!(!left.contains("smr0") && !left.contains("10.10."), "{left}");
}

/// Starts node 2 with this backend.
fn start_with(cluster: &mut Cluster<'_>, backend: &str) {
    let change = |text: &str| {
        let (before, _) = text.split_once("[overlay]").unwrap();
        format!("{before}[overlay]\nbackend = \"{backend}\"\n")
    };
    cluster[2].reconfigure(change).unwrap();
    cluster.node(2).restart().unwrap();
}

/// Waits until node 2 reports exactly one problem, starting with `begin`, and returns it.
fn wait_problem(cluster: &Cluster<'_>, begin: &str) -> String {
    wait(&format!("one problem that begins with `{begin}`"), LIMIT, || {
        let status = status(cluster, 2);
        match status["problems"].as_array().map(Vec::as_slice) {
            Some([Value::String(text)]) if text.starts_with(begin) => Ok(text.clone()),
            _ => Err(status["problems"].to_string()),
        }
    })
    .unwrap()
}

#[test]
fn containers_talk_through_the_kernels_vxlan() {
    check(&Plain { name: "vxlan", mtu: 1430, outer: (17, Some(8472)) });
}

#[test]
fn containers_of_hosts_on_one_link_talk_without_a_device() {
    check(&Plain { name: "host-gw", mtu: 1500, outer: (6, None) });
}

#[test]
fn an_unusable_backend_is_explained_once() {
    let Some(rig) = Rig::require(2) else { return };
    let mut cluster = Cluster::form(&rig, "[overlay]\nbackend = \"wireguard\"\n").unwrap();
    wait_mesh(&cluster, 2);
    for (backend, word) in [("vxlan", "`vxlan`"), ("none", "`host-gw`")] {
        start_with(&mut cluster, backend);
        let text = wait_problem(&cluster, "the cluster network is `10.10.0.0/16`");
        let expected = format!(
            "backend `wireguard` or `wireguard-kernel`, but this node is configured with `10.10.0.0/16`, /24, {word}"
        );
        assert!(text.contains(&expected), "{text}");
        assert_eq!(status(&cluster, 2)["carries"], false);
    }
    start_with(&mut cluster, "wireguard-kernel");
    let has = run(&rig, 2, "ip link add wgtest type wireguard 2>&1 && ip link del wgtest || true");
    if has.is_empty() {
        wait_mesh(&cluster, 2);
    } else {
        let text =
            wait_problem(&cluster, "this kernel does not support WireGuard: set `overlay.backend");
        assert!(
            text.ends_with("containers on this node cannot reach containers on other nodes"),
            "{text}"
        );
        let reported = cluster[2].ok(&["net", "status"]).unwrap();
        assert!(reported.contains("wireguard-kernel, not forwarding packets"), "{reported}");
    }
    // Switch to the other backend, keeping the key and subnet.
    start_with(&mut cluster, "wireguard");
    wait_mesh(&cluster, 2);
    assert_eq!(status(&cluster, 2)["problems"], Value::Array(vec![]));

    // Setup that another program blocked is retried once that program is gone.
    cluster.node(2).stop().unwrap();
    let taken = inside(rig[2].namespace(), || UdpSocket::bind("0.0.0.0:51820")).join().unwrap();
    cluster.node(2).restart().unwrap();
    let text = wait_problem(&cluster, "cannot listen on UDP port `51820`");
    assert!(
        text.ends_with("containers on this node cannot reach containers on other nodes"),
        "{text}"
    );
    drop(taken);
    wait_mesh(&cluster, 2);
    assert_eq!(status(&cluster, 2)["problems"], Value::Array(vec![]));
}
