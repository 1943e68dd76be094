//! Benchmarks the same `docker service` commands against Swarm mode and against the cluster.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use smr_integration::{Rig, wait};

use super::{
    hosts::{HOSTS, LIMIT, Starts, form_cluster, others, say_load, wait_gone},
    stats::{median, ms, ratio, table, verdict},
    swarm::Swarm,
};

/// The limit for our time divided by Swarm's.
const TARGET: f64 = 1.05;
const PS_TARGET: f64 = 1.0;
/// The services of the long list, and their tasks. One service has at most 1,000 replicas.
const MANY_SERVICES: &str = "many1 many2 many3 many4 many5";
const MANY_TASKS: usize = 5000;
/// How often a round repeats each command that only reads.
const READS: usize = 15;
const SERVICE: &str = "bench";

/// One of the two systems.
struct System<'a> {
    docker: &'a dyn Fn() -> Command,
    /// The start of its containers' names on the engines.
    prefix: &'a str,
}

/// The times of one round, by row of the table.
type Round = Vec<(String, Duration)>;

/// Runs the benchmark. `arguments` are the number of replicas and of rounds, both optional.
pub(super) fn services(rig: &Rig, arguments: &[&str]) -> Result<()> {
    let number = |index: usize, default: usize| {
        let parsed = arguments.get(index).map_or(Some(default), |it| it.parse().ok());
        parsed.filter(|it| *it > 0).context("usage: bench services [REPLICAS [ROUNDS]]")
    };
    let (replicas, rounds) = (number(0, 15)?, number(1, 3)?);
    let cluster = form_cluster(rig, "")?;
    let swarm = Swarm::form(rig)?;
    let systems = [
        System { docker: &|| rig[1].docker_cli(), prefix: "bench." },
        System { docker: &|| cluster[1].docker_command(), prefix: "docker-bench-" },
    ];
    let mut results = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        say_load();
        for index in [round % 2, 1 - round % 2] {
            results[index].push(systems[index].round(rig, replicas)?);
        }
    }
    let row = |(index, (name, _)): (usize, &(String, Duration))| {
        let times = |rounds: &Vec<Round>| rounds.iter().map(|it| it[index].1).collect::<Vec<_>>();
        let [peer, ours] = results.each_ref().map(|rounds| median(&times(rounds)));
        let limit = if name.starts_with("`ps") { PS_TARGET } else { TARGET };
        vec![name.clone(), ms(peer), ms(ours), verdict(ratio(ours, peer), limit)]
    };
    println!(
        "\n{replicas} replicas, then {}, over {HOSTS} hosts on this machine, median of {rounds} alternating rounds\n",
        2 * replicas
    );
    let mut rows: Vec<_> = results[0][0].iter().enumerate().map(row).collect();
    systems.iter().try_for_each(System::create_many)?;
    let mut times = [Vec::new(), Vec::new()];
    for index in (0..2).cycle().take(2 * READS) {
        let start = Instant::now();
        systems[index].run(&format!("ps {MANY_SERVICES}"))?;
        times[index].push(start.elapsed());
    }
    let [peer, ours] = times.map(|it| median(&it));
    rows.push(vec![
        format!("`ps` of {MANY_TASKS} tasks"),
        ms(peer),
        ms(ours),
        verdict(ratio(ours, peer), PS_TARGET),
    ]);
    table(&["", "Swarm mode", "smr", "ratio"], &rows);
    swarm.dissolve()
}

impl System<'_> {
    fn round(&self, rig: &Rig, replicas: usize) -> Result<Round> {
        let (hosts, all) = (others(rig, 0), 2 * replicas);
        let create = format!(
            "create --quiet --no-resolve-image --name {SERVICE} --replicas {replicas} --stop-signal SIGKILL \
             --update-parallelism 5 busybox:latest sleep 3600"
        );
        let changes = [
            ("create", create, replicas),
            ("scale", format!("scale {SERVICE}={all}"), replicas),
            ("update", format!("update --quiet --no-resolve-image --env-add A=1 {SERVICE}"), all),
        ];
        let mut round = Round::new();
        for (name, arguments, count) in changes {
            // The client waits five more seconds after the last start, which would hide a difference.
            let starts = Starts::watch(rig, &hosts)?;
            let start = Instant::now();
            self.run(&arguments)?;
            let returned = start.elapsed();
            let started = starts.all(self.prefix, count)?.duration_since(start);
            ensure!(started <= returned, "`{name}` returned before its last container started");
            round.push((format!("`{name}`, until the last container starts"), started));
            round.push((format!("`{name}`, until the command returns"), returned));
        }
        for arguments in ["ls".to_owned(), format!("ps {SERVICE}"), format!("inspect {SERVICE}")] {
            let time = |_| {
                let start = Instant::now();
                self.run(&arguments).map(|_| start.elapsed())
            };
            let times: Vec<Duration> = (0..READS).map(time).collect::<Result<_>>()?;
            round.push((format!("`{arguments}`"), median(&times)));
        }
        self.run(&format!("rm {SERVICE}"))?;
        wait_gone(rig, &hosts, self.prefix)?;
        Ok(round)
    }

    /// Creates services whose tasks fit on no node, and waits until all are listed.
    fn create_many(&self) -> Result<()> {
        for name in MANY_SERVICES.split(' ') {
            self.run(&format!(
                "create --detach --no-resolve-image --name {name} --replicas 1000 --constraint node.labels.a==b busybox:latest"
            ))?;
        }
        wait("all tasks", LIMIT, || {
            let listed = self.run(&format!("ps {MANY_SERVICES}")).map_err(|it| it.to_string())?;
            let listed = listed.matches("Pending").count();
            if listed >= MANY_TASKS { Ok(()) } else { Err(format!("{listed} are pending")) }
        })
    }

    fn run(&self, arguments: &str) -> Result<String> {
        let output = (self.docker)().arg("service").args(arguments.split(' ')).output();
        let output = output.context("cannot run docker")?;
        if !output.status.success() {
            bail!("docker service {arguments}: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}
