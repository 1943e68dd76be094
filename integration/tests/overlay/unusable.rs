//! A node whose overlay cannot start.

use smr_integration::{Cluster, Rig, wait};

use crate::overlay::support::{LIMIT, wait_mesh, web};

#[test]
fn a_node_without_an_overlay_gets_no_replicas_that_need_it_until_it_has_one() {
    let Some(rig) = Rig::require(2) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    wait_mesh(&cluster, 2);
    let change_address = |verb| {
        let arguments = ["address", verb, "10.10.200.5/16", "dev", "eth0"];
        assert!(rig[2].command("ip").args(arguments).status().unwrap().success());
    };
    cluster.node(2).stop().unwrap();
    change_address("add");
    cluster.node(2).spawn().unwrap();
    cluster.node(2).wait_ready().unwrap();
    cluster.wait_ready().unwrap();
    let wait_for = |arguments: &[&str], expected: &str| {
        wait(expected, LIMIT, || {
            let text = cluster[1].ok(arguments).map_err(|error| error.to_string())?;
            if text.contains(expected) { Ok(()) } else { Err(text) }
        })
        .unwrap();
    };
    wait_for(&["node", "ls", "-o", "json"], "usableNetworks");

    let file = cluster[1].file("web.yaml", &web("2", "first")).unwrap();
    cluster[1].ok(&["apply", &file]).unwrap();
    wait_for(&["ps", "-o", "json"], "has no working overlay");
    change_address("delete");
    cluster.wait_running("the replica", "shop-web-", LIMIT, |it| it.len() == 1).unwrap();
}
