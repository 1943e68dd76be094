//! Benchmarks the memory and CPU time of each node in an idle cluster, whose retention is full.

use std::{thread, time::Duration};

use anyhow::{Context as _, Result, ensure};
use smr_integration::{
    Rig, cpu,
    figures::{Summary, Target, table},
    pace,
};

use super::hosts::{configuration, containers, definition, form_cluster, others, say_load};

/// Total number of stored objects.
const OBJECTS: usize = 1_000;

/// Number of `containers` objects among them, and replicas per object.
const WORKLOADS: usize = 10;
const REPLICAS: usize = 30;

/// Together they exceed the default history and log, and each node's ring of events.
const WRITES_PER_NODE: usize = 4096;

/// A node releases its free heap once in this time.
const CALM: Duration = Duration::from_secs(30);
const SAMPLE_TIME: Duration = Duration::from_secs(5);

pub(super) fn idle_cluster(rig: &Rig) -> Result<()> {
    let cluster = form_cluster(rig, "")?;
    let hosts: Vec<u32> = rig.hosts().iter().map(|host| host.number()).collect();
    let configurations = (WORKLOADS..OBJECTS).map(configuration);
    let workloads = (0..WORKLOADS).map(|number| definition(&format!("idle{number}"), REPLICAS));
    let documents: Vec<String> = configurations.chain(workloads).collect();
    let path = cluster[1].file("idle.yaml", &documents.join("---\n"))?;
    cluster[1].ok(&["apply", &path, "--wait"])?;
    let found = containers(rig, &hosts, "bench-idle")?;
    ensure!(found.len() == WORKLOADS * REPLICAS, "{} containers", found.len());
    thread::scope(|scope| {
        let clients = hosts.iter().map(|host| (*host, cluster[*host].clone()));
        let writers: Vec<_> = clients
            .map(|(host, client)| scope.spawn(move || client.repeat_writes(host, WRITES_PER_NODE)))
            .collect();
        writers.into_iter().try_for_each(|it| it.join().ok().context("a writer panicked")?)
    })?;
    let leader = cluster.leader(1)?;
    pace(CALM);
    say_load();
    let rows = [
        measure("leader", cluster[leader].pid())?,
        measure("follower", cluster[others(rig, leader)[0]].pid())?,
    ];
    table(&["", "Heap, MB", "Resident, MB", "CPU, % of a core"], &rows);
    Ok(())
}

fn measure(name: &str, pid: u32) -> Result<Vec<String>> {
    let sample = || {
        let before = cpu::process_cpu_time(pid)?;
        pace(SAMPLE_TIME);
        let busy = cpu::process_cpu_time(pid)?.saturating_sub(before).div_duration_f64(SAMPLE_TIME);
        anyhow::Ok([
            cpu::heap_bytes(pid)? as f64 / 1e6,
            cpu::resident_bytes(pid)? as f64 / 1e6,
            busy * 100.0,
        ])
    };
    let samples = [sample()?, sample()?, sample()?];
    let [heap, resident, busy] =
        [0, 1, 2].map(|index| Summary::from_results(samples.map(|it| it[index])));
    let verdict = Target::AtMost(45.0).verdict(heap.highest);
    Ok(vec![
        name.to_owned(),
        format!("{heap:.1}{verdict}"),
        format!("{resident:.1}"),
        format!("{busy:.1}"),
    ])
}
