//! `volume backup`, `check`, `snapshots` and `restore`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{Output, VolumeJobArgs, VolumeRestoreArgs, VolumeSnapshotsArgs, WaitArgs},
    error::Error,
    output::{Table, age},
    prompt,
    settings::{Seconds, Settings},
};
use smr_client::Client;
use smr_model::{
    DataJob, JobKey, ReplicaKey, ReplicaStatus, RestoreMode, Snapshot, spec::BackupMode,
};
use smr_wire::{Code, DataAction, DataRequest, JobAction};

use super::project_backups::{Project, is_project_snapshot};
use crate::{DONE, Outcome, job::refusal, lifecycle, operation};

/// How long a restored or moved replica may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_mins(5);

/// Returns the replicas that an argument stands for: those of one service, or a single one.
async fn replicas(client: &Client, text: &str) -> Result<Vec<ReplicaStatus>, Error> {
    named(client.replicas(&smr_wire::ReplicaQuery::default()).await?.items, text)
}

fn named(mut all: Vec<ReplicaStatus>, text: &str) -> Result<Vec<ReplicaStatus>, Error> {
    let short = text.trim_start_matches("containers/");
    let is_named = |key: &ReplicaKey| match short.split_once('/') {
        Some((group, name)) => {
            let generated = key.generated_name();
            key.group == group
                && (key.name == name || generated == name || generated == format!("{group}-{name}"))
        }
        None => key.group == short,
    };
    all.retain(|it| is_named(&it.key));

    // A service wins over a replica of another one that has the same short name.
    let service = |it: &ReplicaStatus| it.key.service().to_string();
    if all.iter().any(|it| service(it) == short) {
        all.retain(|it| service(it) == short);
    }
    let services: BTreeSet<_> = all.iter().map(service).collect();
    if services.len() > 1 {
        let names = services.into_iter().collect::<Vec<_>>().join(", ");
        return Err(Error::usage(
            format!("`{text}` has several services"),
            format!("name one of {names}"),
        ));
    }
    if all.is_empty() {
        let hint = "apply its definition first; `smrctl ps` lists the replicas".to_owned();
        return Err(refusal(Code::NotFound, format!("`{text}` has no replica"), hint));
    }
    Ok(all)
}

/// Like [`one_replica`], but also finds one that is scaled away and has data. Returns whether it exists.
pub(super) async fn data_owner(
    client: &Client,
    text: &str,
) -> Result<(ReplicaKey, String, bool), Error> {
    let error = match one_replica(client, text).await {
        Ok((replica, name)) => return Ok((replica, name, true)),
        Err(error) => error,
    };
    let wanted = text.trim_start_matches("containers/");
    let mut found = std::collections::BTreeSet::new();
    for volume in client.volumes().await?.items {
        let rest = volume.replica.strip_prefix(&format!("{}-", volume.group));
        let Some((object, index)) = rest.and_then(|rest| rest.rsplit_once('-')) else { continue };
        let name = format!("{}/{}", volume.group, volume.replica);
        if wanted == name || wanted == format!("{}/{object}", volume.group) {
            found.extend(
                index
                    .parse()
                    .map(|index| (ReplicaKey::new(&volume.group, object, index), name, false)),
            );
        }
    }
    found.pop_first().filter(|_| found.is_empty()).ok_or(error)
}

/// Returns the one replica that a text stands for, and its full name.
pub(super) async fn one_replica(
    client: &Client,
    text: &str,
) -> Result<(ReplicaKey, String), Error> {
    let all = replicas(client, text).await?;
    let replica = &all[0].key;
    let name = format!("{}/{}", replica.group, replica.generated_name());
    if all.iter().any(|it| it.key != *replica) {
        return Err(Error::usage(
            format!("`{text}` has several replicas"),
            format!("name one, such as `{name}`"),
        ));
    }
    Ok((replica.clone(), name))
}

pub(super) fn confirm(settings: &Settings, question: &str) -> Result<(), Error> {
    if !std::io::IsTerminal::is_terminal(&std::io::stdin()) {
        return Err(Error::usage(format!("not confirmed: {question}"), "add `--yes`"));
    }
    prompt::confirm(settings.printer, question)
}

pub(super) fn request(replica: &ReplicaKey, from: Option<&str>) -> DataRequest {
    let (ReplicaKey { group, name, index }, from) = (replica.clone(), from.unwrap_or_default());
    DataRequest {
        group,
        name,
        index,
        from: from.trim_start_matches("containers/").to_owned(),
        ..DataRequest::default()
    }
}

/// Starts a backup or a check.
pub(super) async fn start(settings: &Settings, job: DataJob, args: &VolumeJobArgs) -> Outcome {
    let client = settings.client()?;
    let project = Project::find(settings, &client, &args.object).await?;
    if let Some(project) = project.filter(Project::has_several_services) {
        return match job {
            DataJob::Check => project.check(args.wait).await,
            _ => project.back_up(args.wait).await,
        };
    }
    let ReplicaKey { group, name, .. } = replicas(&client, &args.object).await?.swap_remove(0).key;
    let key = JobKey { group, name, job: job.name().to_owned() };
    let number =
        client.change_job(&key, JobAction::Run).await?.numbers.first().copied().unwrap_or_default();
    settings.printer.line(format_args!("{}", key.operation_id(number)))?;
    if args.wait {
        operation::wait(settings, &client, &key, number, true).await?;
    }
    Ok(DONE)
}

pub(super) async fn snapshots(
    settings: &Settings,
    client: &Client,
    request: &DataRequest,
) -> Result<Vec<Snapshot>, Error> {
    let started = client.start_operation(request).await?;
    let runs = operation::wait(settings, client, &started.key, started.run.number, false).await?;
    Ok(runs.into_iter().flat_map(|it| it.progress.snapshots).collect())
}

pub(super) async fn list(settings: &Settings, args: &VolumeSnapshotsArgs) -> Outcome {
    let (client, printer) = (settings.client()?, settings.printer);
    let project = Project::find(settings, &client, &args.object).await?;
    if let Some(project) = project.filter(Project::has_several_services) {
        return project.list(args).await;
    }
    let replica = match replicas(&client, &args.object).await {
        Ok(mut all) => all.swap_remove(0).key,
        Err(_) => data_owner(&client, &args.object).await?.0,
    };
    let all = snapshots(settings, &client, &request(&replica, args.from.as_deref())).await?;
    match args.output.output {
        Output::Json => printer.json(&all)?,
        Output::Yaml => printer.yaml(&all)?,
        Output::Name => printer.lines(all.iter().map(|it| &it.id))?,
        Output::Table | Output::Wide => {
            let mut table = Table::new(["SNAPSHOT", "REPLICA", "TIME", "MODE", "SIZE", "ORIGIN"]);
            for it in all {
                let mode = if it.before_restore {
                    "before restore"
                } else if it.doubted {
                    "doubted"
                } else if it.foreign {
                    "unknown to this cluster"
                } else {
                    it.mode.as_str()
                };
                let size = format!("{:.1} MB", it.bytes as f64 / 1e6);
                table.plain_row([
                    it.id,
                    it.replica,
                    format!("{:.0}", it.time),
                    mode.to_owned(),
                    size,
                    it.origin,
                ]);
            }
            printer.table(&table)?;
        }
    }
    Ok(DONE)
}

pub(super) async fn restore(settings: &Settings, args: &VolumeRestoreArgs) -> Outcome {
    let (client, printer) = (settings.client()?, settings.printer);
    let names_backup = args.snapshot.as_deref().is_some_and(is_project_snapshot);
    let project = Project::find(settings, &client, &args.replica).await?;
    if let Some(project) = project.filter(|it| names_backup || it.has_several_services()) {
        return project.restore(args).await;
    }
    let (replica, name, exists) = &data_owner(&client, &args.replica).await?;
    let mut request = request(replica, args.from.as_deref());
    let found = snapshots(settings, &client, &request).await?;
    let source = request.from.parse::<smr_model::ServiceKey>().ok();
    let source = source.map(|it| ReplicaKey::new(it.group, it.name, replica.index));
    let chosen = smr_backups::choose(
        &found,
        &source.as_ref().unwrap_or(replica).generated_name(),
        args.snapshot.as_deref(),
    );
    let hint = format!(
        "`smrctl volume snapshots {}/{}` lists the snapshots; after a rename, add `--from GROUP/OLD-NAME`",
        replica.group, replica.name
    );
    let snapshot = chosen.map_err(|why| refusal(Code::NotFound, why, hint))?;

    if args.snapshot.is_none()
        && found
            .iter()
            .any(|it| it.doubted && it.replica == snapshot.replica && it.time > snapshot.time)
    {
        printer.note(format_args!(
            "note: snapshot {} is the last from before the volume lost its files",
            snapshot.id
        ));
    }
    if args.into.is_none() {
        note_other_image(settings, &client, name, snapshot).await;
    }

    (request.action, request.snapshot, request.dry_run) =
        (DataAction::Restore, snapshot.id.clone(), true);
    (request.node, request.into) =
        (args.node.clone().unwrap_or_default(), args.into.clone().unwrap_or_default());
    request.no_save = args.no_save;
    request.mode = restore_mode(args, snapshot)?;

    let node = client.start_operation(&request).await?.run.progress.node;
    if args.node.is_some() && args.into.is_none() {
        printer.note("note: files that the backup excludes are not copied from another node");
    }
    let others =
        if args.into.is_none() { other_users(&client, replica).await? } else { String::new() };
    if args.yes && !others.is_empty() {
        printer.note(format_args!("note: this replaces the data of {name}{others}"));
    }
    if args.into.is_none() && !args.yes {
        let Snapshot { id, time, .. } = snapshot;
        let how = if args.online { "Load into" } else { "Stop, and replace the data of" };
        let ago = age(*time, Timestamp::now());
        let loss = if args.no_save { ", and lose the present data" } else { "" };
        let question = format!(
            "{how} {name}{others} on {node}, with snapshot {id} from {time:.0} ({ago} ago){loss}?"
        );
        confirm(settings, &question)?;
    }

    let started = client.start_operation(&DataRequest { dry_run: false, ..request }).await?;
    printer.line(format_args!("{}", started.id))?;
    if args.wait {
        operation::wait(settings, &client, &started.key, started.run.number, true).await?;
        if args.into.is_none() && *exists {
            let ready = wait_until_ready(settings, [(replica.clone(), node.as_str())].into()).await;
            if ready.is_err() && !args.no_save {
                printer.note(format_args!(
                    "note: `smrctl volume snapshots {name}` lists the replaced data as `before restore`; \
                     `smrctl volume restore {name} --snapshot ID` brings it back"
                ));
            }
            ready?;
        }
    }
    Ok(DONE)
}

fn restore_mode(args: &VolumeRestoreArgs, snapshot: &Snapshot) -> Result<RestoreMode, Error> {
    match (args.fresh, args.online) {
        (_, true) if snapshot.mode != BackupMode::Dump => Err(Error::usage(
            format!("snapshot {} is not a dump", snapshot.id),
            "leave out `--online`",
        )),
        (_, true) => Ok(RestoreMode::Online),
        (true, _) => Ok(RestoreMode::Fresh),
        _ => Ok(RestoreMode::Present),
    }
}

/// A database may not open the files of another major version. A dump is meant for that.
pub(super) async fn note_other_image(
    settings: &Settings,
    client: &Client,
    name: &str,
    snapshot: &Snapshot,
) {
    let all = replicas(client, name).await.unwrap_or_default();
    if let Some(warning) = smr_backups::other_image_warning(name, snapshot, &all) {
        settings.printer.note(format_args!("warning: {warning}"));
    }
}

/// Waits until each replica runs on the node that has its data now, and has stayed up there.
pub(super) async fn wait_until_ready(
    settings: &Settings,
    nodes: BTreeMap<ReplicaKey, &str>,
) -> Result<(), Error> {
    if nodes.is_empty() {
        return Ok(());
    }
    let args = WaitArgs { wait: true, timeout: Seconds(READY_TIMEOUT), monitor: None };
    let is_there = |it: &ReplicaStatus| nodes.get(&it.key).is_some_and(|node| it.node == *node);
    let (client, replicas) = (settings.client()?, Vec::from_iter(nodes.keys().cloned()));

    let ready = lifecycle::wait_until_ready(settings, &client, &replicas, is_there, &args).await;
    for (replica, node) in nodes.iter().filter(|_| ready.is_err()) {
        settings.printer.note(format_args!("note: the data of {replica} is on {node}"));
    }
    ready.map(drop)
}

/// Names the other replicas that have their data in a volume of this one, to follow its name in a sentence.
async fn other_users(client: &Client, replica: &ReplicaKey) -> Result<String, smr_client::Error> {
    let (all, name) = (client.volumes().await?.items, replica.generated_name());
    let (own, others): (Vec<_>, Vec<_>) =
        all.iter().partition(|it| it.group == replica.group && it.replica == name);

    let shared = others
        .iter()
        .filter(|it| own.iter().any(|own| (own.node_id, &own.source) == (it.node_id, &it.source)));
    let names: BTreeSet<_> = shared.map(|it| format!(" and {}/{}", it.group, it.replica)).collect();
    Ok(names.into_iter().collect())
}
