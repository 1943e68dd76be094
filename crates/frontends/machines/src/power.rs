//! `machine stop` and `machine start`.

use std::time::Duration;

use smr_cli_runtime::{
    args::{MachineNames, MachineStopArgs},
    error::Error,
    outcome::{DONE, Outcome},
    settings::Settings,
};
use smr_model::{Availability, Health};

use crate::{
    drain::{drain, resume},
    host::{Group, Host, explain, group, keep_records, poll, resolve_all, stop_nodes},
    node_api::is_node_of,
    qemu,
    quorum::Stop,
    record::{Machine, Machines},
    ssh::{SHORT_TIMEOUT, printable},
};

/// The key in `driver_data` for a machine's state, which only this computer tracks.
const STATE: &str = "state";
/// The host was powered off, so it is expected to be unreachable.
const POWERED_OFF: &str = "off";
/// The node was started while its cluster had no quorum, so it may still be drained. The
/// `machine start` that restores the quorum also resumes this node.
const AWAITS_QUORUM: &str = "waiting";

/// Returns whether `machine stop --power-off` was the last command for a host.
pub(crate) fn was_powered_off(machine: &Machine) -> bool {
    machine.driver_data.get(STATE).is_some_and(|state| state == POWERED_OFF)
}

fn set_state(settings: &Settings, name: &str, state: Option<&str>) -> Result<(), Error> {
    let machines = Machines::open(settings);
    let Some(mut machine) = machines.load(name)? else { return Ok(()) };
    if machine.driver_data.remove(STATE).as_deref() == state {
        return Ok(());
    }
    machine.driver_data.extend(state.map(|state| (STATE.to_owned(), state.to_owned())));
    machines.save(&machine)
}

/// Runs `machine stop`.
pub(crate) fn stop(settings: &Settings, args: &MachineStopArgs) -> Outcome {
    let timeout = args.machines.timeout.0;
    let (hosts, unreachable) = log_in(settings, args)?;

    let (mut running, mut nodes) = (Vec::new(), Vec::new());
    for host in &hosts {
        host.connection.become_root()?;
        if !host.runs_node()? {
            continue;
        }
        running.push(host);
        match host.wait_for_node(timeout.min(SHORT_TIMEOUT)) {
            Ok(node) => nodes.push((host, node)),
            Err(_) if args.force => {}
            Err(err) => {
                let message = format!("cannot drain `{}`; nothing was stopped", host.name());
                return Err(explain(&err, message, "`--force` stops it without a drain"));
            }
        }
    }

    let groups = group(settings, nodes)?;
    for group in &groups {
        if !args.force && group.survey.stop(&group.ids) == Stop::LosesQuorum {
            return Err(loses_quorum(group));
        }
    }

    keep_records(settings, &hosts)?;
    let mut drained = Vec::new();
    for group in &groups {
        if prepare_stop(settings, group, args)? {
            drained.extend(group.hosts.iter().map(|host| host.name()));
        }
    }
    stop_nodes(&running)?;
    power_down(settings, args, &hosts, &drained)?;
    stop_unreachable(settings, &unreachable)
}

/// Returns the hosts that answer and, with `--force`, the machines that do not. Skips stopped ones.
fn log_in(settings: &Settings, args: &MachineStopArgs) -> Result<(Vec<Host>, Vec<Machine>), Error> {
    let printer = settings.printer;
    let (mut hosts, mut unreachable) = (Vec::new(), Vec::new());
    for machine in resolve_all(settings, &args.machines.names)? {
        let name = &machine.name;
        if qemu::is_virtual(&machine) && !qemu::is_running(settings, &machine) {
            printer.line(format_args!("{name} is already stopped"))?;
            continue;
        }
        match Host::open(settings, &machine, &args.machines) {
            Ok(host) => hosts.push(host),
            Err(_) if was_powered_off(&machine) => {
                printer.line(format_args!("{name} is already stopped"))?;
            }
            Err(_) if args.force => unreachable.push(machine),
            Err(err) => {
                let hint =
                    "`--force` stops the other machines, and cuts the power of a virtual one";
                return Err(explain(
                    &err,
                    format!("cannot reach `{name}`; nothing was stopped"),
                    hint,
                ));
            }
        }
    }
    Ok((hosts, unreachable))
}

/// Powers off virtual machines, and with `--power-off` the others too. Reports each host as stopped.
fn power_down(
    settings: &Settings,
    args: &MachineStopArgs,
    hosts: &[Host],
    drained: &[&str],
) -> Result<(), Error> {
    let (printer, timeout) = (settings.printer, args.machines.timeout.0);
    for host in hosts {
        let is_virtual = qemu::is_virtual(host.machine());
        let is_cut = args.power_off && !is_virtual;
        set_state(settings, host.name(), is_cut.then_some(POWERED_OFF))?;
        if is_cut {
            printer.note(format_args!(
                "{}: only its console or power button can start it again",
                host.name()
            ));
        }
        if is_virtual || is_cut {
            shut_down(host, "poweroff")?;
        } else if drained.contains(&host.name()) {
            printer.line(format_args!("{} is stopped", host.name()))?;
        } else {
            printer
                .line(format_args!("{} is stopped; any containers keep running", host.name()))?;
        }
    }

    for machine in hosts.iter().map(Host::machine) {
        if qemu::is_virtual(machine) {
            qemu::wait_until_off(settings, machine, timeout, args.force)?;
        }
        if qemu::is_virtual(machine) || args.power_off {
            printer.line(format_args!("{} is stopped", machine.name))?;
        }
    }
    Ok(())
}

/// Cuts the power of virtual machines. Any other machine cannot be stopped, which is an error.
fn stop_unreachable(settings: &Settings, unreachable: &[Machine]) -> Outcome {
    let printer = settings.printer;
    let mut outcome = Ok(DONE);
    for machine in unreachable {
        if qemu::is_virtual(machine) {
            qemu::cut_power(settings, machine)?;
            printer.line(format_args!("{} is stopped; its power was cut", machine.name))?;
        } else {
            let message = format!("`{}` was not stopped, because it does not answer", machine.name);
            outcome = Err(Error::machine(message, ""));
        }
    }
    outcome
}

/// Drains the nodes of a group if possible. Returns whether they were drained.
fn prepare_stop(
    settings: &Settings,
    group: &Group<'_>,
    args: &MachineStopArgs,
) -> Result<bool, Error> {
    match group.survey.stop(&group.ids) {
        Stop::Everything | Stop::WithoutQuorum => Ok(false),
        Stop::Drain | Stop::LosesQuorum => {
            match drain(settings, &group.api, &group.survey, &group.ids, args.machines.timeout.0) {
                Err(err) if args.force => {
                    settings.printer.note(format_args!("warning: the drain failed: {err}"));
                    Ok(false)
                }
                result => result.map_err(|err| {
                    let hint =
                        "`--force` stops anyway, and `smrctl machine start NAME` ends the drain";
                    explain(&err, "the drain failed; nothing was stopped".to_owned(), hint)
                }),
            }
        }
    }
}

fn loses_quorum(group: &Group<'_>) -> Error {
    let Group { survey, ids, .. } = group;
    let rest = survey.members().filter(|it| survey.up.contains(&it.id) && !ids.contains(&it.id));
    let rest: Vec<String> = rest.map(|member| printable(&member.name)).collect();
    Error::machine(
        format!("{} would be left without a quorum; nothing was stopped", rest.join(", ")),
        "name all machines of the cluster in one command, move the vote with `smrctl node promote` and `demote`, or \
         use `--force`",
    )
}

/// Runs `systemctl poweroff` or `reboot`. Ignores a lost connection, because the shutdown may close
/// it before the command reports success.
pub(crate) fn shut_down(host: &Host, verb: &str) -> Result<(), Error> {
    host.connection.become_root()?;
    match host.connection.run_as_root(&format!("systemctl --no-block {verb}"), SHORT_TIMEOUT) {
        Ok(output) => host.connection.check(&format!("run `systemctl {verb}`"), output).map(drop),
        Err(_) => Ok(()),
    }
}

/// Runs `machine start`. If one machine fails, the others are still started.
pub(crate) fn start(settings: &Settings, args: &MachineNames) -> Outcome {
    let mut failures = Vec::new();
    let mut keep = |result: Result<(), Error>| result.map_err(|err| failures.push(err)).is_ok();
    let mut machines = resolve_all(settings, &args.names)?;
    // Start all machines before waiting for any node, because the nodes may need each other for a
    // quorum.
    machines.retain_mut(|it| !qemu::is_virtual(it) || keep(qemu::power_on(settings, it)));
    let mut hosts = Vec::new();
    for machine in &machines {
        let host = Host::open_when_booted(settings, machine, args).map_err(|err| {
            if !was_powered_off(machine) {
                return err;
            }
            let hint =
                "start it from its console or with its power button, then run this command again";
            explain(&err, format!("`{}` was powered off", machine.name), hint)
        });
        keep(host.and_then(|host| host.start_node().map(|()| hosts.push(host))));
    }
    let mut nodes = Vec::new();
    for host in &hosts {
        keep(host.wait_for_node(args.timeout.0).map(|node| nodes.push((host, node))));
    }
    for group in group(settings, nodes)? {
        keep(finish_start(settings, &group, args.timeout.0));
    }
    let last = failures.pop();
    for err in failures {
        settings.printer.error_text(&err.report());
    }
    last.map_or(Ok(DONE), Err)
}

fn finish_start(settings: &Settings, group: &Group<'_>, timeout: Duration) -> Result<(), Error> {
    let Group { api, survey, hosts, ids } = group;
    let printer = settings.printer;
    if !survey.has_quorum && !survey.has_enough_voters(&[]) {
        let is_missing = |id| survey.status.voters.contains(id) && !survey.up.contains(id);
        let missing = survey.members().filter(|member| is_missing(&member.id));
        let missing: Vec<String> = missing.map(|member| printable(&member.name)).collect();
        for host in hosts {
            set_state(settings, host.name(), Some(AWAITS_QUORUM))?;
            printer.line(format_args!("{} is running", host.name()))?;
        }
        printer.note(format_args!(
            "note: the cluster has no quorum yet; stopped voters: {}",
            missing.join(", ")
        ));
        return Ok(());
    }
    let mut started: Vec<_> = ids.iter().zip(hosts).map(|(id, it)| (*id, it.name())).collect();
    let (records, nodes) = (Machines::open(settings).list()?, api.nodes()?);
    for machine in &records {
        let is_waiting = machine.driver_data.get(STATE).is_some_and(|it| it == AWAITS_QUORUM);
        let id = nodes.iter().find(|node| is_node_of(machine, node)).map(|node| node.status.id);
        let id = id.filter(|id| is_waiting && survey.up.contains(id) && !ids.contains(id));
        started.extend(id.map(|id| (id, machine.name.as_str())));
    }
    for (id, name) in started {
        poll(timeout, &mut || {
            Ok(api.call(async |client| client.node(&id.to_string()).await).and_then(|node| {
                match node.health.filter(|health| health.state != Health::Ready) {
                    Some(health) => {
                        let why = printable(&health.message);
                        Err(Error::machine(format!("the node of `{name}` is not ready: {why}"), ""))
                    }
                    None => Ok(()),
                }
            }))
        })?;
        let availability = resume(api, id, timeout)?;
        set_state(settings, name, None)?;
        printer.line(format_args!("{name} is running"))?;
        if availability != Availability::Active {
            printer.note(format_args!(
                "note: it gets no replicas until `smrctl node uncordon {name}`"
            ));
        }
    }
    Ok(())
}
