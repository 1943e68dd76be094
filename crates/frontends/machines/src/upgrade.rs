//! `machine restart` and `machine upgrade`. Machines are drained, rebooted or upgraded, and resumed
//! one at a time. Each must pass the health gate of `smrctl upgrade` before the next one begins.

use std::time::Duration;

use smr_cli_runtime::{
    args::{MachineNames, MachineRestartArgs, MachineUpgradeArgs},
    error::Error,
    outcome::{DONE, Outcome},
    prepare::{Plan, Task},
    settings::Settings,
};
use smr_ctl::upgrade::gate::{Baseline, CurrentState, Verdict};
use smr_model::Health;
use smr_wire::ReplicaQuery;

use crate::{
    add::run_plan,
    drain::{awaits_resume, drain, resume},
    host::{Host, explain, poll, resolve_all},
    list,
    node_api::{Api, managing_api},
    power::{self, shut_down},
    qemu,
    quorum::Survey,
    record::Machine,
    ssh::{SHORT_TIMEOUT, printable},
};

/// Prints a value that changes with every boot. `boot_id` alone is not enough, because a machine
/// that is a container may report its host's `boot_id`.
const BOOT_ID: &str =
    "cat /proc/sys/kernel/random/boot_id && systemctl show -p UserspaceTimestampMonotonic";

/// Runs `machine restart`.
pub(crate) fn restart(settings: &Settings, args: &MachineRestartArgs) -> Outcome {
    one_at_a_time(settings, args, &args.machines.names, None)
}

/// Runs `machine upgrade`.
pub(crate) fn upgrade(settings: &Settings, args: &MachineUpgradeArgs) -> Outcome {
    let task = if args.system { Task::UpgradeSystem } else { Task::UpgradeDocker };
    let mut names = args.restart.machines.names.clone();
    if names.is_empty() {
        names = list::names(settings)?;
    }
    one_at_a_time(settings, &args.restart, &names, Some(task))
}

fn one_at_a_time(
    settings: &Settings,
    args: &MachineRestartArgs,
    names: &[String],
    task: Option<Task>,
) -> Outcome {
    let machines = resolve_all(settings, names)?;
    for (index, machine) in machines.iter().enumerate() {
        maintain(settings, args, machine, task).inspect_err(|_| {
            let rest: Vec<&str> = machines[index + 1..].iter().map(|it| it.name.as_str()).collect();
            if !rest.is_empty() {
                settings.printer.note(format_args!("note: left unchanged: {}", rest.join(", ")));
            }
        })?;
    }
    Ok(DONE)
}

/// Upgrades a machine, or reboots it if there is no task.
fn maintain(
    settings: &Settings,
    args: &MachineRestartArgs,
    machine: &Machine,
    task: Option<Task>,
) -> Result<(), Error> {
    let (name, timeout) = (&machine.name, args.machines.timeout.0);
    let start = || {
        let (names, sudo) = (vec![name.clone()], args.machines.sudo.clone());
        power::start(settings, &MachineNames { names, sudo, ..args.machines }).map(drop)
    };
    if qemu::check_running(settings, machine).is_err() {
        return if task.is_some() { Err(qemu::stopped(name)) } else { start() };
    }

    let host = Host::open(settings, machine, &args.machines)?;
    host.connection.become_root()?;
    if !host.runs_node()? {
        if task.is_some() {
            return Err(qemu::stopped(name));
        }
        drop(reboot(settings, host, &args.machines)?);
        return start();
    }

    let (api, status) = host.wait_for_node(timeout.min(SHORT_TIMEOUT))?;
    let api = managing_api(settings, name, api, &status);
    // An interrupted run may have installed everything and still left the node drained.
    let is_unfinished =
        api.nodes()?.iter().any(|it| it.status.id == status.node && awaits_resume(it));
    if !is_unfinished && task.is_some_and(|task| is_up_to_date(&host, task, timeout)) {
        return settings.printer.line(format_args!("{name} is up to date"));
    }

    let credentials = host.credentials()?;
    let survey = api.survey()?;
    let id = status.node;
    let baseline = baseline(&api, &survey, id)?;
    let mut lines = baseline.restart_blockers();
    lines.extend((!survey.has_quorum).then(|| "the cluster has no quorum".to_owned()));
    if !lines.is_empty() && !args.force {
        let hint = Some("start the other voters first, or use `--force`".to_owned());
        return Err(Error::Machine {
            message: format!("`{name}` cannot be restarted now"),
            lines,
            hint,
        });
    }

    let changed = || {
        if survey.has_quorum {
            drain(settings, &api, &survey, &[id], timeout)?;
        }
        let (host, result) = change(settings, host, task, &args.machines)?;
        // Reuse the credentials, so that the user is not asked for the sudo password again.
        let (api, status) = poll(timeout, &mut || Ok(host.connect(&credentials)))?;
        let api = managing_api(settings, name, api, &status);
        if survey.has_quorum {
            resume(&api, id, timeout)?;
            wait_until_healthy(&api, &baseline, timeout)?;
        }
        Ok(result)
    };
    let result = changed().map_err(|err| {
        let hint = format!(
            "fix the cause and run the command again; `smrctl machine start {name}` ends the drain"
        );
        explain(&err, format!("the maintenance of `{name}` did not finish"), &hint)
    })?;
    settings.printer.line(format_args!("{name} {result}"))
}

/// Returns whether apt has nothing to install and the running engine is the installed version, in
/// which case the drain can be skipped. Always returns `false` with other package managers.
fn is_up_to_date(host: &Host, task: Task, timeout: Duration) -> bool {
    let script = "apt-get -qq --error-on=any update && apt-get -s --with-new-pkgs upgrade && \
        ! readlink /proc/$(systemctl show --value -p MainPID docker)/exe | grep -q deleted && \
        if [ -e /run/reboot-required ]; then echo Reboot; fi";
    let output = host.connection.run_as_root(script, timeout);
    output.is_ok_and(|output| output.code == 0 && !has_work(&output.stdout, task))
}

/// Returns whether the output of a simulated `apt-get` run shows work for `task`.
fn has_work(simulation: &str, task: Task) -> bool {
    let mut packages = simulation.lines().filter_map(|line| line.strip_prefix("Inst "));
    if task == Task::UpgradeSystem {
        return packages.next().is_some() || simulation.ends_with("Reboot\n");
    }
    packages
        .any(|it| ["docker", "containerd", "runc", "moby"].iter().any(|name| it.starts_with(name)))
}

/// Upgrades or reboots a drained machine. Its node is restarted in either case. Returns the host
/// and the text for the result line.
fn change(
    settings: &Settings,
    host: Host,
    task: Option<Task>,
    args: &MachineNames,
) -> Result<(Host, String), Error> {
    let Some(task) = task else {
        return Ok((reboot(settings, host, args)?, "is restarted".to_owned()));
    };
    let plan = Plan { task, name: host.name().to_owned(), ..Plan::default() };
    let facts = run_plan(&host.connection, &plan)?;
    let result = format!("runs Docker {}", printable(&facts.docker));
    if facts.needs_reboot && task == Task::UpgradeSystem {
        return Ok((reboot(settings, host, args)?, result));
    }
    // Restart the node, because the health gate accepts only status reported after a restart.
    host.as_root("restart the node", "systemctl --no-block restart smr")?;
    Ok((host, result))
}

/// Reboots a host, and logs in again once it has booted.
fn reboot(settings: &Settings, host: Host, args: &MachineNames) -> Result<Host, Error> {
    let boot_id = |host: &Host| {
        host.connection
            .check("read the boot id", host.connection.run(BOOT_ID, None, SHORT_TIMEOUT)?)
    };
    let (machine, before) = (host.machine().clone(), boot_id(&host)?);
    settings.printer.note(format_args!("{}: rebooting", machine.name));
    shut_down(&host, "reboot")?;
    drop(host);
    poll(args.timeout.0, &mut || {
        Ok(Host::open(settings, &machine, args).and_then(|host| {
            if boot_id(&host)? == before {
                return Err(Error::machine(format!("`{}` has not rebooted", machine.name), ""));
            }
            Ok(host)
        }))
    })
}

fn current_state(api: &Api, id: u64, is_stale: bool) -> Result<CurrentState, Error> {
    api.call(async |client| {
        let client = client.with_stale_reads(is_stale);
        Ok::<_, Error>(CurrentState {
            program: client.program(&id.to_string()).await?,
            nodes: client.nodes().await?.items,
            cluster: client.cluster().await?,
            replicas: client.replicas(&ReplicaQuery::default()).await?.items,
        })
    })
}

fn baseline(api: &Api, survey: &Survey, id: u64) -> Result<Baseline, Error> {
    let CurrentState { program, nodes, mut cluster, mut replicas } = current_state(api, id, true)?;
    for info in cluster.members.iter_mut().filter(|info| !survey.up.contains(&info.member.id)) {
        info.health = Some(Health::Down);
    }
    replicas.retain(|replica| replica.node_id == id);
    let node = nodes.into_iter().find(|node| node.status.id == id);
    let node = node.ok_or_else(|| Error::machine("the node has not reported yet", "try again"))?;
    Ok(Baseline { node, program, cluster, replicas })
}

fn wait_until_healthy(api: &Api, baseline: &Baseline, timeout: Duration) -> Result<(), Error> {
    poll(timeout, &mut || {
        Ok(current_state(api, baseline.node.status.id, false).and_then(|now| {
            let missing = match baseline.verdict(&now, &baseline.program.sha256) {
                Verdict::Healthy { .. } => return Ok(()),
                Verdict::Waiting(missing) => missing,
                Verdict::RolledBack(why) => vec![why],
            };
            Err(Error::WaitTimeout {
                what: "healthy".to_owned(),
                seconds: timeout.as_secs(),
                missing,
            })
        }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_packages_of_the_task_are_a_reason_to_drain() {
        let kept = "The following packages have been kept back:\n  docker.io\n";
        for (simulation, for_docker, for_system) in [
            (kept, false, false),
            ("Inst libc6 [1] (2 Debian [amd64])\n", false, true),
            ("Inst containerd.io [1] (2 Docker [amd64])\n", true, true),
            ("0 upgraded\nReboot\n", false, true),
        ] {
            assert_eq!(has_work(simulation, Task::UpgradeDocker), for_docker, "{simulation}");
            assert_eq!(has_work(simulation, Task::UpgradeSystem), for_system, "{simulation}");
        }
    }
}
