//! What nodes see of their links and ports becomes a problem, and commands agree on names.
//!
//! Only real hosts have firewalls, ports and an overlay. The drills break sites (`operations/outage.rs`).

use std::{net::TcpListener, time::Duration};

use serde_json::Value;
use smr_integration::{Client, Cluster, Lab, Node, Rig, in_network, wait};

/// The leader tries each pair of managers once a minute, and a trouble must then last.
const LIMIT: Duration = Duration::from_mins(3);

const SHOP: &str = "name: my_shop
services:
  db:
    image: busybox
    command: sleep 1d
    stop_signal: SIGKILL
  web:
    image: busybox
    command: sh -c 'echo started; hostname >/index.html; exec httpd -f'
    stop_signal: SIGKILL
    depends_on: [db]
    environment: {PASSWORD: '${PASSWORD:?}'}
    deploy: {replicas: 2}
";

/// Waits until the problems have these names, and returns them.
fn wait_for_problems(node: &Client, expected: &[&str]) -> Vec<Value> {
    wait("the problems", LIMIT, || {
        let output = node.smrctl(&["status", "-o", "json"]).unwrap();
        let status: Value =
            serde_json::from_str(&output.stdout).map_err(|_| output.stderr.clone())?;

        let problems = status["problems"].as_array().cloned().unwrap_or_default();
        let names = problems.iter().map(|problem| problem["object"].as_str().unwrap());
        if names.eq(expected.iter().copied()) { Ok(problems) } else { Err(format!("{problems:?}")) }
    })
    .unwrap()
}

#[test]
fn followers_that_cannot_connect_to_each_other_are_one_problem_until_they_can() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    // With an overlay, they would connect through the leader.
    let cluster = Cluster::form(&rig, "[overlay]\nenabled = false\n").unwrap();
    cluster.wait_voters(3).unwrap();
    let leader = cluster.leader(1).unwrap();
    let followers: Vec<u32> = (1..=3).filter(|node| *node != leader).collect();

    rig.cut_pair(followers[0], followers[1]).unwrap();
    let problems = wait_for_problems(&cluster[leader], &[&format!("connection/n{}", followers[1])]);
    let reason = problems[0]["reason"].as_str().unwrap();
    assert!(reason.contains(&format!("{}:9212", rig.address_of(followers[1]))), "{reason}");

    rig.heal().unwrap();
    wait_for_problems(&cluster[leader], &[]);
}

#[test]
fn names_and_virtual_addresses_avoid_a_node_whose_overlay_port_is_blocked() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let compose = "name: shop
x-service: &service {image: busybox, stop_signal: SIGKILL, command: sh -c 'hostname >/index.html; exec httpd -f'}
services:
  client: {<<: *service, deploy: {placement: {constraints: [node.hostname == n1]}}}
  vip: {<<: *service, deploy: {mode: global, placement: {constraints: [node.hostname != n1]}}}
  dns: {<<: *service, deploy: {mode: global, endpoint_mode: dnsrr, placement: {constraints: [node.hostname != n1]}}}
";
    cluster[1]
        .ok(&["apply", &cluster[1].file("compose.yaml", compose).unwrap(), "--wait"])
        .unwrap();
    let requests = "for i in $(seq 15); do for name in vip dns; do timeout 2 wget -qO- http://$name/ || exit 1; done; done";
    let wait_for_replicas = |count: usize| {
        wait("all requests to be served", LIMIT, || {
            let answers = cluster[1]
                .ok(&["exec", "shop/client", "--", "sh", "-c", requests])
                .map_err(|it| it.to_string())?;
            let replicas: std::collections::BTreeSet<_> = answers.lines().collect();
            if replicas.len() == count { Ok(()) } else { Err(answers.clone()) }
        })
        .unwrap();
    };
    wait_for_replicas(4);

    rig.block_port(3, "udp", 51820).unwrap();
    let blocked = std::time::Instant::now();
    wait_for_replicas(2);
    println!("avoided after {:?}", blocked.elapsed());
    let problems = wait_for_problems(&cluster[1], &["link/n3"]);
    assert!(problems[0]["reason"].as_str().unwrap().contains("51820"), "{problems:?}");
    wait_for_replicas(2);

    rig.heal().unwrap();
    wait_for_replicas(4);
    wait_for_problems(&cluster[1], &[]);
}

#[test]
fn a_port_that_another_program_has_is_a_problem_until_it_is_free() {
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    let other_program = in_network(lab.namespace(), || TcpListener::bind("0.0.0.0:80")).unwrap();

    let compose = format!("{SHOP}    x-routes: [{{host: shop.test, tls: 'off'}}]\n");
    node.ok(&["apply", &node.file("compose.yaml", &compose).unwrap(), "--set", "PASSWORD=x"])
        .unwrap();
    let nodes: Value =
        serde_json::from_str(&node.ok(&["node", "ls", "-o", "json"]).unwrap()).unwrap();
    wait_for_problems(&node, &[&format!("port/{}", nodes["items"][0]["name"].as_str().unwrap())]);

    drop(other_program);
    wait_for_problems(&node, &[]);
}

/// Like the saved rules of Oracle's images, with a blocklist. Loading them again is what a boot does.
fn load_saved_rules(host: &Lab) {
    let rules = "iptables -F INPUT; iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -s 192.0.2.9 -j DROP
        iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT; iptables -A INPUT -j REJECT";
    assert!(host.command("sh").args(["-ec", rules]).status().unwrap().success());
}

const SITE: &str = "name: shop
services:
  web:
    image: busybox
    command: sh -c 'echo shop >/index.html; head -c 300000 /dev/urandom >/large; exec httpd -f'
    stop_signal: SIGKILL
    deploy: {placement: {constraints: [node.hostname == n1]}}
    x-routes: [{host: shop.test, port: 80, tls: 'off'}]
";

#[test]
fn a_firewall_that_closes_a_route_s_port_fails_the_apply_and_is_a_problem() {
    let Some(rig) = Rig::require(1) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let set_rule = |verb| {
        let rule = [verb, "INPUT", "-p", "tcp", "--dport", "80", "-j", "REJECT"];
        assert!(rig[1].command("iptables").args(rule).status().unwrap().success());
    };
    let apply = ["apply", &cluster[1].file("compose.yaml", SITE).unwrap(), "--wait"];

    set_rule("-A");
    let output = cluster[1].smrctl(&apply).unwrap();
    assert!(output.code == 1 && output.stderr.contains("blocks 80/tcp"), "{}", output.stderr);
    let problems = wait_for_problems(&cluster[1], &["host/n1"]);
    assert!(problems[0]["reason"].as_str().unwrap().contains("blocks 80/tcp"), "{problems:?}");

    set_rule("-D");
    cluster[1].ok(&apply).unwrap();
    wait_for_problems(&cluster[1], &[]);
}

#[test]
fn with_consent_a_node_opens_its_ports_whenever_the_saved_rules_are_loaded() {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = Cluster::prepare(&rig, "").unwrap();
    for node in cluster.nodes() {
        node.reconfigure(|text| text.replace("[node]\n", "[node]\nopen_firewall = true\n"))
            .unwrap();
    }
    let mut cluster = cluster.start().unwrap();
    cluster[1].ok(&["apply", &cluster[1].file("compose.yaml", SITE).unwrap(), "--wait"]).unwrap();

    for is_boot in [false, true] {
        for host in [1, 2] {
            if is_boot {
                cluster.node(host).stop().unwrap();
            }
            load_saved_rules(&rig[host]);
        }
        for host in [1, 2].into_iter().filter(|_| is_boot) {
            cluster.node(host).restart().unwrap();
        }

        wait("the site through the other node", LIMIT, || {
            let url = format!("http://{}/", rig.address_of(2));
            rig[1]
                .curl(&["--fail", "-m", "2", "-H", "Host: shop.test", &url])
                .map_err(|it| it.to_string())
        })
        .unwrap();
        cluster.wait_ready_of(&[1, 2], &[1, 2]).unwrap();
    }
}

#[test]
fn jumbo_frames_are_not_assumed_and_a_link_that_loses_full_size_packets_is_a_problem() {
    let Some(rig) = Rig::require(2) else { return };
    // The switch carries 1500 bytes, and drops the rest without a word.
    let setup = "ip link set eth0 mtu 9000";
    for host in [1, 2] {
        assert!(rig[host].command("sh").args(["-c", setup]).status().unwrap().success());
    }
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster[1].ok(&["apply", &cluster[1].file("compose.yaml", SITE).unwrap(), "--wait"]).unwrap();
    wait("a large response", LIMIT, || {
        let request = [
            "--fail",
            "-m",
            "5",
            "-o",
            "/dev/null",
            "-H",
            "Host: shop.test",
            "http://127.0.0.1/large",
        ];
        rig[2].curl(&request).map_err(|it| it.to_string())
    })
    .unwrap();

    let set_rule =
        |rule: &str| assert!(rig[1].command("nft").arg(rule).status().unwrap().success());
    set_rule(
        "table ip narrow { chain in { type filter hook prerouting priority 0; udp dport 51820 udp length > 1380 drop; }; }",
    );
    // A node probes its paths when it starts.
    cluster.node(2).stop().unwrap();
    cluster.node(2).restart().unwrap();
    wait("the link to be named", LIMIT, || {
        let status = cluster[1].smrctl(&["status"]).unwrap().stdout;
        let is_named =
            status.contains("loses packets of 1420 bytes") && status.contains("overlay.mtu = 1320");
        if is_named { Ok(()) } else { Err(status) }
    })
    .unwrap();

    set_rule("delete table ip narrow");
    wait_for_problems(&cluster[1], &[]);
}

#[test]
fn every_command_takes_a_project_a_service_a_replica_and_this_directory() {
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    let file = node.file("compose.yaml", SHOP).unwrap();
    node.ok(&["apply", &file, "--set", "PASSWORD=x", "--wait"]).unwrap();

    for name in
        [".", "my_shop", "my-shop", "./web", "my-shop/web", "my-shop/web-2", "my-shop-web-2"]
    {
        let is_project = !name.contains("web");
        for command in [
            &["status"][..],
            &["ps"],
            &["top"],
            &["events", "--since", "1h"],
            &["audit", "-o", "json"],
            &["logs"],
        ] {
            let output = node.ok(&[command, &[name]].concat()).unwrap();
            assert!(
                output.contains("web") || output.contains("started"),
                "{command:?} {name}: {output}"
            );
            if !is_project && command[0] != "audit" {
                assert!(
                    !output.contains("/db") && !output.contains("-db-"),
                    "{command:?} {name}: {output}"
                );
            }
        }
        node.ok(&["rollout", "status", name]).unwrap();
    }

    let stopped = node.ok(&["stop", "."]).unwrap();
    let order: Vec<_> = stopped.lines().filter_map(|line| line.strip_prefix("my-shop/")).collect();
    assert_eq!(order, ["web-1: stopped", "web-2: stopped", "db-1: stopped"]);
    assert_eq!(node.ok(&["start", ".", "--wait"]).unwrap().lines().count(), 3);

    node.ok(&["logs", "web"]).unwrap();
    std::fs::remove_file(&file).unwrap();
    let error = node.smrctl(&["logs", "web"]).unwrap().stderr;
    assert!(error.contains("write `my-shop/web`"), "outside of its directory: {error}");
}

#[test]
fn an_apply_that_changes_nothing_fails_for_a_worker_that_keeps_crashing() {
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    let compose = "name: shop
services:
  worker: {image: busybox, restart: always, command: sh -c 'sleep 12; exit 3'}
";
    let file = node.file("compose.yaml", compose).unwrap();
    node.ok(&["apply", &file, "--wait"]).unwrap();

    wait("the apply to fail", LIMIT, || {
        let output = node.smrctl(&["apply", &file, "--wait"]).unwrap();
        let has_failed = output.code == 1 && output.stderr.contains("crashing");
        if has_failed { Ok(()) } else { Err(output.stderr) }
    })
    .unwrap();
    wait_for_problems(&node, &["containers/shop/shop-worker-1"]);
}

#[test]
fn a_project_s_log_has_whole_long_lines_and_survives_a_service_without_a_log() {
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    let compose = "name: shop
services:
  quiet: {image: busybox, command: sleep 1d, stop_signal: SIGKILL, logging: {driver: none}}
  wide:
    image: busybox
    tty: true
    stop_signal: SIGKILL
    command: sh -c 'seq -s x 9000; exec sleep 1d'
";
    node.ok(&["apply", &node.file("compose.yaml", compose).unwrap(), "--wait"]).unwrap();

    let output = node.smrctl(&["logs", "shop", "--since", "1h"]).unwrap();
    let line = (1..=9000).map(|it| it.to_string()).collect::<Vec<_>>().join("x");
    assert_eq!(output.code, 0, "{}", output.stderr);
    assert!(output.stdout.contains(&line), "the long line is broken");
    assert!(output.stderr.contains("keeps no log"), "{}", output.stderr);
}
