//! Prints how long the plan of one node of a network of 200 takes, without and with cut links.
//!
//! `cargo run --release -p smr-mesh --example plan_time`
#![expect(clippy::print_stdout, reason = "printing is its purpose")]

use std::{collections::BTreeSet, time::Instant};

use smr_mesh::{
    Lease, Leases, LinkReport, NetworkConfig, PlanInput, PublicKey, Reports, choose_subnet, plan,
};

const NODES: u64 = 200;
const ROUNDS: u32 = 100;

fn main() {
    let config = NetworkConfig::new("10.10.0.0/16".parse().expect("a network"), 24, "wireguard");
    let mut leases = Leases::new();
    for node in 1..=NODES {
        let subnet = choose_subnet(&config, &leases, None, node).expect("255 subnets are enough");
        leases.insert(
            subnet,
            Lease::wireguard(
                node,
                [10, 77, 0, node as u8].into(),
                51820,
                PublicKey([node as u8; 32]),
            ),
        );
    }
    let cut = |node: u64| LinkReport {
        unreachable: [7, 31, 90].map(|step| (node + step) % NODES + 1).into(),
        ..LinkReport::default()
    };
    let cuts: Reports = (1..=NODES).map(|node| (node, cut(node))).collect();
    for (name, reports) in [("all links work", Reports::new()), ("every node misses three", cuts)] {
        let started = Instant::now();
        for _ in 0..ROUNDS {
            let view = PlanInput {
                restricted: &Default::default(),
                me: 1,
                config: &config,
                leases: &leases,
                reports: &reports,
                down: &BTreeSet::new(),
            };
            assert_eq!(plan(&view).peers.len(), 199);
        }
        println!("{name}: {:?} a plan of {NODES} nodes", started.elapsed() / ROUNDS);
    }
}
