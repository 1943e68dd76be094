//! A container that is stopped while a client may still reach it has an event that names the cause.

use std::{
    fs,
    net::{TcpListener, TcpStream},
    time::Duration,
};

use smr_integration::{Cluster, Rig, in_network, pace, process, wait};

use super::{LIMIT, PATIENCE, idle_containers, rig_with_client, socket_address, wait_for_text};

const PORT: &str = "ports: [{container: '80', host: '8080', mode: ingress}]";

fn wait_for_cause(cluster: &Cluster<'_>, cause: &str) {
    let events = wait_for_text(cause, || cluster.incomplete_drains().map_err(|it| it.to_string()));
    assert!(events.contains("shop-web-1"), "{events}");
}

fn wait_for_stop(cluster: &Cluster<'_>) {
    cluster.wait_running("the stop", "shop-web-", LIMIT, |it| it.is_empty()).unwrap();
}

#[test]
fn a_stop_waits_for_a_commit_of_three_seconds_or_says_that_nobody_was_told() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    cluster[1].ok(&["cluster", "settings", "down_after=10m"]).unwrap();
    // A node stops a replica that fails its liveness check without asking the cluster.
    let check = "liveness: [{command: [test, '!', -e, /sick], interval: 1s, failures: 1}]";
    cluster[1].apply(&idle_containers("web", &[2], &format!("{PORT}\n  {check}"))).unwrap();
    let pid = rig[2].container_pid("shop-web-1").unwrap();
    let is_running = || rig[2].container_pid("shop-web-1").is_ok_and(|it| it == pid);
    let signal_others = |name: &str| {
        for other in [1, 3] {
            process::signal(cluster[other].pid(), name).unwrap();
        }
    };

    signal_others("STOP");
    let marked = fs::write(format!("/proc/{pid}/root/sick"), "");
    // The check fails within the first second.
    pace(Duration::from_secs(4));
    let has_waited = is_running();
    signal_others("CONT");
    marked.unwrap();

    if has_waited {
        wait("the stop", LIMIT, || if is_running() { Err("it runs".to_owned()) } else { Ok(()) })
            .unwrap();
    } else {
        wait_for_cause(&cluster, "the other nodes were not told");
    }
}

#[test]
fn a_handshake_that_is_delayed_past_the_stop_is_named() {
    let Some((rig, client)) = rig_with_client() else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    cluster[1].apply(&idle_containers("web", &[2], PORT)).unwrap();
    let pid = rig[2].container_pid("shop-web-1").unwrap();
    let _server = in_network(pid, || TcpListener::bind("0.0.0.0:80").unwrap());
    let entry = socket_address(&rig, 1, 8080);
    let connect = || in_network(client, || TcpStream::connect_timeout(&entry, PATIENCE));
    let _first = wait("the port", LIMIT, || connect().map_err(|it| it.to_string())).unwrap();

    // The entry node loses all that follows a SYN, so only the client sees the connection established.
    let rules = "add table inet delay; \
                 add chain inet delay early { type filter hook prerouting priority -400; }; \
                 add rule inet delay early tcp dport 8080 tcp flags & syn == 0 drop";
    assert!(rig[1].command("nft").arg(rules).status().unwrap().success());
    let _delayed = connect().unwrap();
    cluster[1].ok(&["node", "drain", "n2", "--stop"]).unwrap();

    wait_for_stop(&cluster);
    wait_for_cause(&cluster, "a client had not finished its handshake");
}

#[test]
fn an_entry_node_that_does_not_return_in_time_is_named() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    cluster[1].ok(&["cluster", "settings", "down_after=10m"]).unwrap();
    let leader = cluster.leader(1).unwrap();
    let entry = leader % 3 + 1;
    let host = entry % 3 + 1;
    cluster[leader].apply(&idle_containers("web", &[host], PORT)).unwrap();

    cluster.node(entry).stop().unwrap();
    cluster[leader].ok(&["node", "drain", &format!("n{host}"), "--stop"]).unwrap();

    wait_for_stop(&cluster);
    wait_for_cause(&cluster, &format!("node `n{entry}` did not answer"));
}
