//! Counts the requests through all nodes while replicas are replaced and nodes restart or fail.

use std::{
    io::{self, BufRead as _, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{
        Mutex, RwLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::{self, Scope},
    time::Duration,
};

use smr_integration::{Cluster, Rig, enter_network, in_network, pace, wait};

use super::{
    LIMIT, PATIENCE, curl, idle_containers, rig_with_client, socket_address, tls::TlsClient,
    wait_for_text,
};

/// The published port and the ports of the node's proxy.
const PORTS: [u16; 3] = [8080, 80, 443];

/// Returns web servers that close their port on the stop signal and finish accepted requests.
fn app(version: usize, replicas: usize) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: app}}\nspec:\n  \
         image: busybox\n  tag: latest\n  replicas: {replicas}\n  spread: {{spread: uniform}}\n  \
         ports: [{{container: '8000', host: '8080', mode: ingress}}]\n  \
         routes: [{{host: shop.test, tls: 'off'}}, secure.test]\n  \
         envs: ['VERSION={version}']\n  entrypoint: [sh, -c]\n  \
         args: ['mkdir -p /www/cgi-bin && cd /www/cgi-bin && printf \"#!/bin/sh\\nsleep 0.5; echo; echo served\\n\" > slow \
         && echo served > ../fast && chmod +x * || exit 1; httpd -f -p 8000 -h /www & \
         trap \"kill $!; while pidof httpd; do sleep 0.1; done; exit\" TERM; wait']\n  \
         readiness: [{{command: [sh, -c, 'printf \"GET /fast HTTP/1.0\\r\\n\\r\\n\" | nc -w 2 127.0.0.1 8000 | grep served']}}]\n"
    )
}

fn deploy(cluster: &Cluster<'_>, version: usize, replicas: usize) {
    cluster[1].apply(&app(version, replicas)).unwrap();
    cluster[1].ok(&["rollout", "status", "containers/shop/app", "--wait"]).unwrap();
    cluster.wait_running("all web servers", "shop-app-", LIMIT, |it| it.len() == replicas).unwrap();
}

fn request(tls: &TlsClient, address: SocketAddr, path: &str) -> io::Result<String> {
    if address.port() == 443 {
        return exchange(tls.connect(address, "secure.test")?, "secure.test", path);
    }
    let stream = TcpStream::connect_timeout(&address, PATIENCE)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    exchange(stream, "shop.test", path)
}

fn exchange(mut stream: impl Read + Write, host: &str, path: &str) -> io::Result<String> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut text = String::new();
    stream.read_to_string(&mut text).map(|_| text)
}

/// The shared state and results of the clients. They never retry.
struct Load {
    tls: TlsClient,
    is_ended: AtomicBool,
    answered: AtomicUsize,
    failed: Mutex<Vec<String>>,
    /// Each request holds it for reading.
    in_flight: RwLock<()>,
}

/// Stops the clients on drop, even if the test fails.
struct Running<'a>(&'a Load);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.is_ended.store(true, Ordering::Relaxed);
    }
}

impl Load {
    fn new(cluster: &Cluster<'_>) -> Self {
        let tls = TlsClient::trusting(cluster);
        Self {
            tls,
            is_ended: false.into(),
            answered: 0.into(),
            failed: Mutex::default(),
            in_flight: RwLock::default(),
        }
    }

    /// Starts a client for each host, port and path, once all of them are served.
    fn start<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        (rig, client): (&Rig, u32),
        hosts: &[u32],
        paths: &[&'static str],
    ) -> Running<'scope> {
        let running = Running(self);
        for address in hosts.iter().flat_map(|host| PORTS.map(|it| socket_address(rig, *host, it)))
        {
            wait_for_text("served", || {
                in_network(client, || request(&self.tls, address, "/fast"))
                    .map_err(|it| it.to_string())
            });
            for &path in paths {
                scope.spawn(move || self.send_requests(client, address, path));
            }
        }
        running
    }

    fn send_requests(&self, client: u32, address: SocketAddr, path: &str) {
        enter_network(client);
        while !self.is_ended.load(Ordering::Relaxed) {
            // Pace the clients, or the test would only measure CPU starvation of the nodes.
            pace(Duration::from_millis(50));
            let _in_flight = self.in_flight.read().unwrap();
            match request(&self.tls, address, path) {
                Ok(text) if text.contains("served") => {
                    self.answered.fetch_add(1, Ordering::Relaxed);
                }
                other => self.failed.lock().unwrap().push(format!("{address}{path}: {other:?}")),
            }
        }
    }

    fn wait_answered(&self, more: usize) {
        let before = self.answered.load(Ordering::Relaxed);
        wait("further answers", LIMIT, || {
            let count = self.answered.load(Ordering::Relaxed) - before;
            if count >= more { Ok(()) } else { Err(format!("{count} of {more}")) }
        })
        .unwrap();
    }

    /// Waits for the open requests first. One that a restart has delayed would otherwise run into the
    /// next change, and be blamed on it.
    fn assert_nothing_lost(&self, cluster: &Cluster<'_>, when: &str) {
        drop(self.in_flight.write().unwrap());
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

#[test]
fn no_request_through_any_node_is_lost_while_replicas_and_nodes_change() {
    let Some((rig, client)) = rig_with_client() else { return };
    let releases: usize = smr_testkit::size(1, 6);
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    deploy(&cluster, 0, 3);
    let load = Load::new(&cluster);
    thread::scope(|scope| {
        let _running = load.start(scope, (&rig, client), &[1, 2, 3], &["/fast", "/cgi-bin/slow"]);
        let check = |cluster: &Cluster<'_>, when: &str| {
            load.wait_answered(20);
            load.assert_nothing_lost(cluster, when);
        };
        for version in 1..=releases {
            deploy(&cluster, version, 3);
            check(&cluster, &format!("release {version}"));
        }
        for replicas in [5, 2].repeat(releases.div_ceil(2)) {
            deploy(&cluster, releases, replicas);
            check(&cluster, &format!("{replicas} replicas"));
        }
        for number in 1..=3 {
            cluster.node(number).restart().unwrap();
            cluster.wait_ready().unwrap();
            check(&cluster, &format!("restart of node {number}"));
        }
        let (_, host) = cluster.running("shop-app-").unwrap().pop().unwrap();
        cluster[1].ok(&["node", "drain", &format!("n{host}")]).unwrap();
        let is_moved = |all: &[(String, u32)]| all.len() == 2 && all.iter().all(|it| it.1 != host);
        cluster.wait_running("all web servers elsewhere", "shop-app-", LIMIT, is_moved).unwrap();
        check(&cluster, "a drain");
    });
    load.assert_nothing_lost(&cluster, "the last requests");
    eprintln!("{} requests were answered", load.answered.load(Ordering::Relaxed));
}

#[test]
fn a_stop_during_the_restart_of_an_entry_node_loses_no_request_or_names_that_node() {
    let Some((rig, client)) = rig_with_client() else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    cluster[1].ok(&["cluster", "settings", "down_after=10m"]).unwrap();
    deploy(&cluster, 0, 3);
    let leader = cluster.leader(1).unwrap();
    let entry = leader % 3 + 1;
    let drained = entry % 3 + 1;

    let load = Load::new(&cluster);
    thread::scope(|scope| {
        let _running = load.start(scope, (&rig, client), &[entry], &["/fast"]);
        load.wait_answered(20);
        cluster.node(entry).stop().unwrap();
        cluster[leader].ok(&["node", "drain", &format!("n{drained}"), "--stop"]).unwrap();
        cluster.node(entry).restart().unwrap();
        let is_stopped = |all: &[(String, u32)]| all.iter().all(|it| it.1 != drained);
        cluster.wait_running("the stop", "shop-app-", LIMIT, is_stopped).unwrap();
        load.wait_answered(20);
    });

    if !cluster.incomplete_drains().unwrap().contains(&format!("node `n{entry}`")) {
        load.assert_nothing_lost(&cluster, "a restart during a stop");
    }
}

#[test]
fn a_drained_node_fails_its_health_check_and_finishes_a_silent_request_of_another_node() {
    let Some((rig, client)) = rig_with_client() else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let more = "routes: [{host: shop.test, tls: 'off'}]\n  stopTimeout: 2m";
    super::apply_before_listening(&cluster[1], &idle_containers("report", &[2], more));
    let pid = rig[2].container_pid("shop-report-1").unwrap();
    let server = in_network(pid, || TcpListener::bind("0.0.0.0:80").unwrap());
    let health = |host| curl(client, &rig, host, &["http://node/.well-known/smr/health"]);
    wait_for_text("ok", || health(1));
    wait_for_text("ok", || health(2));

    let entry = socket_address(&rig, 1, 80);
    let mut visitor = in_network(client, || TcpStream::connect(entry).unwrap());
    visitor.write_all(b"POST / HTTP/1.0\r\nHost: shop.test\r\n\r\n").unwrap();
    let mut backend = super::accept_request(&server);
    BufReader::new(&backend).lines().map_while(Result::ok).find(String::is_empty);
    cluster[1].ok(&["node", "drain", "n2", "--stop"]).unwrap();
    wait_for_text("drained", || health(2));
    assert_eq!(health(1).unwrap(), "ok\n");
    // The backend is slower than the longest wait for busy connections.
    pace(Duration::from_secs(8));
    assert_eq!(rig[2].container_pid("shop-report-1").unwrap(), pid);

    backend.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndone").unwrap();
    let mut response = String::new();
    visitor.read_to_string(&mut response).unwrap();
    assert!(response.ends_with("done"), "{response}");
    let limit = Duration::from_mins(1);
    cluster.wait_running("the stop", "shop-report-", limit, |it| it.is_empty()).unwrap();
}

#[test]
fn a_node_without_power_costs_only_the_connections_that_it_carried() {
    let Some((rig, client)) = rig_with_client() else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    deploy(&cluster, 0, 3);
    let lost = cluster.leader(1).unwrap();
    let survivors: Vec<u32> = (1..=3).filter(|host| *host != lost).collect();
    let load = Load::new(&cluster);
    thread::scope(|scope| {
        let _running = load.start(scope, (&rig, client), &survivors, &["/fast"]);
        load.wait_answered(20);
        rig.cut(lost).unwrap();
        cluster.node(lost).kill().unwrap();
        rig[lost].power_off().unwrap();
        cluster.wait_ready_of(&survivors, &survivors).unwrap();
        cluster.wait_running("a replacement", "shop-app-", LIMIT, |it| it.len() == 3).unwrap();
        load.wait_answered(50);
    });
    // Each client had at most one connection open.
    let failed = load.failed.into_inner().unwrap();
    eprintln!("{} requests failed", failed.len());
    assert!(failed.iter().all(|it| it.contains(":8080")), "routes retry a GET: {failed:#?}");
    let clients: std::collections::BTreeSet<_> =
        failed.iter().map(|it| it.split('/').next()).collect();
    assert_eq!(clients.len(), failed.len(), "{failed:#?}");
}
