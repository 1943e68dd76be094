//! Tests with programs whose routing tables take precedence over the main table.

use smr_host_net::HostNet;

use crate::{
    lab::{self, Firewall, Lab, run},
    plan,
};

#[test]
fn a_table_of_another_program_does_not_capture_overlay_packets() {
    lab::isolated(
        "rules::a_table_of_another_program_does_not_capture_overlay_packets",
        async || {
            let lab = Lab::build(Firewall::Nft);
            let before = run("ip rule; ip -6 rule");
            let host = HostNet::new("smr").unwrap();
            host.ensure(&plan()).await.unwrap();
            assert!(lab.container.ping("10.10.2.2"), "{}", lab.snapshot());
            // Like Tailscale with a subnet router that advertises the whole range.
            run("ip rule add pref 5270 lookup 52; ip route add 10.0.0.0/8 dev eth0 table 52");
            assert!(lab.container.ping("10.10.2.2"), "{}", run("ip rule"));
            run("ip rule del pref 5153");
            assert!(!lab.container.ping("10.10.2.2"), "without our rule they are gone");
            assert_eq!(
                host.ensure(&plan()).await.unwrap().changes,
                ["routing rule for `10.10.0.0/16` added"]
            );
            assert!(lab.container.ping("10.10.2.2"), "{}", run("ip rule"));
            run("ip rule del pref 5270");
            host.remove().await.unwrap();
            assert_eq!(run("ip rule; ip -6 rule"), before);
        },
    );
}
