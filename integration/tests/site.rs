//! A shop behind a load balancer stays up while its nodes are drained, rebooted, upgraded and lost.

#![expect(clippy::print_stderr, reason = "the counts are part of the result")]

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use smr_integration::{
    Cluster, Rig, enter_network, in_network, next_binary, pace, smr_binary, time_allowance, wait,
};

const LIMIT: Duration = Duration::from_mins(2);
const DOWN_AFTER: Duration = Duration::from_secs(5);
/// The number of the machine with the load balancer and the visitors.
const FRONT: u32 = 9;
const BALANCER: &str = "127.0.0.1:8000";
/// The page that needs the cache, and the one that needs only a web replica.
const VISITS: &str = "/cgi-bin/visits";
const STATIC: &str = "/static";

const SHOP: &str = r#"
name: shop
services:
  web:
    image: smr-examples/app:1
    command: [httpd, -f, -p, "8000", -h, /www]
    stop_signal: SIGKILL
    volumes: ["/etc/localtime:/etc/localtime:ro"]
    configs:
      - {source: visits, target: /www/cgi-bin/visits, mode: 0755}
      - {source: static, target: /www/static}
    deploy: {replicas: 2}
    depends_on: {db: {condition: service_healthy}, cache: {condition: service_healthy}}
    healthcheck: {test: "wget -qO /dev/null http://127.0.0.1:8000/static", interval: 1s}
    x-routes: [{host: shop.test, port: 8000, tls: "off"}]
  cache:
    image: smr-examples/redis:1
    labels: {io.smr.movable: /data}
    healthcheck: {test: redis-cli ping, interval: 1s}
  db:
    image: smr-examples/postgres:1
    environment: {POSTGRES_PASSWORD: only-for-the-test}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s}
configs:
  static: {content: "served\n"}
  visits:
    content: |
      #!/bin/sh
      printf 'Content-Type: text/plain\r\n\r\n'
      redis-cli -h cache incr visits 2>&1 | sed 's/^[0-9][0-9]*$$/served/'
volumes: {data: {}}
"#;

/// A load balancer, killed on drop. It tries another node only if it could not connect.
struct Balancer(Child);

impl Balancer {
    fn start(rig: &Rig, front: u32) -> Self {
        let servers = (1..=3).map(|it| format!("  server n{it} {}:80\n", rig.address_of(it)));
        let config = format!(
            "global\n  maxconn 100\n\
             defaults\n  mode http\n  timeout connect 2s\n  timeout client 1m\n  timeout server 1m\n\
             listen shop\n  bind {BALANCER}\n  balance roundrobin\n  option redispatch 1\n  \
             option httpchk GET /.well-known/smr/health\n  default-server check inter 1s fall 2 rise 2\n{}",
            servers.collect::<String>()
        );
        let file = rig.dir().join("haproxy.cfg");
        fs::write(&file, config).unwrap();
        let mut command = Command::new(smr_testkit::server("haproxy"));
        command.args(["-db", "-f"]).arg(file).stdout(Stdio::null()).stderr(Stdio::null());
        Self(in_network(front, || command.spawn().unwrap()))
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Requests a page on a new connection, and returns how long that took.
fn get(address: &str, path: &str) -> Result<Duration, String> {
    let (begun, mut response) = (Instant::now(), String::new());
    let mut exchange = || {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(LIMIT))?;
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: shop.test\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        stream.read_to_string(&mut response)
    };
    match exchange() {
        Ok(_) if response.starts_with("HTTP/1.1 200") && response.contains("served") => {
            Ok(begun.elapsed())
        }
        outcome => Err(format!("{}: {outcome:?} {response:?}", jiff::Timestamp::now())),
    }
}

/// Runs `work` while a visitor at each address requests `path`, and fails if a request does. Returns
/// the longest wait.
fn under_load(front: u32, addresses: &[&str], path: &str, work: impl FnOnce()) -> Duration {
    /// Ends the load also if `work` panics.
    struct End<'a>(&'a AtomicBool);
    impl Drop for End<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_over = AtomicBool::new(false);
    let visit = |address: &str| {
        enter_network(front);
        let mut results = Vec::new();
        while !is_over.load(Ordering::Relaxed) {
            results.push(get(address, path));
            pace(Duration::from_millis(100));
        }
        results
    };
    let results: Vec<_> = thread::scope(|scope| {
        let end = End(&is_over);
        let visitors: Vec<_> = addresses.iter().map(|it| scope.spawn(|| visit(it))).collect();
        work();
        drop(end);
        visitors.into_iter().flat_map(|it| it.join().unwrap()).collect()
    });
    let lost: Vec<_> = results.iter().filter_map(|it| it.as_ref().err()).collect();
    assert!(lost.is_empty(), "{} of {} requests failed: {lost:#?}", lost.len(), results.len());
    assert!(results.len() >= 10, "{results:?}");
    let longest = results.iter().flatten().max().copied().unwrap();
    eprintln!("{} requests, the longest {longest:?}", results.len());
    longest
}

fn wait_served(front: u32, addresses: &[&str], path: &str) {
    for address in addresses {
        in_network(front, || wait("the shop", LIMIT, || get(address, path)).unwrap());
    }
}

/// Forms a cluster whose nodes can be upgraded, and deploys the shop.
fn open_shop(rig: &Rig) -> Cluster<'_> {
    let settings = format!("[http]\ntrusted = [\"{}/32\"]\n", rig.address_of(FRONT));
    let mut cluster = Cluster::prepare(rig, &settings).unwrap();
    for number in 1..=3 {
        for image in ["app", "postgres", "redis"] {
            rig[number].image(image).unwrap();
        }
        cluster.node(number).install_private_binary(&smr_binary().unwrap()).unwrap();
    }
    cluster.bootstrap().unwrap();
    for number in 2..=3 {
        cluster.node(number).restart().unwrap();
    }
    cluster.wait_ready().unwrap();
    cluster.wait_voters(3).unwrap();
    let file = cluster[1].file("compose.yaml", SHOP).unwrap();
    cluster[1].ok(&["apply", &file, "--wait"]).unwrap();
    cluster
}

#[test]
fn after_a_power_cut_no_request_waits_much_longer_than_down_after() {
    let Some(mut rig) = Rig::require(3) else { return };
    let front = rig.add_bare_machine(FRONT).unwrap();
    let mut cluster = open_shop(&rig);
    let web = cluster.running("shop-web-").unwrap();
    let victim = web[0].1;
    assert_ne!(victim, web[1].1, "{web:?}");
    // The worst case: the others have to elect a leader before one can mark the node down.
    if cluster.leader(1).unwrap() != victim {
        cluster[1].ok(&["cluster", "transfer", &format!("n{victim}")]).unwrap();
    }
    let live = (1..=3).filter(|it| *it != victim);
    let live: Vec<String> = live.map(|it| format!("{}:80", rig.address_of(it))).collect();
    let live: Vec<&str> = live.iter().map(String::as_str).collect();
    wait_served(front, &live, STATIC);
    let longest = under_load(front, &live.repeat(3), STATIC, || {
        rig.cut(victim).unwrap();
        cluster.node(victim).kill().unwrap();
        rig[victim].power_off().unwrap();
        let two = |found: &[(String, u32)]| found.len() == 2;
        cluster.wait_running("both web replicas", "shop-web-", LIMIT, two).unwrap();
    });
    assert!(longest <= time_allowance(DOWN_AFTER + Duration::from_secs(2)), "{longest:?}");
}

#[test]
fn draining_rebooting_and_upgrading_each_node_loses_no_request() {
    let Some(mut rig) = Rig::require(3) else { return };
    let front = rig.add_bare_machine(FRONT).unwrap();
    let mut cluster = open_shop(&rig);
    let _balancer = Balancer::start(&rig, front);
    // The balancer takes the nodes in turn.
    wait_served(front, &[BALANCER; 3], VISITS);
    let next = next_binary().unwrap();
    for number in 1..=3 {
        let (name, other) = (format!("n{number}"), number % 3 + 1);
        under_load(front, &[BALANCER; 2], VISITS, || {
            cluster[other].ok(&["node", "drain", &name, "--stop", "--wait"]).unwrap();
            cluster.node(number).stop().unwrap();
            rig[number].power_off().unwrap();
            rig[number].start_dockerd().unwrap();
            cluster.node(number).restart().unwrap();
            cluster.wait_ready().unwrap();
            cluster[other].ok(&["node", "uncordon", &name]).unwrap();
            let all = |found: &[(String, u32)]| found.len() == 4;
            cluster.wait_running("the whole shop", "shop-", LIMIT, all).unwrap();
        });
    }
    under_load(front, &[BALANCER; 2], VISITS, || {
        cluster[1].ok(&["upgrade", next.to_str().unwrap()]).unwrap();
        cluster.wait_ready().unwrap();
    });
}
