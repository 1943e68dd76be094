//! Benchmarks the leader's CPU time for one `smrctl apply` of a small object.

use std::{ops::Range, time::Duration};

use anyhow::Result;
use smr_integration::{Rig, cpu, pace};

use super::{
    api::{OBJECTS, configuration, load_objects},
    hosts::form_cluster,
    stats::{table, verdict},
};

const APPLIES: usize = 500;
const LIMIT_MS: f64 = 3.0;
/// The time for what follows a join or a large write.
const CALM: Duration = Duration::from_secs(5);

pub(super) fn apply(rig: &Rig) -> Result<()> {
    let cluster = form_cluster(rig, "")?;
    let leader = &cluster[cluster.leader(1)?];
    let measure = |name: String, numbers: Range<usize>| {
        pace(CALM);
        let before = cpu::process_cpu_time(leader.pid())?;
        for number in numbers {
            leader.ok(&["apply", &leader.file("one.yaml", &configuration(number))?])?;
        }
        let used = cpu::process_cpu_time(leader.pid())?.saturating_sub(before);
        anyhow::Ok(vec![name, verdict(used.as_secs_f64() * 1e3 / APPLIES as f64, LIMIT_MS)])
    };
    let empty = measure("none".to_owned(), OBJECTS..OBJECTS + APPLIES)?;
    load_objects(leader)?;
    let full = measure(OBJECTS.to_string(), OBJECTS + APPLIES..OBJECTS + 2 * APPLIES)?;
    table(&["Objects stored before", "Leader's CPU time per apply, ms"], &[empty, full]);
    Ok(())
}
