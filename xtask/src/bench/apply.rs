//! Benchmarks the leader's CPU time for one `smrctl apply` of a small object.

use std::time::Duration;

use anyhow::Result;
use smr_integration::{
    Rig, cpu,
    figures::{Summary, table},
    pace,
};

use super::hosts::{configuration, form_cluster};

const OBJECTS: usize = 10_000;
const ROUNDS: usize = 5;
const APPLIES: usize = 100;
/// The time for what follows a join or a large write.
const CALM: Duration = Duration::from_secs(5);

pub(super) fn apply(rig: &Rig) -> Result<()> {
    let cluster = form_cluster(rig, "")?;
    let leader = &cluster[cluster.leader(1)?];
    let apply = |text: String| leader.ok(&["apply", &leader.file("objects.yaml", &text)?]);
    let mut numbers = OBJECTS..;
    let mut measure = |name: String| {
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
        anyhow::Ok(vec![name, format!("{:.1}", Summary::from_results(millis))])
    };
    let empty = measure("none".to_owned())?;
    apply((0..OBJECTS).map(configuration).collect::<Vec<_>>().join("---\n"))?;
    let full = measure(OBJECTS.to_string())?;
    table(&["Objects stored before", "Leader's CPU time per apply, ms"], &[empty, full]);
    Ok(())
}
