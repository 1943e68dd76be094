//! `smrctl upgrade`: a rolling upgrade of all nodes to a new binary.

pub mod gate;
mod programs;
mod release;

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use smr_cli_runtime::{
    args::{ClusterUpgradeArgs, Output},
    error::{Error, count},
    output::{CellColour, Table},
    settings::Settings,
};
use smr_client::Client;
use smr_model::Health;
use smr_wire::{
    ClusterStatus, Code, NodeView, ProgramInfo, ProgramQuery, ReplicaQuery, TransferRequest,
    TrialEnd,
};
use tokio::time::{Instant, sleep};

use self::gate::{Baseline, CurrentState, Verdict};
pub use self::{
    programs::{Program, elf_machine, find_programs},
    release::{archive_name, download_release, release_url},
};
use crate::{DONE, Outcome, with_progress_note};

/// Upload chunk size in bytes.
const CHUNK_BYTES: usize = 256 * 1024;
/// Poll interval for node state.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Seconds that a node waits beyond this command's timeout before it rolls back on its own.
const ROLLBACK_GRACE_SECS: u64 = 30;
/// Timeout for a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);

/// The planned or completed action for a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    /// The node will be upgraded.
    Upgrade,
    /// The node was upgraded.
    Upgraded,
    /// The node already runs this binary.
    Unchanged,
    /// The node cannot be upgraded.
    Refused,
}

/// A node and its action.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Step {
    node: String,
    leader: bool,
    before: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    before_commit: Option<String>,
    /// The architecture of the node's binary; empty if the node did not answer.
    #[serde(skip_serializing_if = "String::is_empty")]
    machine: String,
    /// The digest of the binary for this node; empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    sha256: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    commit: Option<String>,
    action: Action,
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    seconds: Option<f64>,
}

impl Step {
    /// Returns the version and commit that the node runs now.
    fn running(&self) -> String {
        match &self.version {
            Some(version) => smr_wire::version_label(version, self.commit.as_deref()),
            None => smr_wire::version_label(&self.before, self.before_commit.as_deref()),
        }
    }
}

#[derive(Serialize)]
struct Report<'a> {
    /// The digest of the first binary.
    sha256: &'a str,
    nodes: &'a [Step],
}

/// Runs `smrctl upgrade`.
pub async fn run(settings: &Settings, args: &ClusterUpgradeArgs) -> Outcome {
    if let Some(image) = &args.image {
        return Err(image_error(image));
    }
    let files = if args.files.is_empty() {
        own_release(settings).await?
    } else {
        find_programs(&args.files)?
    };
    let client = settings.client()?;
    let mut steps = plan(&client, &files, &args.nodes).await?;
    if !args.dry_run {
        check(&client, &steps, args.nodes.is_empty()).await?;
        upgrade_all(settings, &client, &files, &mut steps, args.timeout.0).await?;
    }
    print(settings, &files, &steps, args.output.output)?;
    Ok(DONE)
}

/// Downloads this client's release for each architecture of the nodes.
async fn own_release(settings: &Settings) -> Result<Vec<Program>, Error> {
    let url = release_url().ok_or_else(|| {
        Error::usage(
            "this build of smrctl does not know where its release is published",
            "name the new binary: `smrctl upgrade FILE`",
        )
    })?;
    let nodes = settings.client()?.nodes().await?.items;

    let own = smr_wire::program_version();
    if let Some(node) = nodes.iter().find(|it| release::is_later(&it.status.version, own)) {
        let (name, version) = (&node.status.name, &node.status.version);
        return Err(Error::usage(
            format!("`{name}` runs v{version}, which is later than this client's v{own}"),
            "install the latest smrctl first; to return to an earlier version, name its file",
        ));
    }

    let machines = nodes.iter().map(|it| smr_model::platform_arch(&it.status.arch));
    let mut programs = Vec::new();
    for machine in machines.filter(|it| !it.is_empty()).collect::<BTreeSet<_>>() {
        programs.push(download_release(settings.printer, &url, machine).await?);
    }
    Ok(programs)
}

/// Creates the error that explains why nodes cannot be upgraded from an image.
fn image_error(image: &str) -> Error {
    Error::usage(
        format!("cannot upgrade to the image `{image}`: a node cannot replace its own container"),
        "specify a binary: `smrctl upgrade FILE` (a node in a container keeps it until the container is recreated); \
         or, one node at a time: run `smr agent drain --wait`, recreate its container from the image with the same \
         data directory, then run `smrctl node uncordon NODE`",
    )
}

/// Plans the upgrade in order, with the leader last.
async fn plan(client: &Client, files: &[Program], selected: &[String]) -> Result<Vec<Step>, Error> {
    let mut nodes = client.nodes().await?.items;
    for wanted in selected {
        // For an unknown node, this error lists the existing ones.
        client.node(wanted).await?;
    }
    let is_selected = |node: &NodeView| {
        let id = node.status.id.to_string();
        selected.is_empty() || selected.iter().any(|it| *it == node.status.name || *it == id)
    };
    nodes.retain(is_selected);
    nodes.sort_by_key(|node| (node.leader, node.status.id));
    let mut steps = Vec::new();
    for node in nodes {
        let is_down = node.health.as_ref().is_some_and(|health| health.state == Health::Down);
        let mut machine = String::new();
        let (action, message) = match is_down {
            true => (Action::Refused, "the node is down".to_owned()),
            false => match client.program(&node.status.name).await {
                Ok(program) => {
                    machine.clone_from(&program.machine);
                    decide(&program, files)
                }
                // The node is too old to have this route.
                Err(err) if err.code() == Some(Code::NotFound) => (Action::Refused, too_old(&node)),
                Err(err) => (Action::Refused, err.to_string()),
            },
        };
        steps.push(Step {
            node: node.status.name,
            leader: node.leader,
            before: node.status.version,
            before_commit: node.status.commit,
            sha256: file_for(files, &machine).map(|it| it.sha256.clone()).unwrap_or_default(),
            machine,
            version: None,
            commit: None,
            action,
            message,
            seconds: None,
        });
    }
    Ok(steps)
}

fn too_old(node: &NodeView) -> String {
    let version = &node.status.version;
    format!("v{version} does not support remote upgrades: run `smr upgrade FILE` on the machine")
}

fn file_for<'a>(files: &'a [Program], machine: &str) -> Option<&'a Program> {
    files.iter().find(|file| file.machine == machine)
}

fn decide(program: &ProgramInfo, files: &[Program]) -> (Action, String) {
    if let Some(previous) = &program.previous_version {
        return (
            Action::Refused,
            format!("an earlier upgrade from v{previous} is not confirmed yet"),
        );
    }
    let Some(file) = file_for(files, &program.machine) else {
        let missing = || {
            format!(
                "no binary for {}: add one to the command, or specify a release directory",
                program.machine
            )
        };
        return (Action::Refused, program.refused.clone().unwrap_or_else(missing));
    };
    if program.sha256 == file.sha256 {
        return (Action::Unchanged, "already running this binary".to_owned());
    }
    match &program.refused {
        Some(why) => (Action::Refused, why.clone()),
        None => (Action::Upgrade, program.note.clone().unwrap_or_default()),
    }
}

/// Fails before any change if the upgrade could not be completed.
async fn check(client: &Client, steps: &[Step], all: bool) -> Result<(), Error> {
    let refused = steps.iter().filter(|step| step.action == Action::Refused);
    let mut lines: Vec<String> =
        refused.map(|step| format!("{}: {}", step.node, step.message)).collect();
    if lines.is_empty() && all {
        let nodes = client.nodes().await?.items;
        let is_ready = |node: &&NodeView| {
            node.health.as_ref().is_none_or(|health| health.state == Health::Ready)
        };
        let not_ready = nodes.iter().filter(|node| !is_ready(node));
        lines.extend(not_ready.map(|node| format!("{}: the node is down", node.status.name)));
    }
    match lines.is_empty() {
        true => Ok(()),
        false => Err(Error::UpgradeRefused { lines }),
    }
}

async fn upgrade_all(
    settings: &Settings,
    client: &Client,
    files: &[Program],
    steps: &mut [Step],
    timeout: Duration,
) -> Result<(), Error> {
    let total = steps.len();
    for index in 0..total {
        let step = &mut steps[index];
        let label = format!("{} ({} of {total})", step.node, index + 1);
        if step.action == Action::Unchanged {
            settings.printer.note(format_args!("{label}: {}", step.message));
            continue;
        }
        if !step.message.is_empty() {
            settings.printer.note(format_args!("{label}: note: {}", step.message));
        }
        let file = file_for(files, &step.machine).expect("`check` refuses a node without a binary");
        let started = Instant::now();
        match upgrade(settings, client, file, &step.node, &label, timeout).await {
            Ok((program, kept)) => {
                let before = step.running();
                step.version = Some(program.version);
                step.commit = program.commit;
                let seconds = started.elapsed().as_secs_f64();
                settings.printer.note(format_args!(
                    "{label}: {before} -> {} in {seconds:.1} s, {} untouched",
                    step.running(),
                    count(kept, "container"),
                ));
                step.action = Action::Upgraded;
                step.seconds = Some((seconds * 10.0).round() / 10.0);
            }
            Err(failure) => {
                let names = |action| {
                    let found = steps.iter().filter(move |step| step.action == action);
                    found.map(|step| step.node.clone()).collect::<Vec<_>>()
                };
                let (done, mut rest) = (names(Action::Upgraded), names(Action::Upgrade));
                rest.retain(|name| *name != steps[index].node);
                return Err(Error::UpgradeStopped {
                    node: steps[index].node.clone(),
                    state: failure.state,
                    done,
                    rest,
                    missing: failure.missing,
                    source: failure.source,
                });
            }
        }
    }
    Ok(())
}

/// The reason a node was not upgraded, and the state it was left in.
struct UpgradeFailure {
    state: &'static str,
    missing: Vec<String>,
    source: Option<Box<Error>>,
}

impl<E: Into<Error>> From<E> for UpgradeFailure {
    /// Converts an error that occurred before the node was changed.
    fn from(err: E) -> Self {
        let state = "the node was not changed";
        Self { state, missing: Vec::new(), source: Some(Box::new(err.into())) }
    }
}

/// Upgrades one node. Returns its new binary and the number of containers that stayed untouched.
async fn upgrade(
    settings: &Settings,
    client: &Client,
    file: &Program,
    node: &str,
    label: &str,
    timeout: Duration,
) -> Result<(ProgramInfo, usize), UpgradeFailure> {
    let mut before = capture_baseline(client, node).await?;
    if before.cluster.leader == Some(before.node.status.id) && before.cluster.voters.len() > 1 {
        settings.printer.note(format_args!("{label}: transferring leadership"));
        transfer_leadership(client, &before).await?;
        before = capture_baseline(client, node).await?;
    }
    let blockers = before.restart_blockers();
    if !blockers.is_empty() {
        return Err(UpgradeFailure { missing: blockers, ..Error::Unhealthy.into() });
    }
    let size = file.bytes.len();
    let size_text = format!("{:.1} MiB", size as f64 / 1_048_576.0);
    settings.printer.note(format_args!("{label}: sending {size_text}"));
    let binary = file.bytes.clone();
    let chunks = (0..size)
        .step_by(CHUNK_BYTES)
        .map(move |from| Ok::<_, std::io::Error>(binary.slice(from..size.min(from + CHUNK_BYTES))));
    let query = ProgramQuery {
        sha256: file.sha256.clone(),
        confirm: Some((timeout.as_secs() + ROLLBACK_GRACE_SECS).clamp(10, 3600)),
    };
    let sending = client.put_program(node, &query, stream::iter(chunks).boxed());
    let sent =
        with_progress_note(settings, "waiting for the node to install the binary", sending).await;
    let version = sent
        .map_err(|err| UpgradeFailure { state: state_after_error(&err), ..err.into() })?
        .version;
    settings.printer.note(format_args!("{label}: restarting with v{version}"));
    match wait(client, node, &before, &file.sha256, timeout).await {
        Ok(upgraded) => Ok(upgraded),
        Err(missing) => {
            let state = roll_back(settings, client, node, label, &before, timeout).await;
            Err(UpgradeFailure { state, missing, source: None })
        }
    }
}

/// Describes the state of a node whose upload failed with `err`.
fn state_after_error(err: &smr_client::Error) -> &'static str {
    match err {
        smr_client::Error::Api(_) => "the node was not changed",
        // The node may have installed the binary, and will roll back without a confirmation.
        _ => {
            "the node's response was lost; if it installed the binary, it will roll back automatically"
        }
    }
}

/// Records the state of a node and its cluster before the node is restarted.
pub async fn capture_baseline(client: &Client, node: &str) -> Result<Baseline, Error> {
    let query = ReplicaQuery::default();
    let replicas = client.replicas(&query).await?.items;
    let (node, program) = (client.node(node).await?, client.program(node).await?);
    let id = node.status.id;
    let replicas = replicas.into_iter().filter(|replica| replica.node_id == id).collect();
    Ok(Baseline { replicas, cluster: client.cluster().await?, program, node })
}

/// Transfers leadership and waits until another node is the leader.
pub async fn transfer_leadership(
    client: &Client,
    before: &Baseline,
) -> Result<ClusterStatus, Error> {
    let deadline = Instant::now() + TRANSFER_TIMEOUT;
    client.transfer(&TransferRequest::default()).await?;
    loop {
        let found = client.cluster().await;
        if let Ok(status) = &found
            && status.leader.is_some_and(|leader| leader != before.node.status.id)
        {
            return Ok(found?);
        }
        if Instant::now() >= deadline {
            found?;
            return Err(Error::NoLeader);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the node works with the new binary and the cluster is as healthy as before, then
/// confirms the upgrade. Returns the binary and the number of untouched containers, or the unmet
/// conditions.
async fn wait(
    client: &Client,
    node: &str,
    before: &Baseline,
    sha256: &str,
    timeout: Duration,
) -> Result<(ProgramInfo, usize), Vec<String>> {
    let deadline = Instant::now() + timeout;
    loop {
        let missing = match current_state(client, node).await {
            Err(err) => vec![err.to_string()],
            Ok(now) => match before.verdict(&now, sha256) {
                Verdict::Waiting(missing) => missing,
                Verdict::RolledBack(why) => return Err(vec![why]),
                Verdict::Healthy { kept } => {
                    match client.end_trial(node, TrialEnd::Confirm).await {
                        Ok(_) => return Ok((now.program, kept)),
                        // The trial is over, so an earlier confirmation succeeded and only its response
                        // was lost.
                        Err(_) if now.program.previous_version.is_none() => {
                            return Ok((now.program, kept));
                        }
                        Err(err) => vec![err.to_string()],
                    }
                }
            },
        };
        if Instant::now() >= deadline {
            return Err(missing);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Reads the state that [`Baseline::verdict`] evaluates.
pub async fn current_state(client: &Client, node: &str) -> Result<CurrentState, smr_client::Error> {
    let program = client.program(node).await?;
    let (nodes, cluster) = (client.nodes().await?.items, client.cluster().await?);
    let replicas = client.replicas(&ReplicaQuery::default()).await?.items;
    Ok(CurrentState { program, nodes, cluster, replicas })
}

/// Rolls a node back to its previous binary and waits until it works again.
async fn roll_back(
    settings: &Settings,
    client: &Client,
    node: &str,
    label: &str,
    before: &Baseline,
    timeout: Duration,
) -> &'static str {
    settings.printer.note(format_args!("{label}: unhealthy with the new binary; rolling back"));
    // This fails if the node is rolling back on its own, or already has. That may take its whole
    // trial period.
    let _ = client.end_trial(node, TrialEnd::Undo).await;
    let deadline = Instant::now() + timeout + Duration::from_secs(2 * ROLLBACK_GRACE_SECS);
    loop {
        if let Ok(now) = current_state(client, node).await
            && before.is_rolled_back(&now)
        {
            return "the node was rolled back to the previous binary";
        }
        if Instant::now() >= deadline {
            return "the node is unreachable, or also unhealthy with the previous binary";
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn print(
    settings: &Settings,
    files: &[Program],
    steps: &[Step],
    output: Output,
) -> Result<(), Error> {
    let printer = settings.printer;
    let report = Report { sha256: files.first().map_or("", |file| &file.sha256), nodes: steps };
    match output {
        Output::Json => printer.json(&report),
        Output::Yaml => printer.yaml(&report),
        Output::Name => printer.lines(steps.iter().map(|step| &step.node)),
        Output::Table | Output::Wide => printer.table(&table(steps)),
    }
}

fn table(steps: &[Step]) -> Table {
    let mut table = Table::new(["NODE", "VERSION", "ACTION", "MESSAGE"]);
    for step in steps {
        let colour = match step.action {
            Action::Refused => CellColour::Bad,
            Action::Upgraded => CellColour::Good,
            Action::Upgrade | Action::Unchanged => CellColour::Plain,
        };
        let action = match step.action {
            Action::Upgrade if step.leader => "upgrade, transfer leadership",
            Action::Upgrade => "upgrade",
            Action::Upgraded => "upgraded",
            Action::Unchanged => "unchanged",
            Action::Refused => "refused",
        };
        table.row([
            (step.node.clone(), CellColour::Plain),
            (step.running(), CellColour::Plain),
            (action.to_owned(), colour),
            (step.message.clone(), CellColour::Plain),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_is_compared_with_the_binary_of_its_architecture() {
        let file = |machine, sha256: &str| Program {
            source: "smr".into(),
            machine,
            bytes: bytes::Bytes::new(),
            sha256: sha256.to_owned(),
        };
        let node = |machine: &str, sha256: &str| ProgramInfo {
            machine: machine.to_owned(),
            sha256: sha256.to_owned(),
            ..ProgramInfo::default()
        };
        let files = [file("x86_64", "x2"), file("aarch64", "a2")];
        assert_eq!(decide(&node("x86_64", "x1"), &files).0, Action::Upgrade);
        assert_eq!(decide(&node("aarch64", "a1"), &files).0, Action::Upgrade);
        assert_eq!(decide(&node("aarch64", "a2"), &files).0, Action::Unchanged);
        let (action, message) = decide(&node("aarch64", "a1"), &files[..1]);
        assert_eq!(action, Action::Refused);
        assert!(message.starts_with("no binary for aarch64"), "{message}");
    }
}
