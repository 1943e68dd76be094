//! Tests that containers reach the host through default-deny firewalls.

use std::{
    io::ErrorKind,
    net::{TcpListener, UdpSocket},
    time::Duration,
};

use smr_host_net::{HostNet, InputRule, Protocol, keep_input_rules};
use tokio::sync::watch;

use crate::{
    eventually,
    lab::{self, Firewall, Lab, run},
};

/// Common default-deny firewalls: name, setup script and teardown script.
const FIREWALLS: [(&str, &str, &str); 4] = [
    (
        "ufw",
        "i=iptables-nft; $i -N ufw-user-input; $i -A ufw-user-input -p tcp --dport 22 -j ACCEPT; $i -A INPUT -i lo -j ACCEPT;
         $i -A INPUT -j ufw-user-input; $i -P INPUT DROP",
        "i=iptables-nft; $i -P INPUT ACCEPT; $i -F ufw-user-input; $i -D INPUT -j ufw-user-input; $i -D INPUT -i lo -j ACCEPT",
    ),
    (
        "NixOS",
        "i=iptables-nft; $i -N nixos-fw-refuse; $i -A nixos-fw-refuse -j DROP; $i -N nixos-fw; $i -A nixos-fw -i lo -j ACCEPT;
         $i -A nixos-fw -j nixos-fw-refuse; $i -A INPUT -j nixos-fw",
        "i=iptables-nft; $i -D INPUT -j nixos-fw; $i -F nixos-fw; $i -F nixos-fw-refuse",
    ),
    (
        "nftables",
        "nft 'table inet nixos-fw { chain input { type filter hook input priority filter; policy drop; iifname lo accept; ct state established accept; }; }'",
        "nft delete table inet nixos-fw",
    ),
    (
        "iptables-legacy",
        "i=iptables-legacy; $i -A INPUT -i lo -j ACCEPT; $i -P INPUT DROP",
        "i=iptables-legacy; $i -P INPUT ACCEPT; $i -F INPUT",
    ),
];

fn ask(protocol: Protocol) -> InputRule {
    let (from, to) = ("10.10.1.0/24".parse().unwrap(), "10.10.1.1".parse().unwrap());
    InputRule { from, to, protocol, port: 53 }
}

/// Returns whether the container reaches the host over UDP and over TCP.
fn reaches(lab: &Lab, udp: &UdpSocket, port: u16) -> (bool, bool) {
    lab.container.sh(&format!("bash -c 'echo ask > /dev/udp/10.10.1.1/{port}'"));
    let asked = loop {
        match udp.recv(&mut [0; 8]) {
            Ok(_) => break true,
            // Interrupted by an exiting child process.
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                break false;
            }
            Err(error) => panic!("{error}"),
        }
    };
    let tcp = format!("timeout 0.3 bash -c 'exec 3<>/dev/tcp/10.10.1.1/{port}' && echo reached");
    (asked, lab.container.sh(&tcp).contains("reached"))
}

fn serve(port: u16) -> (UdpSocket, TcpListener) {
    let udp = UdpSocket::bind(("10.10.1.1", port)).unwrap();
    udp.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    (udp, TcpListener::bind(("10.10.1.1", port)).unwrap())
}

#[test]
fn containers_reach_the_host_past_its_firewall() {
    lab::isolated("input::containers_reach_the_host_past_its_firewall", async || {
        let lab = Lab::build(Firewall::Nft);
        let (dns, other) = (serve(53), serve(54));
        let (wanted, kept) = watch::channel(Vec::new());
        let keeper = tokio::spawn(keep_input_rules("smr", kept, |outcome| {
            outcome.unwrap();
        }));
        let all = vec![ask(Protocol::Udp), ask(Protocol::Tcp)];
        let ours = || run("nft list ruleset; iptables-legacy-save").matches("smr input: ").count();
        for (name, build, take_down) in FIREWALLS {
            wanted.send_replace(Vec::new());
            assert_eq!(reaches(&lab, &dns.0, 53), (true, true), "{name}: before");
            assert_eq!(run(build), "", "{name}");
            assert_eq!(reaches(&lab, &dns.0, 53), (false, false), "{name}: it keeps them out");
            wanted.send_replace(all.clone());
            eventually(name, || ours() == 2).await;
            assert_eq!(reaches(&lab, &dns.0, 53), (true, true), "{name}: {}", lab.snapshot());
            assert_eq!(reaches(&lab, &other.0, 54), (false, false), "{name}: another port");
            let listed = run("iptables-nft -S INPUT; iptables-legacy -S INPUT; nft list ruleset");
            assert!(listed.contains("dport 53"), "everybody can read them: {listed}");
            // Flush like `iptables -F`. Skipped for legacy iptables, which sends no notifications.
            if name != "iptables-legacy" {
                run("iptables-nft -F INPUT; nft flush table inet nixos-fw");
                if name != "NixOS" {
                    eventually(name, || ours() == 2).await;
                }
                run(build);
                eventually(name, || ours() == 2).await;
                assert_eq!(reaches(&lab, &dns.0, 53), (true, true), "{name}: after a flush");
            }
            run(take_down);
            // Legacy iptables sends no notifications, so trigger a pass.
            if name == "iptables-legacy" {
                wanted.send_replace(all.clone());
            }
            eventually("they go with the firewall", || ours() == 0).await;
        }
        drop(wanted);
        keeper.await.unwrap().unwrap();
        HostNet::new("smr").unwrap().remove().await.unwrap();
    });
}
