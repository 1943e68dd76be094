//! Inspection of a node's overlay with the stock `wg` tool.

use std::{
    fs,
    time::{SystemTime, UNIX_EPOCH},
};

use smr_integration::{Cluster, Rig, wait};

use super::support::{LIMIT, MARKER, eventually, status, wait_mesh, web};

const SOCKETS: &str = "/run/wireguard";

/// Runs `wg` on a host and returns its output.
fn wg(rig: &Rig, cluster: &Cluster<'_>, host: u32, arguments: &[&str]) -> Result<String, String> {
    let script = format!(r#"mount --bind "$0/wireguard" {SOCKETS} && exec wg "$@""#);
    let mut command = rig[host].command("unshare");
    command.args(["--mount", "sh", "-c", &script]).arg(cluster[host].dir());
    let output = command.args(arguments).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let message = String::from_utf8_lossy(&output.stderr);
    if output.status.success() { Ok(printed) } else { Err(format!("{printed}{message}")) }
}

#[test]
fn stock_wg_lists_the_peers_of_a_node() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = Cluster::prepare(&rig, "").unwrap();
    fs::create_dir_all(SOCKETS).unwrap();
    for host in 1..=3 {
        let own = cluster[host].dir().join("wireguard");
        fs::create_dir(&own).unwrap();
        cluster.node(host).mount = Some([own, SOCKETS.into()]);
    }
    let cluster = cluster.start().unwrap();
    wait_mesh(&cluster, 3);
    cluster[1].apply(&web("1, 2, 3", "first")).unwrap();
    let each = |found: &[(String, u32)]| found.len() == 3;
    cluster.wait_running("one web server on each host", "shop-web-", LIMIT, each).unwrap();
    for (from, to) in [(1, 2), (1, 3), (2, 3)] {
        let get = format!("timeout 2 wget -qO- http://cluster.shop-web-{to}.private/");
        assert!(eventually(&rig, from, &format!("shop-web-{from}"), &get).contains(MARKER));
    }
    let statuses: Vec<_> = (1..=3).map(|host| status(&cluster, host)).collect();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    for host in 1..=3_usize {
        let listed = wait(&format!("`wg` to answer on host {host}"), LIMIT, || {
            wg(&rig, &cluster, host as u32, &["show", "smr0", "dump"])
        })
        .unwrap();
        let lines: Vec<Vec<&str>> = listed.lines().map(|line| line.split('\t').collect()).collect();
        assert_eq!(lines[0][1..3], [statuses[host - 1]["publicKey"].as_str().unwrap(), "51820"]);
        assert_eq!(lines.len(), 3, "{listed}");
        for other in (1..=3).filter(|other| *other != host) {
            let there = &statuses[other - 1];
            let key = there["publicKey"].as_str().unwrap();
            let line =
                lines.iter().find(|line| line[0] == key).unwrap_or_else(|| panic!("{listed}"));
            let [_, _, endpoint, allowed, handshake, received, sent, keepalive] = line[..] else {
                panic!("{listed}")
            };
            assert_eq!(endpoint, format!("10.77.0.{other}:51820"));
            assert_eq!(allowed, there["subnet"].as_str().unwrap());
            let age = now.abs_diff(handshake.parse().unwrap());
            assert!(age < 600, "the handshake was {age} s ago: {listed}");
            assert!(received.parse::<u64>().unwrap() > 0 && sent.parse::<u64>().unwrap() > 0);
            assert_eq!(keepalive, "25");
        }
        // Check the human-readable output.
        let shown = wg(&rig, &cluster, host as u32, &["show"]).unwrap();
        for part in ["interface: smr0", "latest handshake: ", "transfer: ", "allowed ips: 10.10."] {
            assert!(shown.contains(part), "{shown}");
        }
        assert!(!shown.contains("PrivateKey"), "{shown}");
        // The socket is read-only.
        let change = ["set", "smr0", "peer", lines[1][0], "remove"];
        assert!(wg(&rig, &cluster, host as u32, &change).is_err());
    }
}
