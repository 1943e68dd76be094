//! `machine ls`: the machines with a local record, and the other nodes of the context's cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant},
};

use smr_cli_runtime::{
    args::{MachineLsArgs, Output},
    error::Error,
    outcome::{DONE, Outcome},
    output::Table,
    settings::Settings,
};
use smr_model::Health;
use smr_wire::{ClusterStatus, NodeView, RaftRole};

use crate::{
    env::{docker_host, engine_socket, renew_credentials},
    host::Host,
    node_api::{Api, api_address, first_answer, is_node_of, is_restricted, saved_credentials},
    power::was_powered_off,
    qemu,
    record::{Machine, Machines},
    ssh::{Connection, printable},
};

/// The same columns as in docker-machine. Their lower-case names are the JSON and filter keys.
const COLUMNS: [&str; 8] =
    ["NAME", "ACTIVE", "DRIVER", "STATE", "URL", "SWARM", "DOCKER", "ERRORS"];
const FILTERS: [&str; 4] = ["name", "driver", "state", "swarm"];

#[derive(Debug, Default, PartialEq, Eq)]
struct Row {
    name: String,
    is_active: bool,
    driver: String,
    state: &'static str,
    url: String,
    swarm: &'static str,
    docker: String,
    errors: String,
}

impl Row {
    fn of_machine(machine: &Machine, state: &'static str, errors: String) -> Self {
        Self {
            name: machine.name.clone(),
            driver: machine.driver.clone(),
            state,
            errors,
            ..Self::default()
        }
    }

    /// Builds the row for `node`. `nodes` lists all nodes of its cluster.
    fn of_node(node: &NodeView, nodes: &[NodeView]) -> Self {
        let status = &node.status;
        let driver = node.machine.as_ref().map_or("none", |access| &access.driver).to_owned();
        let row = Self { name: status.name.clone(), driver, state: "Stopped", ..Self::default() };
        if node
            .health
            .as_ref()
            .is_some_and(|it| it.state == Health::Down && !it.is_down_by_engine())
        {
            return row;
        }
        let swarm = match node.raft {
            _ if nodes.len() == 1 => "",
            _ if node.leader => "leader",
            Some(RaftRole::Voter) => "voter",
            _ => "worker",
        };
        let errors = if !nodes.iter().any(|node| node.leader) {
            "the cluster has no leader".to_owned()
        } else if status.engine_ready {
            String::new()
        } else {
            format!("Docker does not answer: {}", status.engine_message)
        };
        let api = node.member.as_ref().map(|member| &member.api).filter(|api| !api.is_empty());
        let url = api.map(|api| docker_host(api)).unwrap_or_default();
        Self { state: "Running", url, swarm, docker: status.engine.clone(), errors, ..row }
    }

    fn cells(&self) -> [String; 8] {
        let version = self.docker.rsplit(' ').next().filter(|version| !version.is_empty());
        let docker = version.map_or_else(|| "Unknown".to_owned(), |version| format!("v{version}"));
        let active = if self.is_active { "*" } else { "-" };
        [&self.name, active, &self.driver, self.state, &self.url, self.swarm, &docker, &self.errors]
            .map(printable)
    }

    /// As in Docker, filters with the same key are alternatives, and a row must match every key.
    fn matches(&self, filters: &[(&str, &str)]) -> bool {
        let is_met = |&(key, value): &(&str, &str)| match key {
            "name" => self.name.contains(value),
            "driver" => self.driver == value,
            "state" => self.state.eq_ignore_ascii_case(value),
            _ => self.swarm == value,
        };
        filters.iter().all(|(key, _)| filters.iter().filter(|it| it.0 == *key).any(is_met))
    }
}

/// Runs `machine ls`.
pub(crate) fn run(settings: &Settings, args: &MachineLsArgs) -> Outcome {
    let filters = args.filters.iter().map(|text| {
        text.split_once('=').filter(|(key, _)| FILTERS.contains(key)).ok_or_else(|| {
            let hint = "use `name=`, `driver=`, `state=` or `swarm=` with a value";
            Error::usage(format!("invalid filter `{text}`"), hint)
        })
    });
    let filters = filters.collect::<Result<Vec<_>, _>>()?;
    let output = if args.quiet { Output::Name } else { args.output.output };
    let needs_state =
        output != Output::Name || filters.iter().any(|it| matches!(it.0, "state" | "swarm"));
    let mut rows = collect(settings, needs_state, args.timeout.0)?;
    rows.retain(|row| row.matches(&filters));
    if output == Output::Name {
        keep_machines(settings, &mut rows);
    }
    let current = std::env::var("DOCKER_HOST").unwrap_or_default();
    for row in rows.iter_mut().filter(|_| !current.is_empty()) {
        let is_engine =
            |path| engine_socket(settings, &row.name).is_ok_and(|it| it.as_os_str() == path);
        row.is_active =
            current == row.url || current.strip_prefix("unix://").is_some_and(is_engine);
    }
    let printer = settings.printer;
    let object = |row: &Row| COLUMNS.map(str::to_lowercase).into_iter().zip(row.cells()).collect();
    let objects = || serde_json::json!({ "items": rows.iter().map(object).collect::<Vec<serde_json::Value>>() });
    match output {
        Output::Name => printer.lines(rows.iter().map(|row| printable(&row.name)))?,
        Output::Json => printer.json(&objects())?,
        Output::Yaml => printer.yaml(&objects())?,
        Output::Table | Output::Wide => {
            let mut table = Table::new(COLUMNS);
            for row in &rows {
                table.plain_row(row.cells());
            }
            printer.table(&table)?;
        }
    }
    Ok(DONE)
}

/// Returns the names of the machines that have an SSH destination.
pub(crate) fn names(settings: &Settings) -> Result<Vec<String>, Error> {
    let mut rows = collect(settings, false, Duration::ZERO)?;
    keep_machines(settings, &mut rows);
    Ok(rows.into_iter().map(|row| row.name).collect())
}

/// Drops the rows of nodes without an SSH destination, on which no `machine` command can act.
fn keep_machines(settings: &Settings, rows: &mut Vec<Row>) {
    for row in rows.extract_if(.., |row| row.driver == "none") {
        let name = printable(&row.name);
        settings
            .printer
            .note(format_args!("note: skipping `{name}`, which has no SSH destination"));
    }
}

/// Queries all machines and the cluster in parallel, and returns the rows sorted by name.
fn collect(settings: &Settings, needs_state: bool, timeout: Duration) -> Result<Vec<Row>, Error> {
    let began = Instant::now();
    let machines = Machines::open(settings).list()?;
    let shared = Arc::new(settings.with_contexts(settings.contexts.dir()));
    let (sender, answers) = mpsc::channel();
    let mut rows = BTreeMap::new();
    for machine in &machines {
        let errors = format!("no answer within {} s", timeout.as_secs());
        let (state, errors) =
            if was_powered_off(machine) { ("Stopped", String::new()) } else { ("Timeout", errors) };
        rows.insert(machine.name.clone(), Row::of_machine(machine, state, errors));
        let (settings, machine, sender) = (Arc::clone(&shared), machine.clone(), sender.clone());
        // The threads are not joined: one that misses the timeout ends when the process exits.
        if needs_state {
            thread::spawn(move || drop(sender.send(probe(&settings, &machine))));
        }
    }
    drop(sender);

    let mut awaited: BTreeSet<String> = rows.keys().cloned().collect();
    if settings.context.is_some() || settings.contexts.current_name()?.is_some() {
        let api = Api(settings.context()?);
        match settings.responding_url().and_then(|url| api.at(&url)?.nodes()) {
            Ok(nodes) => {
                for node in &nodes {
                    let name = &node.status.name;
                    match machines.iter().find(|machine| machine.name == *name) {
                        None => drop(rows.insert(name.clone(), Row::of_node(node, &nodes))),
                        // This computer may have no way to a restricted worker's API.
                        Some(machine) if is_node_of(machine, node) => {
                            if node.member.as_ref().is_some_and(|member| member.restricted) {
                                rows.insert(name.clone(), worker_row(settings, machine, node, &nodes));
                                awaited.remove(name);
                            }
                        }
                        Some(_) => settings.printer.note(format_args!(
                            "note: the node `{name}` of the context's cluster is not the machine of that name"
                        )),
                    }
                }
            }
            Err(err) if machines.is_empty() => return Err(err),
            Err(err) => settings
                .printer
                .note(format_args!("note: only this computer's machines are listed: {err}")),
        }
    }
    while !awaited.is_empty()
        && let Ok(row) = answers.recv_timeout(timeout.saturating_sub(began.elapsed()))
    {
        if awaited.remove(&row.name) {
            rows.insert(row.name.clone(), row);
        }
    }
    Ok(rows.into_values().collect())
}

/// Describes a restricted worker without asking it. The cluster does not know the address of its API, so the row
/// has the one that `machine env` prints.
fn worker_row(settings: &Settings, machine: &Machine, node: &NodeView, nodes: &[NodeView]) -> Row {
    let row = Row { driver: machine.driver.clone(), ..Row::of_node(node, nodes) };
    let saved = Machines::open(settings).credentials(&machine.name).ok().flatten();
    let address = saved.map(|it| it.api_url().to_owned()).or_else(|| api_address(machine));
    match address {
        Some(address) if row.state == "Running" => Row { url: docker_host(&address), ..row },
        _ => row,
    }
}

fn probe(settings: &Settings, machine: &Machine) -> Row {
    let row = |state, errors| Row::of_machine(machine, state, errors);
    if qemu::is_virtual(machine) && !qemu::is_running(settings, machine) {
        return row("Stopped", String::new());
    }
    let describe = |(api, status): (Api, ClusterStatus)| {
        let url = docker_host(api.0.api_url());
        // A restricted worker lists no nodes.
        if is_restricted(&status) {
            let docker = api.call(async |client| client.version().await)?.engine;
            return Ok(Row { url, swarm: "worker", docker, ..row("Running", String::new()) });
        }
        let nodes = api.nodes()?;
        let node = nodes.iter().find(|node| node.status.name == machine.name);
        let node = node.ok_or_else(|| Error::machine("the node has not reported yet", ""))?;
        // The node has just answered, so ignore the health that the leader last recorded for it.
        let seen = Row::of_node(&NodeView { health: None, ..node.clone() }, &nodes);
        Ok::<_, Error>(Row { driver: machine.driver.clone(), url, ..seen })
    };
    let saved = first_answer(saved_credentials(settings, machine), &machine.name);
    if let Ok(row) = saved.and_then(describe) {
        return row;
    }
    // Disable password prompts: `machine ls` probes several machines in parallel.
    let mut batch = machine.clone();
    batch.ssh_options.insert(0, "-oBatchMode=yes".to_owned());
    let login = Connection::open(settings, &batch).map(Host::new);
    let host = match login.and_then(|host| Ok(host.runs_node()?.then_some(host))) {
        Ok(Some(host)) => host,
        Ok(None) => return row("Stopped", String::new()),
        Err(_) if was_powered_off(machine) => return row("Stopped", String::new()),
        Err(err) => return row("Error", err.to_string()),
    };
    let script = r#"[ "$(id -u)" = 0 ] || sudo -k -n true"#;
    if !host.connection.run(script, None, crate::ssh::SHORT_TIMEOUT).is_ok_and(|it| it.code == 0) {
        return row(
            "Running",
            format!("no valid certificate; run `smrctl machine env {}`", machine.name),
        );
    }
    let found = renew_credentials(settings, &host).and_then(describe);
    found.unwrap_or_else(|err| row("Running", err.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_api::tests::node;

    fn rows(nodes: &[NodeView]) -> Vec<String> {
        nodes.iter().map(|node| Row::of_node(node, nodes).cells().join("|")).collect()
    }

    #[test]
    fn nodes_are_shown_in_the_columns_of_docker_machine() {
        let mut nodes = [1, 2, 3].map(|id| node(id, &format!("n{id}"), ""));
        nodes[0].leader = true;
        nodes[0].member.as_mut().unwrap().api = "https://192.0.2.1:1443".into();
        (nodes[1].status.engine_ready, nodes[1].status.engine_message) = (false, "\x1b[2J".into());
        nodes[2].health.as_mut().unwrap().state = Health::Down;
        assert_eq!(
            rows(&nodes),
            [
                "n1|-|none|Running|tcp://192.0.2.1:1443|leader|v28.5.2|",
                "n2|-|none|Running||worker|v28.5.2|Docker does not answer: ?[2J",
                "n3|-|none|Stopped|||Unknown|",
            ]
        );
        assert_eq!(rows(&nodes[..1]), ["n1|-|none|Running|tcp://192.0.2.1:1443||v28.5.2|"]);
        assert!(rows(&nodes[1..])[0].ends_with("|the cluster has no leader"));
    }

    #[test]
    fn filters_of_one_key_are_alternatives() {
        let row = Row { name: "web-1".into(), state: "Stopped", ..Row::default() };
        assert!(row.matches(&[("state", "running"), ("state", "stopped"), ("name", "web")]));
        assert!(!row.matches(&[("state", "Stopped"), ("name", "db")]));
    }
}
