//! Tests that containers reach a host service on a port that another program binds on all
//! addresses.

use std::{
    collections::BTreeSet,
    io::ErrorKind,
    net::{SocketAddr, TcpListener, UdpSocket},
    time::Duration,
};

use smr_host_net::{Protocol, Redirect, Redirects};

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
        let other = Program::at("0.0.0.0:53".parse().unwrap());
        let ours = Program::at("10.10.1.1:10053".parse().unwrap());
        let ask = "echo ask > /dev/udp/10.10.1.1/53; exec 3<>/dev/tcp/10.10.1.1/53";
        let ask = format!("timeout 1 bash -c '{ask}'");
        let redirect = |protocol| Redirect {
            to: "10.10.1.1".parse().unwrap(),
            protocol,
            port: 53,
            target_port: 10_053,
        };
        let all = BTreeSet::from([redirect(Protocol::Udp), redirect(Protocol::Tcp)]);
        let listed = || run("nft list ruleset").matches("is answered at 10053").count();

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
        run(&ask);
        assert_eq!((ours.was_asked(), other.was_asked()), ((false, false), (true, true)));
    });
}
