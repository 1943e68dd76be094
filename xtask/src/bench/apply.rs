//! Benchmarks the leader's CPU time for one `smrctl apply` of a small object.

use std::{path::Path, time::Duration};

use anyhow::Result;
use smr_integration::{
    Cluster, Rig, cpu,
    figures::{Summary, table},
    pace,
};

use super::hosts::{HOSTS, configuration};

const OBJECTS: usize = 10_000;
const ROUNDS: usize = 5;
const APPLIES: usize = 100;
/// The time for what follows a join or a large write.
const CALM: Duration = Duration::from_secs(5);

pub(super) fn apply() -> Result<()> {
    let (mut header, mut rows) =
        (vec!["Objects stored before"], [vec!["none".to_owned()], vec![OBJECTS.to_string()]]);
    for (name, binary) in super::binaries()? {
        header.push(name);
        for (row, result) in rows.iter_mut().zip(measure(&binary)?) {
            row.push(format!("{result:.1}"));
        }
    }
    table(&header, &rows);
    Ok(())
}

/// Returns the milliseconds in an empty cluster, and in a full one.
fn measure(binary: &Path) -> Result<[Summary; 2]> {
    let rig = Rig::start(HOSTS)?;
    let cluster = Cluster::form_binary(&rig, binary, "")?;
    cluster.wait_voters(HOSTS as usize)?;
    let leader = &cluster[cluster.leader(1)?];
    let apply = |text: String| leader.ok(&["apply", &leader.file("objects.yaml", &text)?]);
    let mut numbers = OBJECTS..;
    let mut measure = || {
        pace(CALM);
        let mut millis = Vec::new();
        for _ in 0..ROUNDS {
            let before = cpu::process_cpu_time(leader.pid())?;
            for number in numbers.by_ref().take(APPLIES) {
                apply(configuration(number))?;
            }
            let used = cpu::process_cpu_time(leader.pid())?.saturating_sub(before);
            millis.push(used.as_secs_f64() * 1e3 / APPLIES as f64);
        }
        anyhow::Ok(Summary::from_results(millis))
    };
    let empty = measure()?;
    apply((0..OBJECTS).map(configuration).collect::<Vec<_>>().join("---\n"))?;
    Ok([empty, measure()?])
}
