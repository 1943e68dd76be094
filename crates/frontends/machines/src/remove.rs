//! `machine rm`. All checks run before anything is changed, except that stopped machines are
//! started first: only a running node can report its cluster and its volumes.

mod leave;

use serde_json::Value;
use smr_cli_runtime::{
    args::MachineRmArgs,
    error::Error,
    outcome::{DONE, Outcome},
    prompt,
    settings::Settings,
};

use self::leave::Departure;
use crate::{
    env::close_engine,
    host::{Host, explain, group, keep_records, resolve_all},
    qemu,
    record::{Machine, Machines},
    ssh::{SHORT_TIMEOUT, printable, with_output},
};

/// Prints how much of smr is installed on a host, followed by its node's `node.json`.
const LOOK: &str = "if ! command -v smrmgr >/dev/null; then echo nothing; \
    elif [ -e /var/lib/smr/removed ] || ! systemctl cat smr >/dev/null 2>&1; then echo files; \
    else echo service; fi; cat /var/lib/smr/node.json 2>/dev/null; true";
/// Lists the engine's own volumes, whatever Docker context is current.
const VOLUMES: &str =
    "if command -v dockerd >/dev/null; then docker -H unix:///run/docker.sock volume ls -q; fi";

/// How much of a machine's node is installed on its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Installation {
    /// smr is not installed, or the node has another name and must not be removed.
    Nothing,
    /// Only files are left, from a setup or a removal that did not finish.
    Files,
    Service,
}

fn installation(output: &str, name: &str) -> Installation {
    let (kind, identity) = output.split_once('\n').unwrap_or_default();
    let identity: Value = serde_json::from_str(identity).unwrap_or_default();
    match kind {
        _ if identity["name"].as_str().is_some_and(|own| own != name) => Installation::Nothing,
        "service" => Installation::Service,
        "files" => Installation::Files,
        _ => Installation::Nothing,
    }
}

/// Runs `machine rm`.
pub(crate) fn run(settings: &Settings, args: &MachineRmArgs) -> Outcome {
    let (printer, timeout) = (settings.printer, args.machines.timeout.0);
    let mut machines = resolve_all(settings, &args.machines.names)?;
    if !args.yes && !args.force {
        prompt::confirm(printer, &question(&machines, args.volumes))?;
    }

    let hosts = log_in(settings, &mut machines, args)?;
    let mut found = Vec::new();
    for host in &hosts {
        let installation = installation(&host.as_root("look for smr", LOOK)?, host.name());
        if installation == Installation::Service && !host.runs_node()? {
            printer.note(format_args!("{}: starting its node to check it", host.name()));
            host.start_node()?;
        }
        found.push((host, installation));
    }

    let mut nodes = Vec::new();
    for (host, _) in found.iter().filter(|it| it.1 == Installation::Service) {
        match host.wait_for_node(timeout.min(SHORT_TIMEOUT * 3)) {
            Ok(node) => nodes.push((*host, node)),
            Err(_) if may_skip_checks(host.machine(), args) => {}
            Err(err) => return Err(unchecked(&err, host.machine())),
        }
    }

    let running: Vec<&str> = nodes.iter().map(|it| it.0.name()).collect();
    let mut departures: Vec<_> = group(settings, nodes)?.into_iter().map(Departure::new).collect();
    for machine in machines.iter().filter(|it| !running.contains(&it.name.as_str())) {
        let has_no_node =
            found.iter().any(|it| it.0.name() == machine.name && it.1 != Installation::Service);
        if !leave::add_absent(settings, &mut departures, machine) && !has_no_node {
            printer.note(format_args!(
                "note: no cluster that answers has `{0}`; if one still lists it, run `smrctl node rm {0}` there",
                machine.name
            ));
        }
    }

    for departure in departures.iter().filter(|_| args.move_volumes) {
        departure.move_volumes(settings, args)?;
    }
    for host in hosts.iter().filter(|host| qemu::is_virtual(host.machine()) && !args.volumes) {
        require_no_volumes(host, &departures, args)?;
    }
    for departure in &departures {
        departure.check(args)?;
    }

    // Ask even with `--force` before deleting a cluster that has a context. Users often run
    // `rm --force $(smrctl machine ls -q)` to clean up disposable machines, but that list also
    // includes the machines of the current context's cluster.
    let mut ending = departures.iter().flat_map(Departure::ending_hosts);
    if args.force && !args.yes && ending.any(|host| host.machine().context.is_some()) {
        prompt::confirm(printer, &question(&machines, args.volumes))?;
    }

    keep_records(settings, &hosts)?;
    for departure in &departures {
        departure.run(settings, args)?;
    }

    // Delete the records last, so that the names still resolve if the command is interrupted and
    // run again.
    for (host, installation) in found {
        if !qemu::is_virtual(host.machine()) && installation != Installation::Nothing {
            uninstall(settings, host, args.volumes, args.force || running.contains(&host.name()))?;
        }
    }
    for departure in &departures {
        departure.remove_contexts(settings, &hosts)?;
    }
    delete_records(settings, &machines, &hosts)?;
    Ok(DONE)
}

/// Fails if deleting the disk of a virtual machine would lose data.
fn require_no_volumes(
    host: &Host,
    departures: &[Departure<'_>],
    args: &MachineRmArgs,
) -> Result<(), Error> {
    let mut volumes = host.as_root("list the volumes", VOLUMES)?;
    for departure in departures {
        if args.move_volumes {
            let moved = departure.old_copies(host)?;
            let kept = volumes
                .lines()
                .filter(|it| !moved.iter().any(|old| old == it) && !it.ends_with(".smr.copier"));
            volumes = kept.flat_map(|it| [it, "\n"]).collect();
        }
        volumes += &departure.host_directories(host)?;
    }

    if !volumes.trim().is_empty() {
        let message = format!("the disk of `{}` has volumes; nothing was removed", host.name());
        let hint = "copy the data with `smrctl machine scp`, then use `--volumes` to delete it";
        return Err(with_output(message, &volumes, hint));
    }
    Ok(())
}

/// Also cuts the power of virtual machines, and closes the connections to the engines.
fn delete_records(settings: &Settings, machines: &[Machine], hosts: &[Host]) -> Result<(), Error> {
    let printer = settings.printer;
    for machine in machines {
        let name = &machine.name;
        if qemu::is_virtual(machine) {
            qemu::cut_power(settings, machine)?;
        } else if hosts.iter().all(|host| host.name() != name) {
            printer.note(format_args!(
                "note: smr stays installed on `{name}`; `smrmgr uninstall` removes it there"
            ));
        }
        close_engine(settings, machine);
        Machines::open(settings).remove(name)?;
        printer.line(format_args!("{name} is removed"))?;
    }
    Ok(())
}

fn question(machines: &[Machine], deletes_volumes: bool) -> String {
    let names: Vec<&str> = machines.iter().map(|machine| machine.name.as_str()).collect();
    let disks = if machines.iter().any(qemu::is_virtual) {
        "Virtual machines are deleted with their disks. "
    } else {
        ""
    };
    let volumes = if deletes_volumes {
        "Volumes are deleted, with their data."
    } else {
        "No volume is deleted."
    };
    format!(
        "If no other node remains, the cluster is deleted too, with its definitions and secrets.\n\
         {disks}{volumes}\nRemove {}?",
        names.join(", ")
    )
}

/// Boots the virtual machines, and logs in to all machines that answer.
fn log_in(
    settings: &Settings,
    machines: &mut [Machine],
    args: &MachineRmArgs,
) -> Result<Vec<Host>, Error> {
    let mut booted = Vec::new();
    for machine in machines.iter_mut() {
        let is_off = qemu::check_running(settings, machine).is_err();
        booted.push(if !is_off {
            Ok(())
        } else if args.force && args.volumes {
            Err(qemu::stopped(&machine.name))
        } else {
            qemu::power_on(settings, machine)
        });
    }
    let mut hosts = Vec::new();
    for (machine, booted) in machines.iter().zip(booted) {
        let may_skip = may_skip_checks(machine, args);
        let open = if may_skip { Host::open } else { Host::open_when_booted };
        match booted.and_then(|()| open(settings, machine, &args.machines)) {
            Ok(host) => hosts.push(host),
            Err(_) if may_skip => {}
            Err(err) => return Err(unchecked(&err, machine)),
        }
    }
    Ok(hosts)
}

/// Returns whether a machine may be removed without checks. A virtual machine needs `--volumes` as
/// well as `--force`, because its disk is deleted, whereas a host keeps its data.
fn may_skip_checks(machine: &Machine, args: &MachineRmArgs) -> bool {
    args.force && (args.volumes || !qemu::is_virtual(machine))
}

fn unchecked(err: &Error, machine: &Machine) -> Error {
    let hint = if qemu::is_virtual(machine) {
        "`--force --volumes` deletes it with whatever its disk holds"
    } else {
        "if the machine is gone for good or its node is broken, use `--force`"
    };
    explain(err, format!("cannot check `{}`; nothing was removed", machine.name), hint)
}

/// Uninstalls smr. Without `force`, `smrmgr` refuses if the node's cluster has other members.
fn uninstall(settings: &Settings, host: &Host, volumes: bool, force: bool) -> Result<(), Error> {
    // Reset the Docker context, or `docker` would keep pointing at the removed node's socket.
    let unset = "PATH=$PATH:/usr/local/bin; smrctl env --default --unset >/dev/null 2>&1";
    host.connection.run(unset, None, SHORT_TIMEOUT)?;
    let (volumes, force) =
        (if volumes { " --volumes" } else { "" }, if force { " --force" } else { "" });
    let script =
        format!("{unset}; systemctl stop smr 2>/dev/null; smrmgr uninstall{volumes}{force}");
    let output = host.connection.run_as_root(&script, SHORT_TIMEOUT * 10)?;
    for line in host.connection.check("uninstall smr", output)?.lines().take(20) {
        settings.printer.note(format_args!("{}: {}", host.name(), printable(line)));
    }
    // `smrmgr` deletes only volumes with smr's labels. Other volumes may predate the node, so they
    // are only listed.
    let left = host.as_root("list the volumes", VOLUMES).unwrap_or_default();
    if !left.trim().is_empty() {
        let left = printable(&left.split_whitespace().collect::<Vec<_>>().join(" "));
        let name = host.name();
        settings.printer.note(format_args!(
            "{name}: volumes on the host, which `docker volume rm` deletes: {left}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_another_name_is_left_alone() {
        for (output, expected) in [
            ("service\n{\n\"name\": \"a\"}", Installation::Service),
            ("service\n{\"name\":\"b\"}", Installation::Nothing),
            ("files\n{\"name\":\"b\"}", Installation::Nothing),
            ("files\n", Installation::Files),
            ("nothing\n", Installation::Nothing),
            ("", Installation::Nothing),
        ] {
            assert_eq!(installation(output, "a"), expected, "{output}");
        }
    }
}
