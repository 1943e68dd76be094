//! Tests with foreign firewalls: the nftables backend of Docker 29 and later, and chains that block
//! the port.

use std::sync::Arc;

use smr_host_net::HostNet;
use smr_mesh::{HostPort, Transport};
use tokio::sync::watch;

use crate::{
    eventually,
    lab::{self, Firewall, Lab, run},
    plan,
};

/// The rules of Docker 29 with `firewall-backend = nftables` for a bridge with one container that
/// publishes a port.
const DOCKER_29: &str = r#"table ip docker-bridges {
  chain filter-forward-in__br0 { }
  chain filter-forward-out__br0 {
    ct state established,related counter accept
    counter accept comment "OUTGOING"
  }
  chain nat-postrouting-out__br0 {
    oifname != "br0" ip saddr 10.10.1.0/24 counter masquerade comment "MASQUERADE"
  }
  map filter-forward-in-jumps {
    type ifname : verdict
    elements = { "br0" : jump filter-forward-in__br0 }
  }
  map filter-forward-out-jumps {
    type ifname : verdict
    elements = { "br0" : jump filter-forward-out__br0 }
  }
  map nat-postrouting-out-jumps {
    type ifname : verdict
    elements = { "br0" : jump nat-postrouting-out__br0 }
  }
  chain filter-FORWARD {
    type filter hook forward priority filter; policy accept;
    oifname vmap @filter-forward-in-jumps
    iifname vmap @filter-forward-out-jumps
  }
  chain nat-POSTROUTING {
    type nat hook postrouting priority srcnat; policy accept;
    iifname vmap @nat-postrouting-out-jumps
  }
  chain raw-PREROUTING {
    type filter hook prerouting priority raw; policy accept;
    ip daddr 10.10.1.2 iifname != "br0" counter drop comment "DROP DIRECT ACCESS"
  }
}
"#;

/// The way Docker rewrites its chain whenever a container starts or stops.
const CHAIN: &str = r#"flush chain ip docker-bridges filter-forward-in__br0
table ip docker-bridges {
  chain filter-forward-in__br0 {
    ct state established,related counter accept
    iifname "br0" counter accept comment "ICC"
    ip daddr 10.10.1.2 tcp dport 80 counter accept
    counter drop comment "UNPUBLISHED PORT DROP"
  }
}
"#;

fn nft(text: &str) {
    // Every test is PID 2 in its own namespace, so a file name based on the PID would not be
    // unique.
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    assert_eq!(run(&format!("nft -f {}", file.path().display())), "");
}

#[test]
fn dockers_own_tables_let_the_overlay_in() {
    lab::isolated("foreign::dockers_own_tables_let_the_overlay_in", async || {
        let lab = Lab::build(Firewall::None);
        nft(DOCKER_29);
        nft(CHAIN);
        let before = lab.snapshot();
        let host = Arc::new(HostNet::new("smr").unwrap());
        let (plans, planned) = watch::channel(Some(plan()));
        let kept = Arc::clone(&host);
        let keeper = tokio::spawn(async move { kept.maintain(planned, |_| ()).await.unwrap() });
        let both = || lab.far.ping("10.10.1.2") && lab.container.ping("10.10.2.2");
        eventually("at first", both).await;
        assert!(!lab.world.ping("10.10.1.2"), "others are still kept out");
        lab.far.count("ip saddr 10.10.1.2 icmp type echo-request");
        assert!(lab.container.ping("10.10.2.2"));
        assert_eq!(lab.far.counted(), 1, "packets keep their source");
        let rules = || run("nft -a list table ip docker-bridges");
        assert_eq!(rules().matches("smr: ").count(), 2, "{}", rules());
        nft(CHAIN);
        eventually("after Docker replaced its chain", || {
            rules().matches("smr: ").count() == 2 && both()
        })
        .await;
        assert_eq!(host.ensure(&plan()).await.unwrap().changes, Vec::<String>::new());
        drop(plans);
        keeper.await.unwrap();
        host.remove().await.unwrap();
        lab.device_is_as_before();
        assert_eq!(lab.snapshot(), before);
    });
}

const WIREGUARD: HostPort = HostPort { transport: Transport::Udp, number: 51820 };

#[test]
fn own_ports_are_opened_behind_blocklists_and_leave_no_trace() {
    lab::isolated(
        "foreign::own_ports_are_opened_behind_blocklists_and_leave_no_trace",
        async || {
            let _lab = Lab::build(Firewall::None);
            let ports = [WIREGUARD, HostPort { transport: Transport::Tcp, number: 443 }];
            let open =
                async |ports: &[HostPort]| smr_host_net::open_ports("smr", ports).await.unwrap();

            for (program, blocked) in [
                ("iptables-nft", "192.0.2.9"),
                ("iptables-legacy", "192.0.2.9"),
                ("ip6tables-nft", "2001:db8::9"),
                ("ip6tables-legacy", "2001:db8::9"),
            ] {
                run(&format!(
                    "{program} -A INPUT -s {blocked} -j DROP; {program} -A INPUT -j REJECT"
                ));
                let list = || run(&format!("{program} -S INPUT"));
                let before = list();

                assert_eq!(open(&ports).await.len(), 2, "{program}");
                let listing = list();
                let lines: Vec<_> = listing.lines().filter(|it| it.starts_with("-A")).collect();
                assert!(lines[0].contains(blocked) && lines[3].contains("REJECT"), "{listing}");
                assert!(
                    listing.contains("--dport 443") && listing.contains("--dport 51820"),
                    "{listing}"
                );
                assert_eq!(open(&ports).await, [""; 0], "{program}");

                open(&[]).await;
                assert_eq!(list().lines().count(), before.lines().count(), "{program}");
                run(&format!("{program} -F INPUT"));
            }
        },
    );
}

#[test]
fn a_firewall_that_admits_some_clients_is_not_closed_to_everybody() {
    lab::isolated(
        "foreign::a_firewall_that_admits_some_clients_is_not_closed_to_everybody",
        async || {
            let _lab = Lab::build(Firewall::None);
            for (rule, admits_nobody) in [
                ("iif lo accept; iifname docker0 accept; ct state established accept", true),
                ("ip saddr 192.0.2.0/24 tcp dport 22 accept", true),
                ("ct state vmap { established : accept, invalid : drop }", true),
                ("iifname tailscale0 accept", false),
                ("ip saddr { 192.0.2.1, 198.51.100.0/24 } accept", false),
                ("iifname eth1 jump trusted", false),
                ("udp dport vmap { 51820 : accept }", false),
                ("meta l4proto . th dport { udp . 51820 } accept", false),
            ] {
                nft(&format!(
                    "table inet guard {{ chain trusted {{ accept; }}; chain in {{ type filter hook input priority 0; policy drop; {rule}; }}; }}"
                ));
                let closed = smr_host_net::closed_ports("smr", &[WIREGUARD]).await.unwrap();
                assert_eq!(closed.iter().any(|it| !it.has_exceptions), admits_nobody, "{rule}");
                nft("delete table inet guard");
            }
        },
    );
}

#[test]
fn a_blocked_port_is_reported_with_a_fix() {
    lab::isolated("foreign::a_blocked_port_is_reported_with_a_fix", async || {
        let _lab = Lab::build(Firewall::None);
        let closed = async || smr_host_net::closed_ports("smr", &[WIREGUARD]).await.unwrap();
        let open = async |ports: &[HostPort]| smr_host_net::open_ports("smr", ports).await.unwrap();
        assert_eq!(closed().await, []);
        nft(
            "table inet guard { chain in { type filter hook input priority 0; policy drop; ct state established accept; tcp dport 22 accept; }; }",
        );
        let found = closed().await;
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].chain, "inet guard in");
        open(&[WIREGUARD]).await;
        assert_eq!(closed().await, [], "it was opened");
        nft("delete table inet guard");
        for rule in ["udp dport 51820 accept", "udp dport { 53, 51820 } accept"] {
            nft(&format!(
                "table inet guard {{ chain in {{ type filter hook input priority 0; policy drop; {rule}; }}; }}"
            ));
            assert_eq!(closed().await, [], "{rule}");
            nft("delete table inet guard");
        }
        for program in ["iptables-nft", "iptables-legacy"] {
            run(&format!("{program} -A INPUT -i lo -j ACCEPT; {program} -A INPUT -j REJECT"));
            let found = closed().await;
            assert_eq!(found.len(), 1, "{program}: {found:?}");
            assert!(found[0].chain.ends_with("INPUT"), "{found:?}");
            open(&[WIREGUARD]).await;
            assert_eq!(closed().await, [], "{program}: it was opened");
            run(&format!("{program} -F INPUT; {program} -P INPUT DROP"));
            assert_eq!(closed().await.len(), 1, "{program}: the policy");
            run(&format!("{program} -P INPUT ACCEPT"));
            assert_eq!(closed().await, []);

            for (rule, count) in [
                ("-p udp --dport 51820 -j DROP", 1),
                ("-p udp -m multiport --dports 53,51820 -j REJECT", 1),
                ("-p udp -s 192.0.2.1 --dport 51820 -j DROP", 0),
                ("-p udp ! --dport 51820 -j DROP", 0),
                ("-p udp -m multiport --sports 53,51820 -j DROP", 0),
                ("-p tcp --dport 51820 -j DROP", 0),
            ] {
                run(&format!("{program} -A INPUT {rule}"));
                assert_eq!(closed().await.len(), count, "{program} {rule}");
                run(&format!("{program} -I INPUT -p udp -s 192.0.2.2 --dport 51820 -j ACCEPT"));
                assert_eq!(closed().await, [], "{program} {rule}, with an exception");
                run(&format!("{program} -F INPUT"));
            }
        }

        for (rule, count) in [
            ("udp dport { 53, 51820 } counter drop", 1),
            ("jump users", 1),
            ("udp dport != { 53, 51820 } drop", 0),
            ("iifname eth9 udp dport 51820 drop", 0),
            ("udp dport 51820 limit rate over 9/second drop", 0),
        ] {
            nft(&format!(
                "table inet guard {{ chain users {{ udp dport 51820 reject; }}; chain in {{ type filter hook input priority 0; {rule}; }}; }}"
            ));
            assert_eq!(closed().await.len(), count, "{rule}");
            nft("delete table inet guard");
        }
    });
}
