//! A machine outside the cluster that leases a subnet as flannel does and runs a third-party
//! WireGuard.

use std::{
    fs,
    io::Write as _,
    os::unix::net::UnixStream,
    process::{Command, Stdio},
    time::Instant,
};

use serde_json::Value;
use smr_integration::{Rig, wait};

use super::support::{LIMIT, Pinger, address, eventually, form, status};

/// The peer's interface name, distinct from any node's.
const INTERFACE: &str = "flannel-wg50";
const SUBNET: &str = "10.10.77.0-24";

#[test]
fn a_flannel_peer_with_another_wireguard_exchanges_pings_with_containers() {
    let Some(mut rig) = Rig::require(3) else { return };
    let stranger = rig.add_bare_machine(50).unwrap();
    let cluster = form(&rig);
    let etcdctl = |line: &[&str], input: &str| {
        let mut command = rig[1].command("etcdctl");
        command.args(["--endpoints", "127.0.0.1:2379"]).args(line);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        let reported = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "etcdctl {line:?}: {printed}{reported}");
        printed
    };
    let there = |program: &str, line: &str| {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{stranger}/ns/net")).arg("--").arg(program);
        let output = command.args(line.split_whitespace()).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        let reported = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{program} {line}: {printed}{reported}");
        printed
    };

    let config = etcdctl(&["get", "--print-value-only", "/coreos.com/network/config"], "");
    let config: Value = serde_json::from_str(config.trim()).unwrap();
    assert_eq!(config["Network"], "10.10.0.0/16");
    assert_eq!(config["Backend"]["Type"], "wireguard");

    // Generate keys and claim the subnet, if it is free, with an expiring lease.
    let key = rig[1].dir().join("flannel.key");
    let private = Command::new("wg").arg("genkey").output().unwrap().stdout;
    fs::write(&key, &private).unwrap();
    let mut public = Command::new("wg");
    let mut public =
        public.arg("pubkey").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    public.stdin.take().unwrap().write_all(&private).unwrap();
    let public = String::from_utf8(public.wait_with_output().unwrap().stdout).unwrap();
    let public = public.trim();
    let granted = etcdctl(&["lease", "grant", "600"], "");
    let lease = granted.split_whitespace().nth(1).unwrap();
    let value = format!(
        r#"{{"PublicIP":"10.77.0.50","PublicIPv6":null,"BackendType":"wireguard","BackendData":{{"PublicKey":"{public}"}}}}"#
    );
    let name = format!("/coreos.com/network/subnets/{SUBNET}");
    let txn = format!("ver(\"{name}\") = \"0\"\n\nput --lease={lease} {name} {value:?}\n\n\n");
    let made = etcdctl(&["txn"], &txn);
    assert!(made.contains("SUCCESS"), "{made}");

    // Run Debian's WireGuard with the peers from the leases.
    let mut wireguard = Command::new("nsenter")
        .arg(format!("--net=/proc/{stranger}/ns/net"))
        .args(["--", "setpriv", "--pdeathsig", "KILL", "--"])
        .args(["wireguard-go", "-f", INTERFACE])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let socket = format!("/var/run/wireguard/{INTERFACE}.sock");
    wait("wireguard-go to listen", LIMIT, || {
        UnixStream::connect(&socket).map(drop).map_err(|error| error.to_string())
    })
    .unwrap();
    there("wg", &format!("set {INTERFACE} listen-port 51820 private-key {}", key.display()));
    let prefix = "/coreos.com/network/subnets/";
    let leases = etcdctl(&["get", "--prefix", prefix], "");
    let lines: Vec<&str> = leases.lines().collect();
    let mut peers = 0;
    for pair in lines.chunks(2).filter(|pair| !pair[0].ends_with(SUBNET)) {
        let subnet = pair[0].strip_prefix(prefix).unwrap().replace('-', "/");
        let lease: Value = serde_json::from_str(pair[1]).unwrap();
        let (key, at) = (&lease["BackendData"]["PublicKey"], &lease["PublicIP"]);
        let (key, at) = (key.as_str().unwrap(), at.as_str().unwrap());
        // As flannel does: port 51820 unless the configuration has another one.
        there(
            "wg",
            &format!("set {INTERFACE} peer {key} endpoint {at}:51820 allowed-ips {subnet}"),
        );
        peers += 1;
    }
    assert_eq!(peers, 3, "{leases}");
    there("ip", &format!("addr add 10.10.77.0/32 dev {INTERFACE}"));
    there("ip", &format!("link set {INTERFACE} up mtu 1420"));
    there("ip", &format!("route add 10.10.0.0/16 dev {INTERFACE} src 10.10.77.0"));

    for host in 1..=3 {
        wait("the node to have the flannel peer", LIMIT, || {
            let peers = status(&cluster, host)["peers"].to_string();
            if peers.contains(public) { Ok(()) } else { Err(peers) }
        })
        .unwrap();
        let container = format!("shop-web-{host}");
        let to = address(&rig, host, &container);
        let begun = Instant::now();
        let pinger = Pinger::start(stranger, to);
        let took = pinger.back(begun);
        eprintln!("from the flannel peer to {container}: {:.3} s", took.as_secs_f64());
        eventually(&rig, host, &container, "ping -c 1 -W 1 10.10.77.0");
    }
    let wg = there("wg", &format!("show {INTERFACE}"));
    assert_eq!(wg.matches("latest handshake").count(), 3, "{wg}");
    let status = cluster[2].ok(&["net", "peers"]).unwrap();
    assert!(status.contains(public) || status.contains("10.77.0.50"), "{status}");

    // A node rotates its key. The peer reads only the current key and learns of it through an
    // ordinary lease update; the previous key is accepted until then.
    let pinger = Pinger::start(stranger, address(&rig, 1, "shop-web-1"));
    pinger.back(Instant::now());
    let lease_of = |node: u32| {
        let leases = etcdctl(&["get", "--prefix", prefix], "");
        let lines: Vec<&str> = leases.lines().collect();
        let of = format!("10.77.0.{node}");
        let mut pairs = lines.chunks(2).map(|pair| {
            let value: Value = serde_json::from_str(pair[1]).unwrap();
            (pair[0].strip_prefix(prefix).unwrap().replace('-', "/"), value)
        });
        pairs.find(|(_, value)| value["PublicIP"] == of.as_str()).unwrap()
    };
    let text = |value: &Value| value["BackendData"]["PublicKey"].as_str().unwrap().to_owned();
    let former = text(&lease_of(1).1);
    cluster[2].ok(&["net", "rotate-key", "n1"]).unwrap();
    let (subnet, key) = wait("the key in the lease", LIMIT, || {
        let (subnet, value) = lease_of(1);
        let key = text(&value);
        if key == former { Err(value.to_string()) } else { Ok((subnet, key)) }
    })
    .unwrap();
    pinger.back(Instant::now());
    wait("the former key to be forgotten", LIMIT, || {
        let (_, value) = lease_of(1);
        let is_alone = value["BackendData"]["PreviousPublicKey"].is_null();
        if is_alone { Ok(()) } else { Err(value.to_string()) }
    })
    .unwrap();
    pinger.silent();
    there("wg", &format!("set {INTERFACE} peer {former} remove"));
    there(
        "wg",
        &format!("set {INTERFACE} peer {key} endpoint 10.77.0.1:51820 allowed-ips {subnet}"),
    );
    pinger.back(Instant::now());
    drop(pinger);

    // Once its lease is revoked, it is no longer a peer.
    let to = address(&rig, 1, "shop-web-1");
    let pinger = Pinger::start(stranger, to);
    pinger.back(Instant::now());
    etcdctl(&["lease", "revoke", lease], "");
    pinger.silent();
    drop(pinger);
    wireguard.kill().unwrap();
    wireguard.wait().unwrap();
    fs::remove_file(&socket).unwrap();
}
