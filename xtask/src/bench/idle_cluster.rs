//! Benchmarks the memory and CPU time of each node in an idle cluster.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use smr_integration::{Rig, cpu, pace, wait};

use super::{
    hosts::{LIMIT, Starts, containers, definition, form_cluster, others, say_load},
    stats::{ratio, s, table, verdict},
};

/// Total number of stored objects.
const OBJECTS: usize = 1_000;

/// Number of `containers` objects among them, and replicas per object.
const WORKLOADS: usize = 10;
const REPLICAS: usize = 30;

/// Settling time before the measurement.
const CALM: Duration = Duration::from_secs(15);

/// How long the idle nodes are measured.
const WATCH: Duration = Duration::from_secs(30);

/// Heap limits of a manager and of a restricted worker, in MB.
const MANAGER_MB: f64 = 30.0;
const WORKER_MB: f64 = 20.0;

/// CPU limit per node, in percent of a core.
const CPU: f64 = 0.3;

pub(super) fn idle_cluster(rig: &Rig) -> Result<()> {
    let mut cluster = form_cluster(rig, "")?;
    let hosts: Vec<u32> = rig.hosts().iter().map(|host| host.number()).collect();
    let configurations = (WORKLOADS..OBJECTS).map(|number| {
        format!(
            "prefix: simplecontainer.io/v1\nkind: configuration\n\
             meta: {{group: bench, name: c{number}}}\nspec: {{data: {{key: value {number}}}}}\n"
        )
    });
    let workloads = (0..WORKLOADS).map(|number| definition(&format!("idle{number}"), REPLICAS));
    let documents: Vec<String> = configurations.chain(workloads).collect();
    let path = cluster[1].file("idle.yaml", &documents.join("---\n"))?;
    let starts = Starts::watch(rig, &hosts)?;
    let start = Instant::now();
    cluster[1].ok(&["apply", &path, "--wait"])?;
    starts.all("bench-idle", WORKLOADS * REPLICAS)?;
    println!("{OBJECTS} objects with {} replicas in {}", WORKLOADS * REPLICAS, s(start.elapsed()));
    let found = containers(rig, &hosts, "bench-idle")?;
    ensure!(found.len() == WORKLOADS * REPLICAS, "{} containers", found.len());

    let leader = cluster.leader(1)?;
    let followers = others(rig, leader);
    let managers = [("leader", leader), ("follower", followers[0]), ("follower", followers[1])];
    let mut rows = measure(&managers.map(|(name, host)| (name, cluster[host].pid())), MANAGER_MB)?;

    let worker = followers[0];
    cluster[leader].ok(&["cluster", "settings", "workers=restricted"])?;
    cluster[leader].ok(&["node", "demote", &format!("n{worker}")])?;
    let key = cluster[worker].data_dir().join("pki/data.key");
    wait("the worker to be restricted", LIMIT, || {
        if key.exists() { Err("it has the data key".to_owned()) } else { Ok(()) }
    })?;
    cluster.wait_ready_of(&[leader], &hosts)?;
    // Its process must never have been a manager.
    cluster.node(worker).restart()?;
    rows.extend(measure(&[("restricted worker", cluster[worker].pid())], WORKER_MB)?);
    table(&["", "Heap, MB", "Resident, MB", "CPU, % of a core"], &rows);
    Ok(())
}

/// Returns a row for each name and process.
fn measure(nodes: &[(&str, u32)], limit_mb: f64) -> Result<Vec<Vec<String>>> {
    pace(CALM);
    say_load();
    let before: Vec<_> =
        nodes.iter().map(|it| cpu::process_cpu_time(it.1)).collect::<Result<_>>()?;
    pace(WATCH);
    let row = |(&(name, pid), before): (&(&str, u32), Duration)| {
        let busy = ratio(cpu::process_cpu_time(pid)?.saturating_sub(before), WATCH);
        let [all, heap] =
            [cpu::resident_bytes(pid)?, cpu::heap_bytes(pid)?].map(|it| it as f64 / 1e6);
        Ok(vec![
            name.to_owned(),
            verdict(heap, limit_mb),
            format!("{all:.1}"),
            verdict(busy * 100.0, CPU),
        ])
    };
    nodes.iter().zip(before).map(row).collect()
}
