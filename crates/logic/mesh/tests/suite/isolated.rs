//! Property tests of isolated networks: subnets never overlap, and packets reach the right node.

use std::collections::BTreeSet;

use proptest::prelude::*;
use smr_mesh::{
    Lease, Leases, NetworkConfig, NoSubnet, PlanInput, Pools, PublicKey, Reports, SubnetKey,
    check_pool, choose_isolated, choose_subnet, plan, reserved, subnets_of,
};

/// Networks 1 and 2 have pools of 4 and 2 subnets, others have none.
fn pools() -> Pools {
    [("n1", "10.10.64.0/22"), ("n2", "10.10.68.0/23")]
        .map(|(name, pool)| (name.to_owned(), pool.parse().unwrap()))
        .into()
}

fn config() -> NetworkConfig {
    NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, "wireguard")
}

fn lease(node: u64) -> Lease {
    let key = PublicKey([u8::try_from(node).unwrap(); 32]);
    Lease::wireguard(node, [10, 77, 0, u8::try_from(node).unwrap()].into(), 51820, key)
}

fn mine(leases: &Leases, node: u64, network: Option<&str>) -> Option<SubnetKey> {
    let is_mine = |lease: &Lease| lease.node() == Some(node) && lease.network() == network;
    leases.iter().find(|(_, lease)| is_mine(lease)).map(|(subnet, _)| *subnet)
}

/// Leases or releases a node's subnet for the `cluster` network (0) or an isolated one.
fn step(leases: &mut Leases, node: u64, network: u8, release: bool) -> Result<(), TestCaseError> {
    let (config, pools) = (config(), pools());
    let name = (network > 0).then(|| format!("n{network}"));
    let before = mine(leases, node, name.as_deref());
    if release {
        before.map(|subnet| leases.remove(&subnet));
        return Ok(());
    }
    let Some(name) = name else {
        let taken = if before.is_some() { leases.clone() } else { reserved(leases, &pools, None) };
        let subnet = choose_subnet(&config, &taken, before, node).unwrap();
        prop_assert!(before.is_none_or(|before| before == subnet), "{before:?} {subnet}");
        leases.insert(subnet, lease(node));
        return Ok(());
    };
    let chosen = choose_isolated(&config, leases, &pools, &name, before, node);
    let again = choose_isolated(&config, leases, &pools, &name, before, node);
    prop_assert_eq!(&chosen, &again, "the same input gives the same subnet");
    match chosen {
        Ok(subnet) => {
            prop_assert!(before.is_none_or(|before| before == subnet), "{:?} {}", before, subnet);
            prop_assert!(pools.get(&name).is_none_or(|pool| pool.contains(&subnet.v4)));
            leases.insert(subnet, lease(node).for_network(&name));
        }
        Err(error) => {
            let full = pools.get(&name).is_some_and(|pool| {
                let leased = subnets_of(leases, Some(&name)).len();
                leased == 1 << (24 - pool.prefix_len())
            });
            let is_explained = matches!(&error, NoSubnet::PoolExhausted { .. });
            prop_assert!(full && is_explained && before.is_none(), "{}", error);
        }
    }
    Ok(())
}

proptest! {
    #[test]
    fn leases_are_disjoint_and_every_subnet_routes_to_its_node(
        steps in prop::collection::vec((1_u64..7, 0_u8..5, prop::bool::weighted(0.2)), 1..60)
    ) {
        let (config, pools) = (config(), pools());
        let mut leases: Leases = Leases::new();
        for node in 1..7 {
            step(&mut leases, node, 0, false)?;
        }
        for (node, network, release) in steps {
            step(&mut leases, node, network, release && network > 0)?;
        }
        let all: Vec<SubnetKey> = leases.keys().copied().collect();
        for (index, one) in all.iter().enumerate() {
            prop_assert!(all[index + 1..].iter().all(|other| !one.overlaps(other)));
            for (name, pool) in &pools {
                let is_own = leases[one].network() == Some(name.as_str());
                prop_assert_eq!(pool.contains(&one.v4), is_own, "{} in {}", one, pool);
            }
        }
        for (name, pool) in &pools {
            prop_assert_eq!(check_pool(&config, &leases, &pools, name, *pool), Ok(()));
        }
        let (reports, down) = (Reports::new(), BTreeSet::new());
        for me in 1..7 {
            let view = PlanInput { restricted: &Default::default(), me, config: &config, leases: &leases, reports: &reports, down: &down };
            let plan = plan(&view);
            prop_assert_eq!(plan.problems.len(), 0);
            for (subnet, lease) in leases.iter().filter(|(_, it)| it.node() != Some(me)) {
                let net = subnet.v4.into();
                let to = plan.peers.values().filter(|peer| peer.allowed_ips.contains(&net));
                let to: Vec<_> = to.map(|peer| peer.node).collect();
                prop_assert_eq!(to, [lease.node()]);
            }
        }
    }
}
