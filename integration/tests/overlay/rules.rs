//! The overlay cleans up its own host state and leaves foreign state alone.

use std::process::Output;

use smr_integration::{Cluster, Rig, wait};

use super::support::{LIMIT, MARKER, address, eventually, form, status, wait_mesh, web};

/// Firewall rules of another program.
const FOREIGN: &str = "table inet strangers {
  chain input {
    type filter hook input priority 10; policy accept;
    ip saddr 192.0.2.99 drop
  }
}
";

fn run(rig: &Rig, program: &str, arguments: &[&str]) -> String {
    let Output { status, stdout, stderr } =
        rig[1].command(program).args(arguments).output().unwrap();
    let printed = String::from_utf8_lossy(&stdout).into_owned();
    assert!(status.success(), "{program}: {printed}{}", String::from_utf8_lossy(&stderr));
    printed
}

/// A snapshot of the host's network state, from stock tools.
#[derive(Debug, PartialEq)]
struct Host {
    links: Vec<String>,
    routes: Vec<String>,
    neighbours: Vec<String>,
    rules: Vec<String>,
    nft: Vec<String>,
    iptables: Vec<String>,
    iptables_legacy: Vec<String>,
    forwarding: String,
}

impl Host {
    fn look(rig: &Rig) -> Self {
        let lines = |text: String| text.lines().map(str::to_owned).collect::<Vec<_>>();
        let links = lines(run(rig, "ip", &["-o", "link"]));
        let names = links.iter().filter_map(|line| line.split(": ").nth(1).map(str::to_owned));
        // Strip counters and timestamp comments, which vary between snapshots.
        let saved = |text: String| {
            let mut kept = lines(text);
            kept.retain(|line| !line.starts_with('#'));
            let without = |line: &String| match line.split_once(" [") {
                Some((rule, _)) if line.starts_with(':') => rule.to_owned(),
                _ => line.clone(),
            };
            kept.iter().map(without).collect::<Vec<_>>()
        };
        // Ignore `linkdown`: it is not a setting, and the kernel updates it up to a second late.
        let routes = run(rig, "ip", &["-4", "route", "show", "table", "all"]);
        let routes = lines(routes.replace(" linkdown", ""));
        Self {
            links: names.collect(),
            routes,
            neighbours: lines(run(rig, "ip", &["neighbour", "show", "nud", "permanent"])),
            rules: lines(run(rig, "ip", &["rule"])),
            nft: lines(run(rig, "nft", &["-s", "list", "ruleset"])),
            iptables: saved(run(rig, "iptables-save", &[])),
            iptables_legacy: saved(run(rig, "iptables-legacy-save", &[])),
            forwarding: run(rig, "sh", &["-c", "cat /proc/sys/net/ipv4/ip_forward"]),
        }
    }

    fn mentions(&self, text: &str) -> bool {
        format!("{self:?}").contains(text)
    }
}

fn purge(cluster: &mut Cluster<'_>) {
    cluster[1].ok(&["remove", "containers/shop/web", "--wait"]).unwrap();
    cluster.node(1).stop().unwrap();
    cluster[1].purge().unwrap();
}

#[test]
fn a_purge_restores_the_host_and_keeps_foreign_rules() {
    let Some(rig) = Rig::require(1) else { return };
    let foreign = rig[1].dir().join("foreign.nft");
    std::fs::write(&foreign, FOREIGN).unwrap();
    run(&rig, "nft", &["-f", &foreign.to_string_lossy()]);
    run(&rig, "iptables", &["-I", "DOCKER-USER", "-s", "192.0.2.98", "-j", "DROP"]);
    // Since version 28, Docker creates the `raw` table for its first container and never removes
    // it.
    let first = rig[1].docker().run("first", "busybox:latest", &["sleep", "3600"]).unwrap();
    rig[1].docker().remove(&first).unwrap();
    let before = Host::look(&rig);
    assert!(before.mentions("192.0.2.98") && before.mentions("192.0.2.99"), "{before:?}");
    let mut cluster = Cluster::form(&rig, "").unwrap();
    wait_mesh(&cluster, 1);
    cluster[1].apply(&web("1", "first")).unwrap();
    cluster.wait_running("the web server", "shop-web-", LIMIT, |found| found.len() == 1).unwrap();
    let during = Host::look(&rig);
    for ours in ["br-smr0", "smr0", "10.10.0.0/16", "192.0.2.98", "192.0.2.99"] {
        assert!(during.mentions(ours), "`{ours}`: {during:#?}");
    }
    let table = run(&rig, "nft", &["list", "table", "inet", "strangers"]);
    assert!(table.contains("ip saddr 192.0.2.99 drop"), "{table}");

    // Sort, because tables are listed in creation order.
    let rules = |host: &Host| {
        let mut lines = host.nft.clone();
        lines.sort();
        lines
    };
    // Another program flushes all of smr's rules and routes.
    run(&rig, "nft", &["delete", "table", "inet", "smr0"]);
    run(&rig, "ip", &["route", "flush", "proto", "153"]);
    wait("rules and routes to be made again", LIMIT, || {
        let now = Host::look(&rig);
        let is_there = rules(&now) == rules(&during) && now.routes == during.routes;
        if is_there { Ok(()) } else { Err(format!("{now:#?}")) }
    })
    .unwrap();

    purge(&mut cluster);
    let after = Host::look(&rig);
    assert!(!after.mentions("smr0") && !after.mentions("10.10."), "{after:#?}");
    assert_eq!(before, after);
}

/// A firewall that drops all UDP from other hosts, including replies.
const CLOSED: &str = "table inet closed {
  chain from-outside {
    type filter hook input priority 0; policy drop;
    iifname != \"eth0\" accept
    meta l4proto { tcp, icmp } accept
  }
}
";

#[test]
fn a_blocked_port_is_reported_with_its_remedy_until_it_is_open() {
    let Some(rig) = Rig::require(3) else { return };
    let file = rig[3].dir().join("closed.nft");
    std::fs::write(&file, CLOSED).unwrap();
    let output = rig[3].command("nft").arg("-f").arg(&file).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let cluster = form(&rig);
    let problems = |host: u32| {
        let status = status(&cluster, host);
        let all = status["problems"].as_array().into_iter().flatten();
        all.filter_map(|it| it.as_str()).map(str::to_owned).collect::<Vec<_>>()
    };
    wait("host 3 to say what keeps others out", LIMIT, || {
        let all = problems(3);
        let about = all.iter().find(|it| it.contains("chain `inet closed from-outside`"));
        // With systemd the remedy is a flag, and without it a setting.
        let has_remedy = about.is_some_and(|it| it.replace('-', "_").contains("open_firewall"));
        if has_remedy { Ok(()) } else { Err(format!("{all:?}")) }
    })
    .unwrap();
    // Ignore the exit code: it signals the problem that the test expects.
    let trace = |from: u32, to: u32| {
        cluster[from].smrctl(&["net", "trace", &format!("n{to}")]).unwrap().stdout
    };
    for (from, to, what) in [
        (3, 1, "UDP port 51820 is probably blocked on `n1` or on this node"),
        (1, 3, "UDP 51820 is probably blocked on `n3`: this node receives"),
    ] {
        wait(&format!("the trace from host {from} to say so"), LIMIT, || {
            let trace = trace(from, to);
            if trace.contains(what) { Ok(()) } else { Err(trace) }
        })
        .unwrap();
    }
    assert!(problems(1).iter().all(|it| !it.contains("firewall")), "{:?}", problems(1));

    let rule = "insert rule inet closed from-outside udp dport 51820 accept";
    assert!(rig[3].command("nft").arg(rule).status().unwrap().success());
    for (from, to) in [(1, 3), (3, 1), (2, 3)] {
        let get = format!("timeout 2 wget -qO- http://cluster.shop-web-{to}.private/");
        assert!(eventually(&rig, from, &format!("shop-web-{from}"), &get).contains(MARKER));
    }
    wait("the problem to be gone", LIMIT, || {
        let all = problems(3);
        if all.iter().any(|it| it.contains("UDP port 51820")) {
            Err(format!("{all:?}"))
        } else {
            Ok(())
        }
    })
    .unwrap();
}

#[test]
fn containers_reach_each_other_after_the_engine_was_restarted() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = form(&rig);
    for orderly in [true, false] {
        if orderly {
            rig[2].stop_dockerd().unwrap();
        } else {
            rig[2].kill_dockerd().unwrap();
        }
        rig[2].start_dockerd().unwrap();
        let each = |found: &[(String, u32)]| found.len() == 3;
        cluster.wait_running("one web server on each host", "shop-web-", LIMIT, each).unwrap();
        let get = |name: &str| format!("timeout 2 wget -qO- http://{name}/");
        for (from, to) in [(1, 2), (2, 1), (2, 3), (3, 2)] {
            let name = format!("cluster.shop-web-{to}.private");
            let container = format!("shop-web-{from}");
            assert!(eventually(&rig, from, &container, &get(&name)).contains(MARKER));
            let direct = address(&rig, to, &format!("shop-web-{to}")).to_string();
            assert!(eventually(&rig, from, &container, &get(&direct)).contains(MARKER));
        }
    }
}
