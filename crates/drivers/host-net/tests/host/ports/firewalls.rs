//! Tests of published ports beside other programs' rules, and of their removal.

use smr_host_net::{HostNet, PortRules, Warning};
use smr_mesh::{PortRouting, TransitPath};

use super::cluster::{ask, forwarding, is_dropped, local, publish, serve};
use crate::lab::{Firewall, Lab, isolated, run};

const ADDRESS: &str = "192.0.2.1:8080";

fn routing() -> PortRouting {
    let transit = TransitPath {
        device: "smr0".to_owned(),
        source: [10, 10, 1, 0].into(),
        keeps_client_address: true,
        peers: [].into(),
    };
    let bridges = [("br0".to_owned(), vec!["10.10.1.0/24".parse().unwrap()])].into();
    let routing = PortRouting { transit: Some(transit), bridges, ..PortRouting::default() };
    publish(&routing, &forwarding(&[local("10.10.1.2:80")]))
}

/// Publishes a port past a firewall that drops it, and removes it in both ways.
async fn passes_and_leaves_nothing(lab: &Lab) {
    serve(&lab.container, "replica", 80);
    let clean = lab.snapshot();
    let host = HostNet::new("smr").unwrap();
    host.ensure(&crate::plan()).await.unwrap();
    let without_ports = lab.snapshot();
    let unused = PortRouting { ports: [].into(), ..routing() };
    let mut rules = PortRules::new("smr").unwrap();
    assert_eq!(rules.ensure(&unused).await.unwrap(), Default::default());
    assert_eq!(lab.snapshot(), without_ports);

    assert_eq!(rules.ensure(&routing()).await.unwrap().warnings, []);
    assert_eq!(host.ensure(&crate::plan()).await.unwrap(), Default::default());
    assert_eq!(lab.world.inside(|| ask(ADDRESS)), "replica 192.0.2.2");
    let with_ports = lab.snapshot();
    let mut rules = PortRules::new("smr").unwrap();
    let adopted = rules.ensure(&routing()).await.unwrap();
    assert_eq!(adopted.changes, ["firewall table `inet smr-ports` created"]);
    assert_eq!(lab.snapshot(), with_ports);

    PortRules::new("smr").unwrap().ensure(&unused).await.unwrap();
    assert_eq!(lab.snapshot(), without_ports);
    PortRules::new("smr").unwrap().ensure(&routing()).await.unwrap();
    host.remove().await.unwrap();
    lab.device_is_as_before();
    assert_eq!(lab.snapshot(), clean);
}

async fn beside_iptables(firewall: Firewall, program: &str) {
    let lab = Lab::build(firewall);
    passes_and_leaves_nothing(&lab).await;
    run(&format!("{program} -I DOCKER-USER -s 192.0.2.2 -j DROP"));
    PortRules::new("smr").unwrap().ensure(&routing()).await.unwrap();
    assert!(run(&format!("{program} -S DOCKER-USER")).contains("--mark 0x1000000/0x1000000"));
    assert!(lab.world.inside(|| is_dropped(ADDRESS)), "the administrator's rules come first");
}

#[test]
fn ports_pass_docker_with_iptables_nft() {
    isolated("ports::firewalls::ports_pass_docker_with_iptables_nft", || {
        beside_iptables(Firewall::Nft, "iptables-nft")
    });
}

#[test]
fn ports_pass_docker_with_legacy_iptables() {
    isolated("ports::firewalls::ports_pass_docker_with_legacy_iptables", || {
        beside_iptables(Firewall::Legacy, "iptables-legacy")
    });
}

#[test]
fn ports_pass_docker_with_its_own_table() {
    isolated("ports::firewalls::ports_pass_docker_with_its_own_table", async || {
        let lab = Lab::build(Firewall::None);
        let text = run("nft 'table ip docker-bridges {
            chain filter-forward-in__br0 { ct state established,related accept; counter drop; }
            chain filter-FORWARD { type filter hook forward priority 0; oifname br0 jump filter-forward-in__br0; }; }'");
        assert_eq!(text, "");
        passes_and_leaves_nothing(&lab).await;
    });
}

#[test]
fn a_host_that_uses_the_transit_range_keeps_it() {
    isolated("ports::firewalls::a_host_that_uses_the_transit_range_keeps_it", async || {
        let lab = Lab::build(Firewall::Nft);
        serve(&lab.container, "replica", 80);
        run("ip addr add 241.0.0.1/24 dev eth0");
        lab.world.sh("ip addr add 241.0.0.2/24 dev eth0");
        let outcome = PortRules::new("smr").unwrap().ensure(&routing()).await.unwrap();
        assert_eq!(outcome.warnings, [Warning::TransitRangeInUse("241.0.0.1/24".parse().unwrap())]);
        assert_eq!(lab.world.inside(|| ask("241.0.0.1:8080")), "replica 241.0.0.2");
    });
}
