//! TCP, UDP and ping reach a service from everywhere, behind the firewalls of Ubuntu and NixOS.

use std::{
    collections::BTreeSet,
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket},
    process::Command,
    thread,
    time::Duration,
};

use serde_json::json;
use smr_integration::{Cluster, Rig, wait};

use super::{LIMIT, address, enter_network, firewall::Opened, process};

const PORT: u16 = 7000;
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns idle containers whose network namespaces host the test's sockets.
fn idle(name: &str, nodes: &[u32], endpoint: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: {name}}}\nspec:\n  image: busybox\n  tag: latest\n  replicas: {}\n  \
         spread: {{spread: specific, agents: {nodes:?}}}\n  endpoint: {endpoint}\n  \
         networks: [{{group: internal, name: cluster}}]\n  args: [sleep, '3600']\n  stopSignal: SIGKILL\n---\n",
        nodes.len()
    )
}

/// Enables ufw in a host's network namespace, using a copy of the configuration so that the
/// machine's own is untouched.
fn enable_ufw(rig: &Rig, host: u32) {
    let script = "set -e; cp -a /etc/ufw \"$0/ufw\"; mount --bind \"$0/ufw\" /etc/ufw
        sed 's/^IPV6=.*/IPV6=no/' /etc/default/ufw >\"$0/ufw.default\"; mount --bind \"$0/ufw.default\" /etc/default/ufw
        ufw logging off; ufw allow 1443,9212/tcp; ufw allow 51820/udp; ufw --force enable; iptables -S INPUT";
    let mut command = rig[host].command("unshare");
    let output =
        command.args(["--mount", "sh", "-c", script]).arg(rig[host].dir()).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("-P INPUT DROP"), "{output:?}");
}

fn in_network<T: Send>(process: &str, work: impl FnOnce() -> T + Send) -> T {
    let work = || {
        enter_network(process);
        work()
    };
    thread::scope(|scope| scope.spawn(work).join().unwrap())
}

/// Answers every client with the number of the replica and the client's address.
fn serve(process: &str, replica: u32) {
    let any = (Ipv4Addr::UNSPECIFIED, PORT);
    let (tcp, udp) =
        in_network(process, || (TcpListener::bind(any).unwrap(), UdpSocket::bind(any).unwrap()));
    thread::spawn(move || {
        while let Ok((mut stream, client)) = tcp.accept() {
            let _ = write!(stream, "{replica} {}", client.ip());
        }
    });
    thread::spawn(move || {
        while let Ok((_, client)) = udp.recv_from(&mut [0; 8]) {
            let _ = udp.send_to(format!("{replica} {}", client.ip()).as_bytes(), client);
        }
    });
}

fn ask(protocol: &str, address: Ipv4Addr) -> io::Result<String> {
    if protocol == "TCP" {
        let mut stream = TcpStream::connect_timeout(&(address, PORT).into(), TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut answer = String::new();
        return stream.read_to_string(&mut answer).map(|_| answer);
    }
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect((address, PORT))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.send(b"?")?;
    let mut answer = [0; 64];
    let length = socket.recv(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer[..length]).into_owned())
}

/// Reaches all three replicas with each protocol, and returns the source addresses that they saw.
fn reach(who: &str, process: &str, address: Ipv4Addr) -> BTreeSet<String> {
    in_network(process, || {
        let mut seen = BTreeSet::new();
        for protocol in ["TCP", "UDP"] {
            // Rules and tunnels on other nodes may lag behind the apply.
            let answers = wait(&format!("{protocol} from {who}"), LIMIT, || {
                let answers: io::Result<Vec<String>> =
                    (0..6).map(|_| ask(protocol, address)).collect();
                let answers = answers.map_err(|error| error.to_string())?;
                let replicas: BTreeSet<_> = answers.iter().map(|it| it.get(..1)).collect();
                if replicas.len() == 3 { Ok(answers) } else { Err(format!("{answers:?}")) }
            });
            seen.extend(answers.unwrap().iter().map(|it| it[2..].to_owned()));
        }
        for _ in 0..3 {
            let ping =
                Command::new("ping").args(["-c1", "-W10", &address.to_string()]).output().unwrap();
            assert!(ping.status.success(), "ping from {who}: {ping:?}");
        }
        seen
    })
}

/// Adjacent hosts run different Docker versions, so all three are covered.
#[test]
fn every_protocol_reaches_a_service_from_everywhere_behind_firewalls() {
    let Some(rig) = Rig::require(3) else { return };
    let ports = json!({"firewall": {"allowedTCPPorts": [1443, 9212], "allowedUDPPorts": [51820]}});
    enable_ufw(&rig, 1);
    Opened::by(&ports).with_iptables(&rig, 2);
    Opened::by(&ports).with_nftables(&rig, 3);
    let cluster = Cluster::form(&rig, "").unwrap();
    cluster[1]
        .apply(&(idle("web", &[1, 2, 3], "vip") + &idle("client", &[1, 2, 3], "dns")))
        .unwrap();
    let address = address(&rig, 1);
    for host in 1..=3 {
        serve(&process(&rig, host, &format!("shop-web-{host}")), host);
    }
    for host in 1..=3 {
        let (client, replica) = (format!("shop-client-{host}"), format!("shop-web-{host}"));
        let seen = reach(&client, &process(&rig, host, &client), address);
        let container = rig[host].docker().inspect(&client).unwrap();
        let own =
            container["NetworkSettings"]["Networks"]["cluster"]["IPAddress"].as_str().unwrap();
        assert_eq!(seen, [own.to_owned()].into(), "replicas see the address of {client}");
        reach(&replica, &process(&rig, host, &replica), address);
        reach(&format!("host {host}"), &rig[host].namespace().to_string(), address);
    }
}
