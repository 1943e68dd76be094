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
use smr_integration::{Cluster, Rig, in_network, wait};

use super::{LIMIT, address};
use crate::firewall::Opened;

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

/// Answers every client with the number of the replica and the client's address.
fn serve(process: u32, replica: u32) {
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
fn reach(who: &str, process: u32, address: Ipv4Addr) -> BTreeSet<String> {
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
    rig[1].enable_ufw().unwrap();
    Opened::by(&ports).with_iptables(&rig, 2);
    Opened::by(&ports).with_nftables(&rig, 3);
    let cluster = Cluster::form(&rig, "").unwrap();
    cluster[1]
        .apply(&(idle("web", &[1, 2, 3], "vip") + &idle("client", &[1, 2, 3], "dns")))
        .unwrap();
    let address = address(&rig, 1);
    for host in 1..=3 {
        serve(rig[host].container_pid(&format!("shop-web-{host}")).unwrap(), host);
    }
    for host in 1..=3 {
        let (client, replica) = (format!("shop-client-{host}"), format!("shop-web-{host}"));
        let seen = reach(&client, rig[host].container_pid(&client).unwrap(), address);
        let container = rig[host].docker().inspect(&client).unwrap();
        let own =
            container["NetworkSettings"]["Networks"]["cluster"]["IPAddress"].as_str().unwrap();
        assert_eq!(seen, [own.to_owned()].into(), "replicas see the address of {client}");
        reach(&replica, rig[host].container_pid(&replica).unwrap(), address);
        reach(&format!("host {host}"), rig[host].namespace(), address);
    }
}
