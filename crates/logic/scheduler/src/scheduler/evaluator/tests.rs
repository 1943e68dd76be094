//! The pruned search for the best node agrees with a full scan.

use std::collections::BTreeMap;

use jiff::Timestamp;
use proptest::prelude::*;
use smr_model::{
    Bytes, Cpus, Health,
    spec::{ContainersSpec, Placement, Strategy as Kind},
};

use super::*;
use crate::{Node, Scheduler, Workload};

/// A node's CPUs, its memory, and whether it is down.
type Sizes = (u64, u64, bool);

fn node(id: u64, (cpus, memory, is_down): Sizes) -> Node {
    Node {
        id,
        name: format!("n{id}"),
        labels: [("zone".to_owned(), (id % 2).to_string())].into(),
        cpu_millis: cpus * 1_000,
        memory: memory << 20,
        health: if is_down { Health::Down } else { Health::Ready },
        engine_ready: true,
        ..Node::default()
    }
}

fn workload(number: usize, (cpu, memory, replicas, kind): (u64, u64, u32, u8)) -> Workload {
    let strategies = [None, Some(Kind::Binpack), Some(Kind::Spread), Some(Kind::Random)];
    let placement = Placement {
        strategy: strategies[usize::from(kind) % strategies.len()],
        constraints: if kind & 4 == 0 {
            Vec::new()
        } else {
            vec!["node.labels.zone==~1".to_owned()]
        },
        spread_over: if kind & 8 == 0 { Vec::new() } else { vec!["node.labels.zone".to_owned()] },
        ..Placement::default()
    };
    let spec = ContainersSpec {
        image: "nginx".to_owned(),
        replicas: Some(replicas),
        cpu_reservation: Some(Cpus(cpu)),
        memory_reservation: Some(Bytes(memory << 20)),
        placement: Some(placement),
        ..ContainersSpec::default()
    };
    Workload::new("g", format!("w{number}"), &BTreeMap::new(), 1, &spec)
}

proptest! {
    #[test]
    fn the_ordered_search_matches_an_exhaustive_search(
        nodes in prop::collection::vec((0_u64..4, 0_u64..4_000, prop::bool::weighted(0.1)), 1..24),
        workloads in prop::collection::vec((0_u64..900, 0_u64..900, 0_u32..4, 0_u8..16), 1..24),
        lost in any::<prop::sample::Index>(),
    ) {
        let mut scheduler = Scheduler::new();
        for (id, sizes) in (1..).zip(&nodes) {
            scheduler.set_node(node(id, *sizes));
        }
        for (number, what) in workloads.iter().enumerate() {
            scheduler.set_workload(workload(number, *what));
            if number % 2 == 0 {
                scheduler.settle(Timestamp::UNIX_EPOCH);
            }
        }
        let lost = lost.index(nodes.len());
        let (cpus, memory, is_down) = nodes[lost];
        scheduler.set_node(node(lost as u64 + 1, (cpus, memory, !is_down)));
        scheduler.settle(Timestamp::UNIX_EPOCH);
        let Scheduler { nodes, workloads, cache, .. } = &mut scheduler;
        for at in workloads.positions() {
            let job = workloads.get(at).unwrap();
            let view = NodeEvaluator::new(nodes, workloads, at, job, cache);
            for item in job.items.iter().chain([&ReplicaEntry::default()]) {
                let mut all = BestSearch { view: &view, nodes, job, item, found: None };
                all.try_all();
                prop_assert_eq!(view.best(nodes, job, item), all.found.map(|(_, node)| node));
            }
        }
    }
}
