//! Hosts that are refused because their network does not fit the cluster.

use smr_integration::{Lab, Node, wait};

use super::{
    joining::{ATTEMPT, Attempt, Joiner},
    node_with_authority,
};

fn ip(lab: &Lab, arguments: &str) {
    assert!(lab.command("ip").args(arguments.split(' ')).status().unwrap().success());
}

fn first_node<'lab>(lab: &'lab Lab, ips: &str) -> Node<'lab> {
    ip(lab, "addr add 10.77.0.1/32 dev lo");
    let config = format!(
        "[node]\nname = \"first\"\nips = [{ips}]\n[api]\nlisten = [\"0.0.0.0:1443\"]\n\
         [cluster]\nlisten = [\"0.0.0.0:9212\"]\n[overlay]\nenabled = true\n"
    );
    node_with_authority(lab, &config).0
}

/// Returns what a refused host prints. The cluster must not have admitted it.
fn refusal(lab: &Lab, node: &Node<'_>) -> String {
    let token = node.ok(&["token", "create", "--quiet"]).unwrap();
    let output = Joiner::new(lab, node).join(&Attempt { token: Some(&token), ..ATTEMPT });
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!node.ok(&["node", "ls"]).unwrap().contains(ATTEMPT.name), "{printed}");
    printed
}

#[test]
fn a_host_that_reaches_only_the_leaders_public_address_is_told_the_fix() {
    let Some(lab) = Lab::require_in_memory() else { return };
    ip(&lab, "route add unreachable 10.99.0.0/16");
    let printed = refusal(&lab, &first_node(&lab, r#""10.99.0.1", "10.77.0.1""#));
    assert!(printed.contains("cannot reach the leader `first` at `10.99.0.1:9212`"), "{printed}");
    assert!(printed.contains("`smrctl machine add first --address 10.77.0.1`"), "{printed}");
}

#[test]
fn a_host_with_an_address_in_the_overlays_range_is_refused() {
    let Some(lab) = Lab::require_in_memory() else { return };
    let node = first_node(&lab, r#""10.77.0.1""#);
    wait("the overlay's range", std::time::Duration::from_secs(30), || {
        let status = node.ok(&["net", "status"]).map_err(|error| error.to_string())?;
        if status.contains("10.10.0.0/16") { Ok(()) } else { Err(status) }
    })
    .unwrap();
    ip(&lab, "link add anchor type bridge");
    ip(&lab, "addr add 10.10.200.5/24 dev anchor");
    let printed = refusal(&lab, &node);
    assert!(printed.contains("`10.10.200.0/24` on `anchor` overlaps"), "{printed}");
    assert!(printed.contains("smrctl net set --cidr"), "{printed}");
}
