//! Changing the network's address range: rejected with all reasons while it is in use, and applied
//! cleanly otherwise.

use serde_json::Value;
use smr_integration::{Cluster, Rig, wait};

use super::support::{LIMIT, address, eventually, status, wait_mesh, web};

fn wait_range(cluster: &Cluster<'_>, range: &str, begin: &str) {
    for host in 1..=3 {
        wait(&format!("host {host} to have the range {range}"), LIMIT, || {
            let status = status(cluster, host);
            let subnets: Vec<&str> = status["leases"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|lease| lease["subnet"].as_str())
                .collect();
            let moved = subnets.iter().filter(|subnet| subnet.starts_with(begin)).count();
            let is_there = status["cidr"] == range && (moved, subnets.len()) == (3, 3);
            if is_there { Ok(()) } else { Err(status.to_string()) }
        })
        .unwrap();
    }
}

/// Returns the subnet of the engine's `cluster` network.
fn docker_subnet(rig: &Rig, host: u32) -> String {
    let network = rig[host].docker().call("GET", "/networks/cluster", None).unwrap_or(Value::Null);
    network["IPAM"]["Config"][0]["Subnet"].as_str().unwrap_or_default().to_owned()
}

fn ip(rig: &Rig, host: u32, line: &str) {
    let output = rig[host].command("ip").args(line.split_whitespace()).output().unwrap();
    assert!(output.status.success(), "ip {line}: {}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn the_range_changes_only_when_it_is_unused() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    wait_mesh(&cluster, 3);
    let set = |cluster: &Cluster<'_>, more: &[&str]| {
        let line = [&["net", "set", "--cidr", "10.20.0.0/16"], more].concat();
        cluster[2].smrctl(&line).unwrap()
    };
    let all = |found: &[(String, u32)]| found.len() == 3;

    // Rejected: containers have addresses in the current range.
    cluster[1].apply(&web("1, 2, 3", "first")).unwrap();
    cluster.wait_running("one web server on each host", "shop-web-", LIMIT, all).unwrap();
    let refused = set(&cluster, &["--yes"]);
    assert_eq!(refused.code, 1, "{refused:?}");
    assert!(
        refused.stderr.contains("the network was not changed from `10.10.0.0/16`"),
        "{refused:?}"
    );
    assert!(refused.stderr.contains("`shop/web` (3 containers)"), "{refused:?}");
    assert_eq!(status(&cluster, 1)["cidr"], "10.10.0.0/16");
    cluster[1].ok(&["remove", "containers/shop/web"]).unwrap();
    wait("the containers to be gone", LIMIT, || {
        let found = cluster.running("shop-web-").map_err(|error| format!("{error:#}"))?;
        if found.is_empty() { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .unwrap();

    // Rejected: a host has an address in the new range.
    ip(&rig, 3, "link add elsewhere type bridge");
    ip(&rig, 3, "link set elsewhere up");
    ip(&rig, 3, "addr add 10.20.8.1/24 dev elsewhere");
    let refused = set(&cluster, &["--yes"]);
    assert_eq!(refused.code, 1, "{refused:?}");
    let text = "node `n3`: interface `elsewhere` has an address in `10.20.8.0/24`";
    assert!(refused.stderr.contains(text), "{refused:?}");
    ip(&rig, 3, "link del elsewhere");

    // With no conflicts: dry run, confirmation, change.
    let message = set(&cluster, &["--dry-run"]);
    assert_eq!(message.code, 0, "{message:?}");
    assert!(message.stdout.contains("nodes that get a new subnet: n1, n2, n3"), "{message:?}");
    let asked = set(&cluster, &[]);
    assert_eq!(asked.code, 2, "nobody is there to say yes: {asked:?}");
    assert_eq!(status(&cluster, 1)["cidr"], "10.10.0.0/16");
    let done = set(&cluster, &["--yes"]);
    assert_eq!(done.code, 0, "{done:?}");
    assert!(done.stdout.contains("the network is 10.20.0.0/16"), "{done:?}");
    wait_range(&cluster, "10.20.0.0/16", "10.20.");
    for host in 1..=3 {
        wait("the engine's network to be recreated", LIMIT, || {
            let subnet = docker_subnet(&rig, host);
            if subnet.starts_with("10.20.") { Ok(()) } else { Err(subnet) }
        })
        .unwrap();
        let routes = rig[host].command("ip").arg("route").output().unwrap().stdout;
        let routes = String::from_utf8_lossy(&routes).into_owned();
        assert!(routes.contains("10.20.") && !routes.contains("10.10."), "{routes}");
    }
    let events = cluster[1].ok(&["events", "--past"]).unwrap();
    assert!(events.contains("network_changed"), "{events}");

    // Containers reach each other in the new range.
    cluster[1].apply(&web("1, 2, 3", "second")).unwrap();
    cluster.wait_running("one web server on each host", "shop-web-", LIMIT, all).unwrap();
    for (from, to) in [(1, 2), (2, 3), (3, 1)] {
        let there = address(&rig, to, &format!("shop-web-{to}"));
        assert!(there.to_string().starts_with("10.20."), "{there}");
        let container = format!("shop-web-{from}");
        eventually(&rig, from, &container, &format!("ping -c 1 -W 1 {there}"));
        let name = format!("cluster.shop-web-{to}.private");
        eventually(&rig, from, &container, &format!("wget -q -O - http://{name}/"));
    }

    // The range is persisted, and a node configured with a different one reports the mismatch.
    cluster.node(2).restart().unwrap();
    wait_range(&cluster, "10.20.0.0/16", "10.20.");
    let change = |text: &str| format!("{text}\n[overlay]\ncidr = \"10.10.0.0/16\"\n");
    cluster[3].reconfigure(change).unwrap();
    cluster.node(3).restart().unwrap();
    wait("host 3 to explain itself", LIMIT, || {
        let problems = status(&cluster, 3)["problems"].to_string();
        let text = "the cluster network is `10.20.0.0/16`";
        if problems.contains(text) { Ok(()) } else { Err(problems) }
    })
    .unwrap();
}
