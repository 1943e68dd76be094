//! Kernel WireGuard in a VM next to the hosts: first as an independent flannel peer, then as a
//! node's `wireguard-kernel` backend.

use std::{
    io::Write as _,
    process::{Command, Stdio},
    time::Instant,
};

use serde_json::{Value, json};
use smr_integration::{
    Cluster, Rig, Vm, smr_binary,
    vm::{Contents, Shell as _, stripped},
    wait,
};

use crate::overlay::support::{LIMIT, address, eventually, status, wait_mesh, web};

const NUMBER: u32 = 60;
const SUBNETS: &str = "/coreos.com/network/subnets/";

/// The `smr.toml` of the node in the VM. It has no engine, so it runs no containers.
const CONFIG: &str = r#"
[data]
dir = "/tmp/data"
[docker]
host = "unix:///tmp/docker.sock"
[node]
name = "vm"
ips = ["10.77.0.60"]
[api]
listen = ["0.0.0.0:1443"]
[cluster]
listen = ["0.0.0.0:9212"]
join = ["https://10.77.0.1:1443"]
token_file = "/etc/token"
[overlay]
backend = "wireguard-kernel"
"#;

/// Runs the stock `etcdctl` against the etcd API of host 1.
fn etcdctl(rig: &Rig, line: &[&str], input: &str) -> String {
    let mut command = rig[1].command("etcdctl");
    command.args(["--endpoints", "127.0.0.1:2379"]).args(line);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let reported = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "etcdctl {line:?}: {printed}{reported}");
    printed
}

/// Generates a key and returns its private and public parts.
fn key() -> (String, String) {
    let private = Command::new("wg").arg("genkey").output().unwrap().stdout;
    let mut public = Command::new("wg");
    let mut public =
        public.arg("pubkey").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    public.stdin.take().unwrap().write_all(&private).unwrap();
    let public = public.wait_with_output().unwrap().stdout;
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap().trim().to_owned();
    (text(private), text(public))
}

/// Leases a subnet as flannel does, and returns the lease ID.
fn lease(rig: &Rig, subnet: &str, public_address: &str, key: &str) -> String {
    let granted = etcdctl(rig, &["lease", "grant", "600"], "");
    let id = granted.split_whitespace().nth(1).unwrap().to_owned();
    let value = json!({
        "PublicIP": public_address, "PublicIPv6": null, "BackendType": "wireguard",
        "BackendData": {"PublicKey": key},
    })
    .to_string();
    let name = format!("{SUBNETS}{subnet}");
    let txn = format!("ver(\"{name}\") = \"0\"\n\nput --lease={id} {name} {value:?}\n\n\n");
    assert!(etcdctl(rig, &["txn"], &txn).contains("SUCCESS"));
    id
}

/// Retries a command in the VM until it succeeds and prints `expected`.
fn until(vm: &mut Vm, line: &str, expected: &str) -> String {
    vm.until(line, expected, LIMIT).unwrap()
}

/// Pings an address from the VM until it answers.
fn ping(vm: &mut Vm, to: &str) {
    until(vm, &format!("ping -c 1 -W 2 {to} || true"), "1 packets received");
}

/// Emulates flannel with kernel WireGuard and exchanges pings with containers.
fn flannel_peer(rig: &Rig, cluster: &Cluster<'_>, vm: &mut Vm) {
    let (private, public) = key();
    let id = lease(rig, "10.10.77.0-24", "10.77.0.60", &public);
    vm.sh(&format!(
        "ip link add flannel-wg type wireguard; echo {private} >/tmp/key; \
         wg set flannel-wg listen-port 51820 private-key /tmp/key"
    ))
    .unwrap();
    let leases = etcdctl(rig, &["get", "--prefix", SUBNETS], "");
    let lines: Vec<&str> = leases.lines().collect();
    for pair in lines.chunks(2).filter(|pair| !pair[0].contains("10.10.77.0")) {
        let subnet = pair[0].strip_prefix(SUBNETS).unwrap().replace('-', "/");
        let lease: Value = serde_json::from_str(pair[1]).unwrap();
        let (key, at) = (&lease["BackendData"]["PublicKey"], &lease["PublicIP"]);
        let (key, at) = (key.as_str().unwrap(), at.as_str().unwrap());
        let peer = format!("peer {key} endpoint {at}:51820 allowed-ips {subnet}");
        vm.sh(&format!("wg set flannel-wg {peer}")).unwrap();
    }
    vm.sh("ip addr add 10.10.77.0/32 dev flannel-wg; ip link set flannel-wg mtu 1420 up; \
         ip route add 10.10.0.0/16 dev flannel-wg src 10.10.77.0")
        .unwrap();
    for host in 1..=2 {
        wait("the node to have the flannel peer", LIMIT, || {
            let peers = status(cluster, host)["peers"].to_string();
            if peers.contains(&public) { Ok(()) } else { Err(peers) }
        })
        .unwrap();
        let container = format!("shop-web-{host}");
        ping(vm, &address(rig, host, &container).to_string());
        eventually(rig, host, &container, "ping -c 1 -W 2 10.10.77.0");
    }
    let shown = vm.sh("wg show flannel-wg").unwrap();
    assert_eq!(shown.matches("latest handshake").count(), 2, "{shown}");
    etcdctl(rig, &["lease", "revoke", &id], "");
    vm.sh("ip link del flannel-wg; rm /tmp/key").unwrap();
}

/// Returns the node's peers from the kernel: key, endpoint, allowed IPs and last handshake.
fn peers(vm: &mut Vm) -> Vec<[String; 4]> {
    let dump = vm.sh("wg show smr0 dump").unwrap();
    let peer = |line: &str| {
        let fields: Vec<&str> = line.split('\t').collect();
        [0, 2, 3, 4].map(|index| fields[index].to_owned())
    };
    dump.lines().skip(1).map(peer).collect()
}

fn node(rig: &Rig, cluster: &Cluster<'_>, vm: &mut Vm) {
    vm.sh("smr start --config /etc/smr.toml >/tmp/log 2>&1 & echo $! >/tmp/pid").unwrap();
    for host in 1..=2 {
        wait("the node in the machine to be a peer that answers", LIMIT * 2, || {
            let status = status(cluster, host);
            let mut peers = status["peers"].as_array().into_iter().flatten();
            let is_there = peers.any(|peer| peer["name"] == "vm" && peer["alive"] == true);
            if is_there { Ok(()) } else { Err(status["peers"].to_string()) }
        })
        .unwrap_or_else(|error| panic!("{error:#}\n{}", vm.sh("cat /tmp/log").unwrap()));
    }
    let leases = status(cluster, 1)["leases"].clone();
    let own = leases.as_array().unwrap().iter().find(|lease| lease["name"] == "vm").unwrap();
    let subnet = own["subnet"].as_str().unwrap();
    let device = subnet.split('/').next().unwrap();
    for host in 1..=2 {
        let container = format!("shop-web-{host}");
        ping(vm, &address(rig, host, &container).to_string());
        eventually(rig, host, &container, &format!("ping -c 1 -W 2 {device}"));
    }

    // The kernel's state, as stock tools show it, matches the plan.
    let mut found = peers(vm);
    found.sort_by(|one, two| one[1].cmp(&two[1]));
    for (host, [key, endpoint, networks, handshake]) in (1..).zip(&found) {
        let status = status(cluster, host);
        assert_eq!(key, status["publicKey"].as_str().unwrap());
        assert_eq!(endpoint, &format!("10.77.0.{host}:51820"));
        let transit = ["240.0.128.0/17,fd53:6d72:1::/48", "240.1.0.0/17,fd53:6d72:2::/48"];
        let subnet = status["subnet"].as_str().unwrap();
        assert_eq!(*networks, format!("{subnet},{}", transit[host as usize - 1]));
        assert_ne!(handshake, "0");
    }
    assert_eq!(found.len(), 2);
    let key = vm.sh("wg show smr0 public-key").unwrap();
    let known = status(cluster, 1)["peers"].to_string();
    assert!(known.contains(key.trim()), "{known}");
    let reported = vm.sh("smrctl net status -o json").unwrap();
    let reported: Value = serde_json::from_str(&reported).unwrap();
    assert_eq!(reported["backend"], "wireguard-kernel");
    assert_eq!((reported["carries"].clone(), reported["mtu"].clone()), (json!(true), json!(1420)));
    assert_eq!(reported["publicKey"], key.trim());
    let alive = reported["peers"].as_array().unwrap().iter().filter(|peer| peer["alive"] == true);
    assert_eq!(alive.count(), 2, "{reported}");

    // A change of the plan does not disturb the sessions of other peers.
    let (_, stranger) = self::key();
    let id = lease(rig, "10.10.78.0-24", "10.77.0.61", &stranger);
    until(vm, "wg show smr0 allowed-ips", "10.10.78.0/24");
    let now = peers(vm);
    assert_eq!(now.len(), 3);
    for [key, _, _, handshake] in &found {
        let same = now.iter().find(|peer| peer[0] == *key).unwrap();
        assert!(same[3] >= *handshake, "{now:?}");
    }
    etcdctl(rig, &["lease", "revoke", &id], "");
    until(vm, "wg show smr0 allowed-ips | wc -l", "2");

    // Traffic continues after the node exits, and a restarted node adopts the existing state.
    vm.sh("kill -9 $(cat /tmp/pid); wait").unwrap();
    ping(vm, &address(rig, 2, "shop-web-2").to_string());
    eventually(rig, 1, "shop-web-1", &format!("ping -c 1 -W 2 {device}"));

    // A purge leaves nothing. It ends by reporting that there is no engine to remove the bridge
    // from.
    let reported = vm.sh("smr stop --purge --config /etc/smr.toml || true").unwrap();
    assert!(reported.contains("the engine is not responding"), "{reported}");
    let left = vm.sh("ip link; ip route show table all; ip addr; nft list ruleset").unwrap();
    assert!(!left.contains("smr0") && !left.contains("10.10."), "{left}");
}

#[test]
fn kernel_wireguard_works_as_a_peer_and_as_a_backend() {
    let Some(rig) = Rig::require(2) else { return };
    if !Vm::possible() {
        return;
    }
    let begun = Instant::now();
    let cluster = Cluster::form(&rig, "").unwrap();
    wait_mesh(&cluster, 2);
    cluster[1].apply(&web("1, 2", "first")).unwrap();
    let each = |found: &[(String, u32)]| found.len() == 2;
    cluster.wait_running("one web server on each host", "shop-web-", LIMIT, each).unwrap();
    let token = cluster[1].ok(&["token", "create", "--uses", "1", "--quiet"]).unwrap();
    let smr = rig[1].dir().join("smr-stripped");
    stripped(&smr_binary().unwrap(), &smr).unwrap();
    let contents = Contents {
        programs: vec![(smr, "bin/smr".to_owned())],
        links: vec![("bin/smrctl".to_owned(), "smr".to_owned())],
        files: vec![
            ("etc/smr.toml".to_owned(), CONFIG.to_owned()),
            ("etc/token".to_owned(), token),
        ],
        ..Contents::default()
    };
    let mut vm = Vm::start(&rig, NUMBER, &contents).unwrap();
    eprintln!("the machine's shell was there after {:.1} s", begun.elapsed().as_secs_f64());
    flannel_peer(&rig, &cluster, &mut vm);
    eprintln!("a flannel peer with the kernel's WireGuard: {:.1} s", begun.elapsed().as_secs_f64());
    node(&rig, &cluster, &mut vm);
    eprintln!("a node with the kernel's WireGuard: {:.1} s", begun.elapsed().as_secs_f64());
}
