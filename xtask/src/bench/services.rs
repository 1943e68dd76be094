//! Benchmarks the same `docker service` commands against Swarm mode and against the cluster.

use std::{process::Command, time::Instant};

use anyhow::Result;
use smr_integration::{
    Rig,
    figures::{Target, comparison, table},
};

use super::{
    hosts::{Starts, form_cluster, others, say_load, wait_gone},
    swarm::Swarm,
    traffic::Rounds,
};
use crate::run::output;

const FEW: usize = 15;
const MANY: usize = 150;

/// One of the two systems.
struct System<'a> {
    docker: &'a dyn Fn() -> Command,
    /// The start of its containers' names on the engines.
    prefix: &'a str,
}

pub(super) fn services(rig: &Rig) -> Result<()> {
    let cluster = form_cluster(rig, "")?;
    let swarm = Swarm::form(rig)?;
    let systems = [
        System { docker: &|| cluster[1].docker_command(), prefix: "docker-bench-" },
        System { docker: &|| rig[1].docker_cli(), prefix: "bench." },
    ];
    say_load();
    let samples = Rounds { seconds: 0, count: 7 }.samples(&systems, |it| it.round(rig))?;
    let names =
        [format!("`create` {FEW}"), format!("`scale` by {FEW}"), format!("`create` {MANY}")];
    let mut rows = Vec::new();
    for (step, name) in names.iter().enumerate() {
        let times = [0, 1].map(|system| samples[system].iter().map(|it| it[step]));
        rows.push(comparison(name, times, Target::AtMost(1.0)));
    }
    table(&["Seconds", "smr", &Swarm::name(rig)?, "Ratio"], &rows);
    swarm.dissolve()
}

impl System<'_> {
    /// Returns the seconds until the last container of each step has started.
    fn round(&self, rig: &Rig) -> Result<[f64; 3]> {
        let hosts = others(rig, 0);
        let time = |arguments: String, count| {
            let (starts, start) = (Starts::watch(rig, &hosts)?, Instant::now());
            self.run(&arguments)?;
            anyhow::Ok((starts.all(self.prefix, count)? - start).as_secs_f64())
        };
        let create = |count| {
            let arguments = format!(
                "create --detach --no-resolve-image --name bench --replicas {count} --stop-signal SIGKILL \
                 busybox:latest sleep 3600"
            );
            time(arguments, count)
        };
        let remove = || self.run("rm bench").and_then(|()| wait_gone(rig, &hosts, self.prefix));
        let few = create(FEW)?;
        let scaled = time(format!("scale --detach bench={}", 2 * FEW), FEW)?;
        remove()?;
        let many = create(MANY)?;
        remove()?;
        Ok([few, scaled, many])
    }

    fn run(&self, arguments: &str) -> Result<()> {
        output((self.docker)().arg("service").args(arguments.split_whitespace())).map(drop)
    }
}
