//! A client that resolves a name once and keeps the address gets every request answered while the
//! service is updated, scaled and drained, and while all nodes restart.

mod projects;
mod protocols;

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use smr_integration::{Cluster, Rig, enter_network, pace, wait};

const LIMIT: Duration = Duration::from_mins(2);
/// The client timeout. A service without a ready replica holds clients for ten seconds.
const PATIENCE: Duration = Duration::from_secs(15);
const APP: &str = "containers/shop/app";

/// Returns web servers that close their port on the stop signal and finish accepted requests.
fn app(say: &str, replicas: u32) -> String {
    format!(
        "prefix: simplecontainer.io/v1\nkind: containers\nmeta: {{group: shop, name: app}}\nspec:\n  \
         image: busybox\n  tag: latest\n  replicas: {replicas}\n  endpoint: vip\n  spread: {{spread: uniform}}\n  \
         networks: [{{group: internal, name: cluster}}]\n  envs: ['SAY={say}']\n  entrypoint: [sh, -c]\n  \
         args: ['mkdir -p /www/cgi-bin && cd /www/cgi-bin && printf \"#!/bin/sh\\nsleep 0.5; echo; echo served $SAY\\n\" > slow \
         && printf \"#!/bin/sh\\necho; echo served $SAY\\n\" > fast && chmod +x * || exit 1; httpd -f -p 8000 -h /www & \
         trap \"kill $!; while pidof httpd; do sleep 0.1; done; exit\" TERM; wait']\n  \
         readiness: [{{command: [sh, -c, 'printf \"GET /cgi-bin/fast HTTP/1.0\\r\\n\\r\\n\" | nc -w 2 127.0.0.1 8000 | grep served']}}]\n"
    )
}

/// An nginx proxy on each host. For port 80 it resolves `app` once; for port 81 it uses Docker's
/// resolver. Without the trailing dot, nginx would reuse the upstream of port 80 instead. It never
/// retries a request. Drains do not move it, because the test's clients run in its network
/// namespace.
const PROXIES: &str = "
kind: resource
meta: {group: shop, name: proxy}
spec:
  data:
    site: |
      proxy_next_upstream off;
      server { listen 80; access_log off; location / { proxy_pass http://app:8000; } }
      server { listen 81; access_log off; resolver 127.0.0.11; set $app app.; location / { proxy_pass http://$app:8000; } }
---
kind: containers
meta: {group: shop, name: proxy}
spec:
  image: smr-examples/nginx
  tag: '1'
  replicas: 3
  spread: {spread: specific, agents: [1, 2, 3]}
  reschedule: never
  networks: [{group: internal, name: cluster}]
  resources: [{group: shop, name: proxy, key: site, mountPoint: /etc/nginx/conf.d/default.conf}]
  readiness: [{command: [wget, -qO-, 'http://127.0.0.1/cgi-bin/fast']}]
";

/// Returns the service's address from a host's nftables rules.
fn address(rig: &Rig, host: u32) -> Ipv4Addr {
    wait(&format!("rules on host {host}"), LIMIT, || {
        let mut list = rig[host].command("nft");
        let output = list
            .args(["list", "table", "inet", "smr0-services"])
            .output()
            .map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let via = text.split("map via-br-smr0").nth(1).unwrap_or_default();
        let mut words = via.split(|it: char| !it.is_ascii_digit() && it != '.');
        words.find_map(|word| word.parse().ok()).ok_or(text)
    })
    .unwrap()
}

/// The shared state and results of the load clients.
#[derive(Default)]
struct Load {
    ended: AtomicBool,
    answered: AtomicUsize,
    failed: Mutex<Vec<String>>,
}

impl Load {
    /// Sends requests in a loop, each on a new connection, from the network namespace of a process.
    fn ask(&self, process: u32, who: &str, address: SocketAddr, page: &str) {
        enter_network(process);
        while !self.ended.load(Ordering::Relaxed) {
            // Pace the clients, or the test would only measure CPU starvation of the nodes.
            pace(Duration::from_millis(40));
            match request(address, page) {
                Ok(text) if text.contains("served") => {
                    self.answered.fetch_add(1, Ordering::Relaxed);
                }
                other => self.failed.lock().unwrap().push(format!("{who} {page}: {other:?}")),
            }
        }
    }

    /// Waits until `more` further requests are answered.
    fn wait_answered(&self, more: usize) {
        let before = self.answered.load(Ordering::Relaxed);
        wait("further answers", LIMIT, || {
            let count = self.answered.load(Ordering::Relaxed) - before;
            if count >= more { Ok(()) } else { Err(format!("{count} of {more}")) }
        })
        .unwrap();
    }

    fn assert_complete(&self, cluster: &Cluster<'_>, when: &str) {
        let failed = self.failed.lock().unwrap();
        let answered = self.answered.load(Ordering::Relaxed);
        let first: Vec<_> = failed.iter().take(9).collect();
        assert!(
            failed.is_empty(),
            "{when}: {} beside {answered}, {first:#?}\nincomplete drains:\n{}",
            failed.len(),
            cluster.incomplete_drains().unwrap_or_else(|error| error.to_string()),
        );
    }
}

fn request(address: SocketAddr, page: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, PATIENCE)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    write!(stream, "GET /cgi-bin/{page} HTTP/1.0\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

fn scale(cluster: &Cluster<'_>, say: &str, replicas: u32) {
    cluster[1].apply(&app(say, replicas)).unwrap();
    let count = |found: &[(String, u32)]| found.len() == replicas as usize;
    cluster.wait_running("all web servers", "shop-app-", LIMIT, count).unwrap();
}

/// A guard that stops the load on drop.
struct End<'a>(&'a Load);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.ended.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_lost_node_costs_only_the_requests_that_were_sent_to_it() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    scale(&cluster, "v0", 3);
    let lost = cluster.leader(1).unwrap();
    let survivors: Vec<u32> = (1..=3).filter(|host| *host != lost).collect();
    let service = (address(&rig, survivors[0]), 8000).into();
    let (load, host) = (Load::default(), rig[survivors[0]].namespace());
    thread::scope(|scope| {
        scope.spawn(|| load.ask(host, "host", service, "fast"));
        let _end = End(&load);
        load.wait_answered(20);
        rig.cut(lost).unwrap();
        cluster.node(lost).kill().unwrap();
        rig[lost].power_off().unwrap();
        cluster.wait_ready_of(&survivors, &survivors).unwrap();
        cluster.wait_running("a replacement", "shop-app-", LIMIT, |it| it.len() == 3).unwrap();
        load.wait_answered(50);
    });
    // One request was in flight, and one more may have timed out waiting for the node.
    let failed = load.failed.into_inner().unwrap();
    eprintln!("{} requests failed", failed.len());
    assert!(failed.len() <= 2, "{failed:#?}");
}

#[test]
fn no_request_is_lost_while_a_service_changes() {
    let Some(rig) = Rig::require(3) else { return };
    rig.hosts().iter().for_each(|host| host.image("nginx").unwrap());
    let releases: usize = smr_testkit::size(2, 10);
    let mut cluster = Cluster::form(&rig, "").unwrap();
    scale(&cluster, "v0", 3);
    cluster[1].apply(PROXIES).unwrap();
    let address = address(&rig, 1);
    let load = Load::default();
    thread::scope(|scope| {
        for host in 1..=3 {
            assert_eq!(self::address(&rig, host), address, "host {host} leads to the same address");
            let process = rig[host].container_pid(&format!("shop-proxy-{host}")).unwrap();
            let load = &load;
            for (port, page) in [(80, "fast"), (80, "slow"), (81, "fast")] {
                let name = format!("nginx {host}:{port}");
                let proxy = (Ipv4Addr::LOCALHOST, port).into();
                scope.spawn(move || load.ask(process, &name, proxy, page));
            }
        }
        let host = rig[1].namespace();
        let load = &load;
        scope.spawn(move || load.ask(host, "host 1", (address, 8000).into(), "fast"));
        // Stop the threads even if the test fails.
        let _end = End(load);
        load.wait_answered(20);
        load.assert_complete(&cluster, "at first");
        for say in (1..=releases).map(|release| format!("v{release}")) {
            cluster[1].apply(&app(&say, 3)).unwrap();
            cluster[1].ok(&["rollout", "status", APP, "--wait"]).unwrap();
            load.wait_answered(10);
            load.assert_complete(&cluster, &format!("release {say}"));
        }
        for replicas in [5, 2].repeat(releases.div_ceil(4)) {
            scale(&cluster, &format!("v{releases}"), replicas);
            load.wait_answered(10);
            load.assert_complete(&cluster, &format!("{replicas} replicas"));
        }
        for number in 1..=3 {
            cluster.node(number).restart().unwrap();
            cluster.wait_ready().unwrap();
            load.wait_answered(10);
            load.assert_complete(&cluster, &format!("restart of node {number}"));
        }
        let (_, host) = cluster.running("shop-app-").unwrap().pop().unwrap();
        let by = if host == 1 { 2 } else { 1 };
        cluster[by].ok(&["node", "drain", &format!("n{host}")]).unwrap();
        let moved =
            |found: &[(String, u32)]| found.len() == 2 && found.iter().all(|it| it.1 != host);
        cluster.wait_running("all web servers elsewhere", "shop-app-", LIMIT, moved).unwrap();
        load.wait_answered(10);
        load.assert_complete(&cluster, "a drain");
    });
    load.assert_complete(&cluster, "the last requests");
    eprintln!("{} requests were answered", load.answered.load(Ordering::Relaxed));
}
