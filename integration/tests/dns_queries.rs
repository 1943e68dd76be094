//! Pinned `dig` queries against the DNS server, with unbound and dnsmasq as upstreams.

use std::{
    collections::BTreeSet,
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use smr_dns::{Options, Port, Protocol, Replica, Server, ZoneBuilder, search_domains};
use smr_integration::{free_port, wait};

const PATIENCE: Duration = Duration::from_secs(20);

/// Arguments for `dig` and the expected result: status, flags, then the sorted answer and authority
/// records.
const PINNED: &[(&str, &str)] = &[
    // Cluster names.
    ("cluster.shop-web-1.private", "NOERROR qr aa rd ra; A 10.10.0.1"),
    ("cluster.shop.web.private", "NOERROR qr aa rd ra; A 10.10.0.1; A 10.10.0.2; A 10.10.0.3"),
    ("CLUSTER.Shop.weB.PRIVATE", "NOERROR qr aa rd ra; A 10.10.0.1; A 10.10.0.2; A 10.10.0.3"),
    ("web.shop.cluster.svc.private", "NOERROR qr aa rd ra; A 10.10.0.1; A 10.10.0.2; A 10.10.0.3"),
    (
        "+search +domain=shop.cluster.svc.private web",
        "NOERROR qr aa rd ra; A 10.10.0.1; A 10.10.0.2; A 10.10.0.3",
    ),
    ("cluster.shop-web-1.private.corp.example", "NOERROR qr aa rd ra; A 10.10.0.1"),
    ("node.private", "NOERROR qr aa rd ra; A 10.0.0.1"),
    ("alpha.node.private", "NOERROR qr aa rd ra; A 10.0.0.1"),
    ("cluster.shop-web-3.private AAAA", "NOERROR qr aa rd ra; AAAA fd00::3"),
    ("any.cluster.shop.web.private AAAA", "NOERROR qr aa rd ra; AAAA fd00::3"),
    // Missing names and records.
    ("cluster.shop-web-1.private AAAA", "NOERROR qr aa rd ra; SOA private."),
    ("private MX", "NOERROR qr aa rd ra; SOA private."),
    ("shop-web-1.private", "NOERROR qr aa rd ra; SOA private."),
    ("cluster.shop.nobody.private", "NXDOMAIN qr aa rd ra; SOA private."),
    ("nobody.private.corp.example", "NXDOMAIN qr aa rd ra; SOA private.corp.example."),
    // Other types.
    (
        "_http._tcp.cluster.shop.web.private SRV",
        "NOERROR qr aa rd ra; SRV 0 1 80 cluster.shop-web-1.private.; \
         SRV 0 1 80 cluster.shop-web-2.private.; SRV 0 1 80 cluster.shop-web-3.private.",
    ),
    (
        "_80._tcp.cluster.shop-web-2.private SRV",
        "NOERROR qr aa rd ra; SRV 0 1 80 cluster.shop-web-2.private.",
    ),
    ("cluster.shop.web.private TXT", "NOERROR qr aa rd ra; TXT \"revision=7\""),
    (
        "private SOA",
        "NOERROR qr aa rd ra; SOA node.private. hostmaster.private. 42 3600 600 86400 5",
    ),
    ("private NS", "NOERROR qr aa rd ra; NS node.private."),
    ("cluster.shop-web-1.private ANY +notcp", "NOERROR qr aa rd ra; A 10.10.0.1"),
    ("-x 10.10.0.2", "NOERROR qr aa rd ra; PTR cluster.shop-web-2.private."),
    ("-x fd00::3", "NOERROR qr aa rd ra; PTR cluster.shop-web-3.private."),
    // Unusual queries.
    ("version.bind CH TXT", "REFUSED qr rd ra"),
    ("private +edns=1 +noednsnegotiation", "BADVERS qr rd ra"),
    ("private +opcode=notify +noedns", "NOTIMP qr rd ra"),
    ("+header-only", "FORMERR qr rd ra"),
    ("private +dnssec +nocookie +norecurse MX", "NOERROR qr aa ra; SOA private."),
    // External names.
    ("a.up.example", "NOERROR qr rd ra; A 192.0.2.7"),
    ("alias.up.example", "NOERROR qr rd ra; CNAME a.up.example."),
    ("a.up.example AAAA", "NOERROR qr rd ra; SOA up.example."),
    ("nobody.up.example", "NXDOMAIN qr rd ra; SOA up.example."),
    ("-x 192.0.2.7", "NOERROR qr rd ra; PTR a.up.example."),
    ("fresh.up.example +norecurse", "REFUSED qr ra"),
];

#[test]
fn dig_gets_standard_conforming_answers() {
    let Some(world) = World::start() else { return };
    let mut wrong = Vec::new();
    for (arguments, expected) in PINNED {
        let found = world.dig(arguments);
        if found != *expected {
            wrong.push(format!("dig {arguments}\n  expected {expected}\n  found    {found}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn long_answers_come_over_tcp() {
    let Some(world) = World::start() else { return };
    let count = |arguments: &str| {
        let found = world.dig(arguments);
        (found.contains(" tc "), found.matches("; A ").count())
    };
    assert_eq!(count("cluster.shop.many.private +noedns +ignore"), (true, 29));
    assert_eq!(count("cluster.shop.many.private +noedns"), (false, 90), "dig asks again over TCP");
    assert_eq!(count("cluster.shop.many.private +tcp"), (false, 90));
    assert_eq!(count("cluster.shop.many.private +bufsize=4096 +ignore"), (true, 73));
    // An upstream response that does not fit in a datagram.
    let (cut, answers) = count("many.up.example +ignore");
    assert!(cut && answers < 90, "{answers}");
    assert_eq!(count("many.up.example +tcp"), (false, 90));
    assert_eq!(count("many.up.example"), (false, 90));
    assert!(world.dig_raw("private AXFR").contains("Transfer failed"));
}

#[test]
fn the_second_upstream_answers_when_the_first_is_gone() {
    let Some(mut world) = World::start() else { return };
    assert_eq!(world.dig("a.up.example"), "NOERROR qr rd ra; A 192.0.2.7");
    world.unbound.stop();
    // Cached names still resolve; new queries fail over to the second upstream, which has other
    // names.
    assert_eq!(world.dig("a.up.example"), "NOERROR qr rd ra; A 192.0.2.7");
    assert_eq!(world.dig("b.down.example"), "NOERROR qr rd ra; A 192.0.2.8");
    world.dnsmasq.stop();
    assert_eq!(world.dig("b.down.example"), "NOERROR qr rd ra; A 192.0.2.8", "kept");
    assert_eq!(world.dig("c.down.example"), "SERVFAIL qr rd ra");
    assert_eq!(world.dig("cluster.shop-web-1.private"), "NOERROR qr aa rd ra; A 10.10.0.1");
}

/// The server and its upstreams.
struct World {
    runtime: tokio::runtime::Runtime,
    server: Option<Server>,
    address: SocketAddr,
    unbound: Process,
    dnsmasq: Process,
    _folder: Folder,
}

/// A child process, killed on drop.
struct Process(Child);

/// A directory, removed on drop.
struct Folder(std::path::PathBuf);

impl World {
    /// Starts the servers. If a binary is missing, prints the reason and returns `None`.
    fn start() -> Option<Self> {
        if !smr_testkit::require_programs(&["dig", "unbound", "dnsmasq"]) {
            return None;
        }
        let folder = Folder::new();
        let (first, second) = (free_port().unwrap(), free_port().unwrap());
        let unbound = folder.write("unbound.conf", &unbound_settings(first));
        let unbound = Process::start("unbound", &["-d", "-c", &unbound]);
        let dnsmasq = folder.write("dnsmasq.conf", &dnsmasq_settings(second, &folder.0));
        let dnsmasq =
            Process::start("dnsmasq", &["--no-daemon", &format!("--conf-file={dnsmasq}")]);
        for (port, name) in [(first, "a.up.example"), (second, "b.down.example")] {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            wait("an upstream", PATIENCE, || {
                let found = summary(&dig(address, name));
                found.contains("192.0.2.").then_some(()).ok_or(found)
            })
            .unwrap();
        }
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let entered = runtime.enter();
        let mut options = Options::new(zone().build());
        options.upstreams =
            [first, second].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port))).to_vec();
        let server = Server::start(options).unwrap();
        drop(entered);
        let loopback: BTreeSet<SocketAddr> = ["127.0.0.1:0".parse().unwrap()].into();
        assert!(server.listen(&loopback).is_empty());
        let address = *server.listening().first().unwrap();
        let server = Some(server);
        Some(Self { runtime, server, address, unbound, dnsmasq, _folder: folder })
    }

    fn dig(&self, arguments: &str) -> String {
        summary(&self.dig_raw(arguments))
    }

    fn dig_raw(&self, arguments: &str) -> String {
        dig(self.address, arguments)
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if let Some(server) = self.server.take() {
            self.runtime.block_on(server.stop());
        }
    }
}

impl Process {
    fn start(program: &str, arguments: &[&str]) -> Self {
        let path = smr_testkit::find_program(program).unwrap();
        let mut command = Command::new(path);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Self(command.spawn().unwrap())
    }

    fn stop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.0.try_wait().is_ok_and(|ended| ended.is_none()) {
            self.stop();
        }
    }
}

impl Folder {
    fn new() -> Self {
        static NEXT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
        let number = NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("smr-dns-{}-{number}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    fn write(&self, name: &str, text: &str) -> String {
        let path = self.0.join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn zone() -> ZoneBuilder {
    let mut builder = ZoneBuilder::new("private").unwrap();
    let node: IpAddr = "10.0.0.1".parse().unwrap();
    builder.revision(42).search_suffix("corp.example").local_node(&[node]).node("alpha", &[node]);
    let ports = [Port { name: Some("http".into()), number: 80, protocol: Protocol::Tcp }];
    for (name, count) in [("web", 3), ("many", 90)] {
        for index in 1..=count {
            let third = u8::from(name == "many");
            let mut addresses = vec![IpAddr::from([10, 10, third, index])];
            if (name, index) == ("web", 3) {
                addresses.push("fd00::3".parse().unwrap());
            }
            builder.replica(&Replica {
                network: "cluster",
                group: "shop",
                name,
                replica: &format!("shop-{name}-{index}"),
                addresses: &addresses,
                ports: &ports,
                revision: "7",
            });
        }
    }
    assert_eq!(search_domains("private", "cluster", "shop")[0], "shop.cluster.svc.private");
    builder
}

fn unbound_settings(port: u16) -> String {
    let mut text = format!(
        "server:\n interface: 127.0.0.1\n port: {port}\n do-daemonize: no\n username: \"\"\n \
         directory: \"\"\n \
         chroot: \"\"\n use-syslog: no\n pidfile: \"\"\n access-control: 127.0.0.0/8 allow\n \
         local-zone: \"up.example.\" static\n \
         local-data: \"up.example. 300 IN SOA ns.up.example. m.up.example. 1 1 1 1 60\"\n \
         local-data: \"a.up.example. 300 IN A 192.0.2.7\"\n \
         local-data: \"fresh.up.example. 300 IN A 192.0.2.7\"\n \
         local-data: \"alias.up.example. 300 IN CNAME a.up.example.\"\n \
         local-data-ptr: \"192.0.2.7 a.up.example\"\n \
         local-zone: \"down.example.\" always_refuse\n \
         local-zone: \"internal.\" static\n"
    );
    for number in 1..=90 {
        text += &format!(" local-data: \"many.up.example. 300 IN A 192.0.2.{number}\"\n");
    }
    text + "remote-control:\n control-enable: no\n"
}

fn dnsmasq_settings(port: u16, folder: &Path) -> String {
    format!(
        "port={port}\nlisten-address=127.0.0.1\nbind-interfaces\nno-resolv\nno-hosts\nuser=root\n\
         pid-file={}\nlocal=/example/\nhost-record=b.down.example,192.0.2.8\n\
         host-record=c.down.example,192.0.2.9\nlocal-ttl=300\n",
        folder.join("dnsmasq.pid").display()
    )
}

fn dig(server: SocketAddr, arguments: &str) -> String {
    let at = format!("@{}", server.ip());
    let port = server.port().to_string();
    let output = Command::new("dig")
        .args(["-r", &at, "-p", &port, "+time=8", "+tries=1"])
        .args(arguments.split(' '))
        .output()
        .unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Summarizes `dig` output as status, flags and sorted records. A record is its type and data; for
/// an SOA in a negative response, its type and name.
fn summary(printed: &str) -> String {
    let after = |word: &str, end: char| {
        let rest = printed.split_once(word).map_or("", |(_, rest)| rest);
        rest.split(end).next().unwrap_or_default().trim().to_owned()
    };
    let mut section = "";
    let mut records = Vec::new();
    for line in printed.lines() {
        if let Some(name) = line.strip_prefix(";; ").and_then(|it| it.strip_suffix(" SECTION:")) {
            section = name;
        } else if !line.starts_with(';') && !line.is_empty() {
            let words: Vec<&str> = line.split_whitespace().collect();
            match (section, words.as_slice()) {
                ("AUTHORITY", [owner, _, _, "SOA", ..]) => records.push(format!("; SOA {owner}")),
                ("ANSWER", [_, _, _, kind, data @ ..]) => {
                    records.push(format!("; {kind} {}", data.join(" ")));
                }
                _ => {}
            }
        }
    }
    records.sort();
    format!("{} {}{}", after("status: ", ','), after(";; flags: ", ';'), records.concat())
}
