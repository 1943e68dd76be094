//! `bench growth`: how a node's CPU time grows with the services of a project, and with the other projects.

use std::{fmt::Write as _, path::Path, time::Duration};

use anyhow::Result;
use smr_integration::{
    Cluster, Rig, cpu,
    figures::{Target, comparison, table},
    pace,
};

use super::hosts::{say_load, wait_gone};

const SERVICES: [usize; 2] = [20, 200];
const PROJECTS: [usize; 2] = [10, 100];
const ROUNDS: usize = 3;
/// How often a command is repeated, because the kernel counts CPU time in steps of 10 ms.
const REPEATS: u32 = 50;
/// The time for what follows a release.
const CALM: Duration = Duration::from_secs(3);

/// The results of each round, for the small and the large input.
type Results = [Vec<f64>; 2];

pub(super) fn growth() -> Result<()> {
    let mut rows = Vec::new();
    for (name, binary) in super::binaries()? {
        let rig = Rig::start(1)?;
        let node = Measured::start(&rig, &binary)?;
        let [start, update] = node.with_more_services(&rig)?;
        let [apply, status] = node.with_more_projects()?;

        let cases = [
            ("first release of 200 or 20 services, s", start, Target::AtMost(15.0)),
            ("update of all of them, s", update, Target::None),
            ("unchanged `apply --wait` among 100 or 10 projects, ms", apply, Target::None),
            ("`status PROJECT` among them, ms", status, Target::None),
        ];
        for (case, [small, large], target) in cases {
            rows.push(comparison(&format!("{name}: {case}"), [large, small], target));
        }
    }

    table(&["CPU time of the node", "Large", "Small", "Ratio"], &rows);
    say_load();
    Ok(())
}

struct Measured<'rig>(Cluster<'rig>);

impl<'rig> Measured<'rig> {
    fn start(rig: &'rig Rig, binary: &Path) -> Result<Self> {
        Ok(Self(Cluster::form_binary(rig, binary, "")?))
    }

    /// Returns the seconds of a first release, and of an update.
    fn with_more_services(&self, rig: &Rig) -> Result<[Results; 2]> {
        let mut results = <[Results; 2]>::default();
        for _ in 0..ROUNDS {
            for (size, count) in SERVICES.into_iter().enumerate() {
                for (version, times) in results.iter_mut().enumerate() {
                    let service = format!("command: sleep {}", 3600 + version);
                    times[size].push(self.seconds(|| self.apply("big", count, &service))?);
                }
                self.0[1].ok(&["remove", "big", "--wait"])?;
                wait_gone(rig, &[1], "big-")?;
                pace(CALM);
            }
        }
        Ok(results)
    }

    /// Returns the milliseconds of an unchanged apply, and of a status.
    fn with_more_projects(&self) -> Result<[Results; 2]> {
        let apply = |number: usize| self.apply(&format!("p{number}"), 5, "deploy: {replicas: 0}");
        let own = || self.apply("own", 5, "command: sleep 3600");
        let status = || self.0[1].ok(&["status", "own"]).map(drop);
        let commands: [&dyn Fn() -> Result<()>; 2] = [&own, &status];
        own()?;

        let (mut results, mut stored) = (<[Results; 2]>::default(), 1);
        for (size, count) in PROJECTS.into_iter().enumerate() {
            (stored..count).try_for_each(apply)?;
            stored = count;
            pace(CALM);

            for (command, times) in commands.iter().zip(&mut results) {
                for _ in 0..ROUNDS {
                    let seconds = self.seconds(|| (0..REPEATS).try_for_each(|_| command()))?;
                    times[size].push(seconds * 1e3 / f64::from(REPEATS));
                }
            }
        }
        Ok(results)
    }

    fn apply(&self, project: &str, services: usize, fields: &str) -> Result<()> {
        let mut text = format!("name: {project}\nservices:\n");
        for number in 1..=services {
            writeln!(text, "  s{number}: {{image: busybox, stop_signal: SIGKILL, {fields}}}")?;
        }
        let node = &self.0[1];
        node.ok(&["apply", &node.file("compose.yaml", &text)?, "--wait", "--timeout", "10m"])
            .map(drop)
    }

    fn seconds(&self, work: impl FnOnce() -> Result<()>) -> Result<f64> {
        let pid = self.0[1].pid();
        let before = cpu::process_cpu_time(pid)?;
        work()?;
        Ok(cpu::process_cpu_time(pid)?.saturating_sub(before).as_secs_f64())
    }
}
