//! Scheduled runs, backups, moves and failovers. Their helpers need real engines.
//!
//! In a sequence with one of them, each database has a job, a backup and a standby from the start.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::{Action, Impact, NodeStep, Operation};
use crate::{
    applications::{Application, Storage},
    drill::{Drill, Target},
    judge::{Rule, require},
    operator::Operator,
    ways::Way,
};

pub(crate) const FAILOVER: Operation = Operation {
    name: "failover",
    action: Action::OnNode(fail_over),
    impact: Impact::LosesNode,
    may_overlap: false,
};

pub(crate) const BACKUP: Operation = Operation {
    name: "backup",
    action: Action::OnService { applies, run: back_up },
    impact: Impact::None,
    may_overlap: true,
};

pub(crate) const DATA_OPERATIONS: &[&Operation] = &[
    &Operation {
        name: "scheduled-run",
        action: Action::OnService { applies, run: scheduled_run },
        impact: Impact::None,
        may_overlap: false,
    },
    &BACKUP,
    &Operation {
        name: "restore",
        action: Action::OnService { applies, run: restore },
        impact: Impact::Interrupts,
        may_overlap: false,
    },
    &Operation {
        name: "move",
        action: Action::OnService { applies, run: move_data },
        impact: Impact::Interrupts,
        may_overlap: true,
    },
    &FAILOVER,
    &super::accidents::UNMOUNT,
    &super::accidents::PRUNE,
    &super::accidents::WIPE,
];

/// A container of `docker compose` stays with the files that it mounts.
pub(crate) fn applies(way: Way, application: &Application) -> bool {
    way.has_rollouts() && application.storage == Storage::NamedVolume
}

/// Returns the fields of a database, which are also the extensions of its Compose service.
pub(crate) fn fields() -> [(&'static str, Value); 3] {
    [
        (
            "jobs",
            json!([{"name": "tick", "cron": "* * * * *", "command": ["true"], "in": "replica"}]),
        ),
        ("backup", json!({"to": "ops/disk", "maxPause": "2m"})),
        ("standby", json!({"every": "24h"})),
    ]
}

/// The same for a stack.
pub(crate) fn labels() -> Value {
    json!({
        "io.smr.jobs.tick.cron": "* * * * *", "io.smr.jobs.tick.command": "[\"true\"]", "io.smr.jobs.tick.in": "replica",
        "io.smr.backup.to": "ops/disk", "io.smr.backup.max-pause": "2m", "io.smr.standby.every": "24h",
    })
}

/// Gives the hosts restic, and the cluster a directory that all of them share.
pub(crate) fn prepare(operator: &Operator) -> Result<()> {
    operator
        .rig
        .hosts()
        .iter()
        .try_for_each(|it| smr_integration::BackupServer::install_restic(it))?;
    let spec = json!({"url": operator.dir().join("backups"), "password": "drill-words", "allowWorkers": true});
    let target =
        json!({"kind": "backuptarget", "meta": {"group": "ops", "name": "disk"}, "spec": spec});
    operator.write("target.yaml", &target.to_string())?;
    operator.must("mkdir backups && smrctl apply target.yaml")
}

fn read(operator: &Operator, line: &str) -> Result<Value> {
    serde_json::from_str(&operator.look(line)?.stdout)
        .with_context(|| format!("the output of `{line}`"))
}

fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn name(drill: &Drill, target: Target) -> String {
    drill.object(target).replacen("containers/", "", 1)
}

/// Waits for the next due time, and checks that none so far had two runs.
fn scheduled_run(drill: &mut Drill, target: Target) -> Result<()> {
    let line = format!("smrctl job history {}/tick -o json", name(drill, target));
    let runs = || Ok::<_, anyhow::Error>(read(drill.operator, &line)?["runs"].take());
    let newest = elements(&runs()?).filter_map(|it| it["number"].as_u64()).max();
    let runs = smr_integration::wait("a scheduled run", Duration::from_secs(90), || {
        let runs = runs().map_err(|it| it.to_string())?;
        let is_new = |it: &Value| it["number"].as_u64() > newest && it["state"] == "completed";
        if elements(&runs).any(is_new) { Ok(runs) } else { Err(runs.to_string()) }
    })?;
    let mut due = BTreeSet::new();
    let twice = elements(&runs).find(|it| !due.insert(it["due"].to_string()));
    Ok(require(twice.is_none(), Rule::WrongReplicas, || {
        format!("a due time has two runs: {runs}")
    })?)
}

fn back_up(drill: &mut Drill, target: Target) -> Result<()> {
    drill.must(&format!("smrctl volume backup {} --wait", name(drill, target)))
}

/// No rows are written in between, so the judge expects all of them afterwards.
fn restore(drill: &mut Drill, target: Target) -> Result<()> {
    let (key, name) = (drill.key(target), name(drill, target));
    let rows = drill.judge.knowledge().rows.remove(&key);
    back_up(drill, target)?;
    let latest = format!("$(smrctl volume snapshots {name} -o name | tail -n 1)");
    drill.must(&format!("smrctl volume restore {name} --snapshot {latest} --yes --wait"))?;
    drill.judge.knowledge().rows.extend(rows.map(|it| (key, it)));
    drill.check_ready(target)
}

/// Deletes the copies that would be in the way.
pub(super) fn discard_old_copies(operator: &Operator) -> Result<()> {
    for copy in elements(&read(operator, "smrctl volume ls -o json")?["copies"]) {
        if ["old", "diverged", "aside"].iter().any(|state| copy["state"] == *state) {
            operator.must(&format!(
                "smrctl volume discard {} {} --yes --wait",
                copy["sources"][0], copy["node"]
            ))?;
        }
    }
    Ok(())
}

fn move_data(drill: &mut Drill, target: Target) -> Result<()> {
    let (key, name) = (drill.key(target), name(drill, target));
    if drill.overlap.is_none() {
        discard_old_copies(drill.operator)?;
    }
    let from = drill.judge.containers().into_iter().find(|it| it.service == key).map(|it| it.host);
    let others: Vec<_> = drill.expectation.members.iter().filter(|it| Some(**it) != from).collect();
    let line = format!(
        "smrctl volume move {name} n{} --wait",
        others[target.variant as usize % others.len()]
    );
    // A disturbed move may fail or not. Either way, the judge expects one database with all rows.
    if drill.overlap.is_some() { drill.operator.run(&line).map(drop) } else { drill.must(&line) }
}

pub(super) fn update_standby(operator: &Operator, name: &str) -> Result<()> {
    operator.must(&format!("for i in 1 2 3 4; do smrctl job run {name}/volume.standby --wait && exit; sleep 6; done; false"))
}

/// Updates the standbys of a node's databases, cuts its power, and fails them over.
fn fail_over(step: &mut NodeStep) -> Result<()> {
    let (operator, host) = (step.hosts.operator, step.host);
    discard_old_copies(operator)?;
    let mut names = Vec::new();
    for job in elements(&read(operator, "smrctl job ls -o json")?["items"])
        .filter(|it| it["job"] == "volume.standby")
    {
        let name = format!("{}/{}", job["group"], job["name"]).replace('"', "");
        let is_here = |it: &Value| {
            it["replica"] == format!("{}-1", name.replace('/', "-"))
                && it["node"] == format!("n{host}")
        };
        if elements(&read(operator, "smrctl volume ls -o json")?["items"]).any(is_here) {
            update_standby(operator, &name)?;
            names.push(name);
        }
    }
    operator.by_hand(&format!("Cut the power of n{host}"));
    step.hosts.cut_power(host)?;
    operator.must(&format!("until smrctl node ls | grep 'n{host} .*down'; do sleep 1; done"))?;
    for name in names {
        operator.must(&format!("smrctl volume failover {name} --yes --wait"))?;
    }
    operator.by_hand(&format!("Boot n{host}"));
    step.hosts.rig.join(host)?;
    step.hosts.boot(host)
}
