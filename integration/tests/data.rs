//! Replica data stays on its node, and replicas stay with their data, however the definition
//! changes.

use std::time::Duration;

use smr_integration::{Cluster, Rig, wait};

const LIMIT: Duration = Duration::from_mins(1);

/// Returns a database definition that appends a line to its volume on each start.
fn database(version: u32, replicas: u32) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: db}}\nspec:\n  image: busybox\n  tag: latest\n  \
         replicas: {replicas}\n  placement: {{strategy: spread}}\n  envs: ['VERSION={version}']\n  \
         args: [sh, -c, 'echo start >>/data/starts; exec sleep 3600']\n  stopSignal: SIGKILL\n  \
         volumes: [{{type: volume, name: shopdata, mountPoint: /data}}]\n"
    )
}

/// Returns replicas that make the database's node the most loaded.
fn others(count: u32, node: u32) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: others}}\nspec:\n  image: busybox\n  tag: latest\n  \
         replicas: {count}\n  spread: {{spread: specific, agents: [{node}]}}\n  \
         args: [sleep, '3600']\n  stopSignal: SIGKILL\n"
    )
}

/// Waits until the database runs on `host` and its volume records `starts` starts.
fn wait_starts(cluster: &Cluster, host: u32, starts: u32) {
    let what = format!("start {starts} on host {host}");
    wait(&what, LIMIT, || {
        let count = ["exec", "containers/shop/shop-db-1", "-c", "grep -c start /data/starts"];
        let reported = cluster[1].ok(&count).map_err(|error| format!("{error:#}"))?;
        let at = cluster[host].containers("shop-db-").map_err(|error| format!("{error:#}"))?;
        if reported.trim() == starts.to_string() && at.len() == 1 {
            Ok(())
        } else {
            Err(format!("{} starts; on host {host}: {at:?}", reported.trim()))
        }
    })
    .unwrap();
}

mod main_flow {
    use super::*;

    #[test]
    fn data_stays_on_its_node() {
        let Some(rig) = Rig::require(3) else { return };
        let cluster = Cluster::form(&rig, "").unwrap();
        cluster[1].apply(&database(1, 1)).unwrap();
        let found =
            cluster.wait_running("the database", "shop-db-", LIMIT, |found| found.len() == 1);
        let home = found.unwrap()[0].1;
        wait_starts(&cluster, home, 1);

        // Apply a changed definition through another node.
        let other = home % 3 + 1;
        cluster[other].apply(&database(2, 1)).unwrap();
        wait_starts(&cluster, home, 2);

        // Scale to zero while the node gets other work.
        cluster[1].apply(&database(2, 0)).unwrap();
        cluster.wait_running("none", "shop-db-", LIMIT, <[_]>::is_empty).unwrap();
        cluster[1].apply(&others(3, home)).unwrap();
        cluster.wait_running("others", "shop-others-", LIMIT, |found| found.len() == 3).unwrap();
        cluster[1].apply(&database(2, 1)).unwrap();
        wait_starts(&cluster, home, 3);

        let listed = cluster[other].ok(&["volume", "ls", "--output", "json"]).unwrap();
        let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
        assert_eq!(listed["items"][0]["source"], "shopdata", "{listed}");
        assert_eq!(listed["items"][0]["nodeId"], home, "{listed}");

        // Once the volume is forgotten, the replica starts without its data on a less loaded node.
        cluster[1].apply(&database(2, 0)).unwrap();
        cluster.wait_running("none", "shop-db-", LIMIT, <[_]>::is_empty).unwrap();
        cluster[1].ok(&["volume", "forget", "containers/shop/db"]).unwrap();
        cluster[1].apply(&database(2, 1)).unwrap();
        let elsewhere = |found: &[(String, u32)]| found.len() == 1 && found[0].1 != home;
        cluster.wait_running("the database elsewhere", "shop-db-", LIMIT, elsewhere).unwrap();
    }
}
