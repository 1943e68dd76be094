//! Port 53 is shared by a published DNS server, a stub resolver on loopback and the node's resolver.

use std::process::{Child, Command, Stdio};

use smr_integration::{Cluster, Rig, in_network, wait};

use crate::overlay::support::{LIMIT, address, eventually, pid, status, wait_mesh, web};

/// The answers of the two other servers to every query.
const PUBLISHED: &str = "192.0.2.1";
const STUB: &str = "192.0.2.53";
const SERVER: &str = "kind: containers\nmeta: {group: lan, name: dns}\nspec:\n  image: busybox\n  tag: latest\n  \
    args: [sleep, '3600']\n  stopSignal: SIGKILL\n  \
    ports: [{container: 53/udp, host: '53', mode: ingress}, {container: '53', host: '53', mode: ingress}]\n";
const NAME: &str = "cluster.shop-web-1.private";

/// A dnsmasq process in a network namespace.
struct Server(Child);

impl Server {
    fn start(namespace: u32, listen: &[&str], answer: &str) -> Self {
        let mut command = Command::new("dnsmasq");
        command.args(["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts"]);
        command.args(listen).arg(format!("--address=/#/{answer}")).stderr(Stdio::null());
        Self(in_network(namespace, || command.spawn().unwrap()))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn dig(namespace: u32, server: &str, options: &[&str]) -> Child {
    let mut command = Command::new("dig");
    command.args([&format!("@{server}"), NAME, "+short", "+time=1"]).args(options);
    in_network(namespace, || command.stdout(Stdio::piped()).spawn().unwrap())
}

/// Returns the last line, which follows those about timeouts.
fn answer(dig: Child) -> String {
    let output = dig.wait_with_output().unwrap().stdout;
    String::from_utf8(output).unwrap().lines().last().unwrap_or_default().to_owned()
}

fn wait_for_answer(namespace: u32, server: &str, expected: &str) {
    for protocol in ["+notcp", "+tcp"] {
        wait(&format!("{expected} from {server} with {protocol}"), LIMIT, || {
            let found = answer(dig(namespace, server, &[protocol]));
            if found == expected { Ok(()) } else { Err(found) }
        })
        .unwrap();
    }
}

#[test]
fn clients_reach_a_published_dns_server_and_containers_keep_cluster_names() {
    let Some(mut rig) = Rig::require(2) else { return };
    let client = rig.add_bare_machine(9).unwrap();
    let _stubs = [1, 2].map(|host| {
        let listen = ["--bind-interfaces", "--listen-address=127.0.0.53"];
        let stub = Server::start(rig[host].namespace(), &listen, STUB);
        wait_for_answer(rig[host].namespace(), "127.0.0.53", STUB);
        stub
    });
    let mut cluster = Cluster::form(&rig, "").unwrap();
    wait_mesh(&cluster, 2);
    cluster[1].apply(&format!("{SERVER}---\n{}", web("1, 2", "first"))).unwrap();
    cluster.wait_running("the server", "lan-dns-", LIMIT, |it| it.len() == 1).unwrap();
    cluster.wait_running("the web servers", "shop-web-", LIMIT, |it| it.len() == 2).unwrap();
    let _server = Server::start(pid(&rig, 1, "lan-dns-1"), &[], PUBLISHED);
    let expected = address(&rig, 1, "shop-web-1").to_string();

    for host in [1, 2] {
        wait_for_answer(client, &rig[host].address(), PUBLISHED);
        wait_for_answer(rig[host].namespace(), "127.0.0.1", PUBLISHED);
        wait_for_answer(rig[host].namespace(), "127.0.0.53", STUB);
        let container = format!("shop-web-{host}");
        let namespace = pid(&rig, host, &container);
        wait_for_answer(namespace, &rig[host].address(), PUBLISHED);
        wait_for_answer(namespace, "172.17.0.1", &expected);
        eventually(&rig, host, &container, &format!("nslookup {NAME} | grep -w {expected}"));
        let problems = status(&cluster, host)["problems"].to_string();
        assert!(!problems.contains("port 53"), "{problems}");
    }

    // IPv6 clients need a socket on an address that is newer than the port.
    for (number, namespace) in [(2, rig[2].namespace()), (9, client)] {
        let script = format!("ip -6 address add fd77::{number}/64 dev eth0 nodad");
        let run = || Command::new("sh").args(["-c", &script]).status().unwrap();
        assert!(in_network(namespace, run).success());
    }
    wait_for_answer(client, "fd77::2", PUBLISHED);

    // After a crash, a query waits for the next process instead of reaching the published server.
    cluster.node(1).kill().unwrap();
    let query = dig(pid(&rig, 1, "shop-web-1"), "172.17.0.1", &["+tries=30"]);
    cluster.node(1).spawn().unwrap();
    assert_eq!(answer(query), expected);
    cluster.node(1).wait_ready().unwrap();
}
