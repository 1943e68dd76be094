//! A host behind NAT.

use std::{fs, time::Instant};

use smr_integration::{Cluster, Rig};

use super::{
    support::{LIMIT, MARKER, Pinger, address, eventually, pid, wait_mesh, web},
    transfer::whole,
};

#[test]
fn containers_behind_nat_are_reached() {
    let Some(mut rig) = Rig::require(3) else { return };
    // Forward the API and peer ports, which members need, but not the overlay port.
    rig.put_behind_nat(3, &[1443, 9212]).unwrap();
    let mut cluster = Cluster::prepare(&rig, "").unwrap();
    let config = cluster[3].dir().join("smr.toml");
    let text = fs::read_to_string(&config).unwrap();
    let text = text.replace("[cluster]\n", "[cluster]\naddress = \"10.77.0.3:9212\"\n");
    fs::write(&config, text).unwrap();
    cluster.bootstrap().unwrap();
    cluster.node(2).restart().unwrap();
    cluster.node(3).restart().unwrap();
    cluster.wait_ready().unwrap();
    wait_mesh(&cluster, 3);
    cluster[1].apply(&web("1, 2, 3", "first")).unwrap();
    let each = |found: &[(String, u32)]| found.len() == 3;
    cluster.wait_running("one web server on each host", "shop-web-", LIMIT, each).unwrap();
    for (from, to) in [(1, 3), (2, 3), (3, 1), (3, 2), (1, 2)] {
        let get = format!("timeout 2 wget -qO- http://cluster.shop-web-{to}.private/");
        let container = format!("shop-web-{from}");
        assert!(eventually(&rig, from, &container, &get).contains(MARKER));
    }
    let peers = cluster[1].ok(&["net", "peers"]).unwrap();
    eprintln!("{peers}");
    let line = peers.lines().find(|line| line.contains("n3")).unwrap();
    assert!(!line.contains("10.77.0.3:51820"), "the router gives other ports: {line}");
    whole(&rig, 3, 1);
    whole(&rig, 1, 3);

    // The router loses its mappings without the host noticing.
    let there = address(&rig, 3, "shop-web-3");
    let pinger = Pinger::start(pid(&rig, 1, "shop-web-1"), there);
    pinger.back(Instant::now());
    rig.cut(3).unwrap();
    pinger.silent();
    rig.forget_nat(3).unwrap();
    rig.join(3).unwrap();
    let joined = Instant::now();
    eprintln!("back after {:.2} s", pinger.back(joined).as_secs_f64());
}
