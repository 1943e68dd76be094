//! Tests that containers reach a host service on a port that another program binds on all
//! addresses.

use std::{
    collections::BTreeSet,
    io::ErrorKind,
    net::{SocketAddr, TcpListener, UdpSocket},
    time::Duration,
};

use smr_host_net::{Fallback, Protocol, Redirect, Redirects};

use crate::lab::{self, Firewall, Lab, run};

struct Program {
    udp: UdpSocket,
    tcp: TcpListener,
}

impl Program {
    fn at(address: SocketAddr) -> Self {
        let udp = UdpSocket::bind(address).unwrap();
        udp.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        let tcp = TcpListener::bind(address).unwrap();
        tcp.set_nonblocking(true).unwrap();
        Self { udp, tcp }
    }

    /// Returns whether the program received a datagram and a connection.
    fn was_asked(&self) -> (bool, bool) {
        let packet = loop {
            match self.udp.recv(&mut [0; 8]) {
                // Interrupted by an exiting child process.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                received => break received.is_ok(),
            }
        };
        (packet, self.tcp.accept().is_ok())
    }
}

#[test]
fn a_port_held_by_another_program_is_redirected_to_ours() {
    lab::isolated("redirect::a_port_held_by_another_program_is_redirected_to_ours", async || {
        let lab = Lab::build(Firewall::Nft);
        // The rule that Docker adds for a published port.
        run(
            "iptables-nft -t nat -A PREROUTING -m addrtype --dst-type LOCAL -p udp --dport 53 -j DNAT --to 10.10.1.2:53",
        );
        // One at the priority of our own published ports.
        let published = "type nat hook prerouting priority -102; th dport 53 dnat to 10.10.2.2";
        assert_eq!(run(&format!("nft 'table ip ports {{ chain c {{ {published}; }}; }}'")), "");
        let other = Program::at("0.0.0.0:53".parse().unwrap());
        let ours = Program::at("10.10.1.1:10053".parse().unwrap());
        let ask = "echo ask > /dev/udp/10.10.1.1/53; exec 3<>/dev/tcp/10.10.1.1/53";
        let ask = format!("timeout 1 bash -c '{ask}'");
        let redirect = |protocol| Redirect {
            to: "10.10.1.1".parse().unwrap(),
            protocol,
            port: 53,
            target: "10.10.1.1:10053".parse().unwrap(),
        };
        let all = BTreeSet::from([redirect(Protocol::Udp), redirect(Protocol::Tcp)]);
        let listed = || run("nft list ruleset").matches("is answered at 10.10.1.1:10053").count();

        let mut redirects = Redirects::new("smr0");
        redirects.ensure(&all).unwrap();
        assert_eq!(listed(), 4, "{}", run("nft list ruleset"));
        lab.container.sh(&ask);
        assert_eq!(ours.was_asked(), (true, true), "a container: {}", lab.snapshot());
        run(&ask);
        assert_eq!(ours.was_asked(), (true, true), "the host itself: {}", lab.snapshot());
        assert_eq!(other.was_asked(), (false, false));

        run("nft flush ruleset; nft delete table inet smr0-redirect");
        redirects.ensure(&all).unwrap();
        assert_eq!(listed(), 4, "they are there again, if they could be taken away at all");

        drop(redirects);
        assert_eq!(listed(), 0, "they end with who made them");
        let asked = || {
            run(&ask);
            (ours.was_asked(), other.was_asked())
        };
        let nobody = ((false, false), (false, false));
        assert_eq!(asked(), nobody, "clients wait for the next process: {}", lab.snapshot());
        assert!(run("nft list set inet smr0-restart waiting").contains("10.10.1.1 timeout 10s"));
        assert_eq!(run("nft flush set inet smr0-restart waiting"), "");
        assert_eq!(asked(), ((false, false), (true, true)), "they wait only once");

        let mut next = Redirects::new("smr0");
        next.ensure(&all).unwrap();
        assert_eq!(asked(), ((true, true), (false, false)));
        drop(next);
        assert_eq!(asked(), nobody, "and again at the next restart");
        Redirects::new("smr0").ensure(&BTreeSet::new()).unwrap();
        assert!(!run("nft list tables").contains("smr0"));
    });
}

#[test]
fn containers_reach_the_fallback_until_the_next_process_starts() {
    lab::isolated(
        "redirect::containers_reach_the_fallback_until_the_next_process_starts",
        async || {
            let lab = Lab::build(Firewall::Nft);
            let fallback = lab.world.inside(|| Program::at("192.0.2.2:53".parse().unwrap()));
            let ours = Program::at("10.10.1.1:10053".parse().unwrap());
            let client = lab.container.inside(|| UdpSocket::bind("0.0.0.0:0").unwrap());
            let ask = |client: &UdpSocket| {
                client.send_to(b"?", "10.10.1.1:53").unwrap();
                (ours.was_asked().0, fallback.was_asked().0)
            };
            let start = |excluded: &str| {
                let to = "10.10.1.1".parse().unwrap();
                let redirect = Redirect {
                    to,
                    protocol: Protocol::Udp,
                    port: 53,
                    target: "10.10.1.1:10053".parse().unwrap(),
                };
                let mut redirects = Redirects::new("smr0");
                redirects.ensure(&[redirect].into()).unwrap();
                let excluded = [excluded.parse().unwrap()].into();
                redirects.set_fallback(Some(Fallback {
                    server: "192.0.2.2".parse().unwrap(),
                    excluded,
                }));
                redirects
            };
            let skip_wait =
                || assert_eq!(run("nft add element inet smr0-restart seen '{ 10.10.1.1 }'"), "");

            drop(start("10.10.1.9"));
            skip_wait();
            assert_eq!(ask(&client), (false, true), "{}", lab.snapshot());
            let next = start("10.10.1.2");
            assert_eq!(ask(&client), (true, false), "the same socket reaches the next process");
            drop(next);
            skip_wait();
            let excluded = lab.container.inside(|| UdpSocket::bind("0.0.0.0:0").unwrap());
            assert_eq!(ask(&excluded), (false, false));
        },
    );
}
