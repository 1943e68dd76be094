//! Recovery of connectivity after a host loses its power, link or address.
//!
//! All measurements are printed. The target is three seconds from the moment the link is back.

use std::time::{Duration, Instant};

use smr_integration::{Cluster, Rig, time_allowance, wait};

use serde_json::Value;

use super::support::{LIMIT, Pinger, form, pid, probe, status, web};

const PROMISED: Duration = Duration::from_secs(3);

fn check(what: &str, took: Duration) {
    eprintln!("{what}: back after {:.2} s", took.as_secs_f64());
    assert!(took <= time_allowance(PROMISED), "{what}: {took:?}");
}

/// Prints a recovery time, and enforces the target only with `SMR_TIMES=strict`.
fn note(what: &str, took: Duration) {
    eprintln!("{what}: back after {:.2} s", took.as_secs_f64());
    assert!(time_allowance(PROMISED) > PROMISED || took <= PROMISED, "{what}: {took:?}");
}

/// Waits until the node reports that the other one is silent.
fn wait_silent(cluster: &Cluster<'_>, host: u32, other: u32) {
    let name = format!("n{other}");
    wait(&format!("host {host} to hear nothing of host {other}"), LIMIT, || {
        let status = status(cluster, host);
        let mut peers = status["peers"].as_array().into_iter().flatten();
        let is_silent = peers.any(|peer| peer["name"] == *name && peer["alive"] == false);
        if is_silent { Ok(()) } else { Err(status["peers"].to_string()) }
    })
    .unwrap();
}

fn ip(rig: &Rig, host: u32, line: &str) {
    let output = rig[host].command("ip").args(line.split_whitespace()).output().unwrap();
    assert!(output.status.success(), "ip {line}: {}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn two_partitioned_hosts_relay_through_the_third() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = form(&rig);
    let relay = cluster.leader(1).unwrap();
    let ends: Vec<u32> = (1..=3).filter(|host| *host != relay).collect();
    let (near, far) = (ends[0], ends[1]);
    let there = probe(&rig, far);
    probe(&rig, near);
    let pinger = Pinger::start(pid(&rig, near, "probe"), there);
    pinger.back(Instant::now());
    rig.cut_pair(near, far).unwrap();
    let cut = Instant::now();
    note("link of two followers, relayed", pinger.back_after(cut));
    let trace = cluster[near].ok(&["net", "trace", &format!("n{far}")]).unwrap();
    assert!(trace.contains(&format!("relayed through node `n{relay}`")), "{trace}");
    rig.heal().unwrap();
    let healed = Instant::now();
    wait("the direct way", LIMIT, || {
        let trace = cluster[near].ok(&["net", "trace", &format!("n{far}")]).unwrap();
        if trace.contains("relay") { Err(trace) } else { Ok(()) }
    })
    .unwrap();
    eprintln!("direct again after {:.2} s", healed.elapsed().as_secs_f64());
    pinger.back(Instant::now());
}

#[test]
fn a_host_is_reached_as_soon_as_it_is_back_from_a_power_cut() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = form(&rig);
    let there = probe(&rig, 3);
    let pingers = [1, 2].map(|host| {
        probe(&rig, host);
        Pinger::start(pid(&rig, host, "probe"), there)
    });
    for pinger in &pingers {
        pinger.back(Instant::now());
    }
    cluster.node(3).kill().unwrap();
    rig[3].power_off().unwrap();
    cluster.wait_ready_of(&[1, 2], &[1, 2]).unwrap();
    for pinger in &pingers {
        pinger.silent();
    }
    // The engine starts the container before the node does.
    rig[3].start_dockerd().unwrap();
    let begun = Instant::now();
    cluster.node(3).restart().unwrap();
    let ready = Instant::now();
    eprintln!("the node was ready after {:.2} s", begun.elapsed().as_secs_f64());
    for (host, pinger) in (1..).zip(&pingers) {
        check(&format!("power of host 3, seen by host {host}"), pinger.back(ready));
        eprintln!("... {:.2} s after its start", pinger.back(begun).as_secs_f64());
    }
}

#[test]
fn a_partition_is_over_as_soon_as_the_cable_is_back() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = form(&rig);
    let there = probe(&rig, 3);
    let pingers = [1, 2].map(|host| {
        probe(&rig, host);
        Pinger::start(pid(&rig, host, "probe"), there)
    });
    for pinger in &pingers {
        pinger.back(Instant::now());
    }
    // A short outage ends before the node is marked down; a long one does not.
    for long in [false, true] {
        rig.cut(3).unwrap();
        for (host, pinger) in (1..).zip(&pingers) {
            pinger.silent();
            if long {
                wait_silent(&cluster, host, 3);
                wait_silent(&cluster, 3, host);
            }
        }
        if long {
            cluster.wait_ready_of(&[1, 2], &[1, 2]).unwrap();
        }
        rig.join(3).unwrap();
        let joined = Instant::now();
        for (host, pinger) in (1..).zip(&pingers) {
            let what = if long { "long" } else { "short" };
            check(&format!("{what} partition, seen by host {host}"), pinger.back(joined));
        }
        cluster.wait_ready().unwrap();
    }
}

/// Cuts the link between the leader and one node. No node is marked down, no replica moves, and all
/// nodes can write.
#[test]
fn a_host_that_the_leader_cannot_reach_keeps_working() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = form(&rig);
    let led = cluster.leader(1).unwrap();
    let others: Vec<u32> = (1..=3).filter(|host| *host != led).collect();
    let (far, relay) = (others[0], others[1]);
    let there = probe(&rig, far);
    let here = probe(&rig, led);
    let pingers = [
        Pinger::start(pid(&rig, led, "probe"), there),
        Pinger::start(pid(&rig, far, "probe"), here),
    ];
    for pinger in &pingers {
        pinger.back(Instant::now());
    }
    let before = cluster.running("shop-web-").unwrap();
    rig.cut_pair(led, far).unwrap();
    let cut = Instant::now();
    for (from, pinger) in [led, far].into_iter().zip(&pingers) {
        check(
            &format!("link of leader and follower, from {from}, relayed"),
            pinger.back_after(cut),
        );
    }
    for (from, to) in [(led, far), (far, led)] {
        let trace = cluster[from].ok(&["net", "trace", &format!("n{to}")]).unwrap();
        assert!(trace.contains(&format!("relayed through node `n{relay}`")), "{trace}");
    }
    // Changes on either side of the cut link reach the other side.
    cluster[far].apply(&web("1, 2, 3", "second")).unwrap();
    let is_second = |node: u32| {
        let own = format!("shop-web-{node}");
        wait(&format!("the change on host {node}"), LIMIT, || {
            let message = rig[node].docker().exec(&own, &["sh", "-c", "echo $SAY"]);
            let message = message.map_err(|error| format!("{error:#}"))?.output;
            if message.trim() == "second" { Ok(()) } else { Err(message) }
        })
        .unwrap();
    };
    (1..=3).for_each(is_second);
    cluster.wait_ready().unwrap();
    for by in [led, far] {
        wait(&format!("host {by} to list what runs"), LIMIT, || {
            let listed = cluster[by].ok(&["ps", "--output", "json"]);
            let listed: Value =
                serde_json::from_str(&listed.map_err(|error| format!("{error:#}"))?).unwrap();
            let rows =
                listed["items"].as_array().or(listed.as_array()).cloned().unwrap_or_default();
            let good = rows.iter().filter(|row| {
                row["key"]["name"] == "web" && row["state"] == "running" && row["generation"] == 2
            });
            let good = good.count();
            if good == 3 { Ok(()) } else { Err(format!("{rows:?}")) }
        })
        .unwrap();
    }
    // Wait for the replaced containers to stop.
    cluster
        .wait_running("each where it was", "shop-web-", LIMIT, |running| *running == before)
        .unwrap();
    let events = cluster[relay].ok(&["events", "--past"]).unwrap();
    assert!(!events.contains("node_down"), "{events}");
    for pinger in &pingers {
        pinger.back(Instant::now());
    }
    rig.heal().unwrap();
    let healed = Instant::now();
    for (from, to) in [(led, far), (far, led)] {
        wait("the direct way", LIMIT, || {
            let trace = cluster[from].ok(&["net", "trace", &format!("n{to}")]).unwrap();
            if trace.contains("relay") { Err(trace) } else { Ok(()) }
        })
        .unwrap();
    }
    eprintln!("direct again after {:.2} s", healed.elapsed().as_secs_f64());
    for pinger in &pingers {
        pinger.back(Instant::now());
    }
}

#[test]
fn a_host_is_reached_at_its_new_address() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = form(&rig);
    let there = probe(&rig, 3);
    let pingers = [1, 2].map(|host| {
        probe(&rig, host);
        Pinger::start(pid(&rig, host, "probe"), there)
    });
    for pinger in &pingers {
        pinger.back(Instant::now());
    }
    // Change the address while the node is running, without notifying it.
    ip(&rig, 3, "addr del 10.77.0.3/24 dev eth0");
    for pinger in &pingers {
        pinger.silent();
    }
    ip(&rig, 3, "addr add 10.77.0.33/24 dev eth0");
    let moved = Instant::now();
    for (host, pinger) in (1..).zip(&pingers) {
        check(&format!("new address while up, seen by host {host}"), pinger.back(moved));
    }
    // Change the address while the node is down.
    cluster.node(3).kill().unwrap();
    ip(&rig, 3, "addr del 10.77.0.33/24 dev eth0");
    for pinger in &pingers {
        pinger.silent();
    }
    ip(&rig, 3, "addr add 10.77.0.34/24 dev eth0");
    cluster[3].reconfigure(|it| it.replace("[\"10.77.0.3\"]", "[\"10.77.0.34\"]")).unwrap();
    let begun = Instant::now();
    cluster.node(3).restart().unwrap();
    let ready = Instant::now();
    eprintln!("the node was ready after {:.2} s", begun.elapsed().as_secs_f64());
    for (host, pinger) in (1..).zip(&pingers) {
        check(&format!("new address while down, seen by host {host}"), pinger.back(ready));
    }
}
