//! Whether a project's files have reached its services, and `volume resolve`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use smr_cli_runtime::{
    args::{FileVersion, Output, VolumeResolveArgs},
    error::Error,
    settings::Settings,
};
use smr_client::Client;
use smr_model::{Feature, FileSide, FileSync, Kind, ObjectKey, ReplicaState, ReplicaStatus};
use smr_wire::{ApiError, ApplyResponse, Code, FileResolve, ReplicaQuery, endpoints};
use tokio::time::Instant;

use crate::{DONE, Outcome, features::require_feature, job::POLL_INTERVAL, names, replica_name};

pub(super) async fn resolve(settings: &Settings, args: VolumeResolveArgs) -> Outcome {
    let (group, name) = replica_name(settings, &names::resolve(settings, &args.service).await?)?;
    let client = settings.client()?;
    require_feature(&client, Feature::SafeDefaults, "volume resolve").await?;

    let (side, owner) = match args.side {
        FileVersion::Project => (FileSide::Project, "project"),
        FileVersion::Service => (FileSide::Service, "service"),
    };
    let request = FileResolve { path: args.path, side };
    let service = [group.as_str(), name.as_str()];
    let done = client.call(&endpoints::RESOLVE_FILES, service, &(), &request).await?;

    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&done)?,
        Output::Yaml => printer.yaml(&done)?,
        Output::Name => printer.lines(done.resolved.iter())?,
        Output::Table | Output::Wide => {
            for path in &done.resolved {
                printer
                    .line(format_args!("{group}/{name}: `{path}` uses the {owner}'s version"))?;
            }
        }
    }
    for path in &done.pending {
        printer.note(format_args!(
            "note: `{path}` follows once its replica runs, and its node answers"
        ));
    }
    if side == FileSide::Project && !done.resolved.is_empty() {
        printer.note(format_args!(
            "note: `smrctl restart {group}/{name}` is needed for a single mounted file, and for one that is read only at the start"
        ));
    }

    let Some(path) = done.refused.first() else { return Ok(DONE) };
    let message =
        format!("`{path}` stays as it is: only a regular file of up to 1 MiB can be saved first");
    let hint = "move it away in the container, and repeat the command";
    Err(ApiError::new(Code::Conflict, message).hint(hint).into())
}

/// The objects that an apply or a sync has stored, with their generations.
pub(crate) type Generations = BTreeMap<ObjectKey, u64>;

/// Returns those of an apply.
pub(crate) fn generations_of(response: &ApplyResponse) -> Generations {
    let followers = response.followers.iter().filter(|it| it.key.kind == Kind::Containers);
    followers.chain(&response.results).map(|it| (it.key.clone(), it.generation)).collect()
}

/// Returns the replicas of these services that have files to sync.
async fn replicas_with_files(
    client: &Client,
    stored: &Generations,
) -> Result<Vec<ReplicaStatus>, Error> {
    let services: BTreeSet<&ObjectKey> =
        stored.keys().filter(|key| key.kind == Kind::Containers).collect();
    let groups: BTreeSet<&String> = services.iter().map(|key| &key.group).collect();

    let mut replicas: Vec<ReplicaStatus> = Vec::new();
    for group in groups {
        let query = ReplicaQuery { group: Some(group.clone()), name: None };
        replicas.extend(client.replicas(&query).await?.items);
    }
    replicas.retain(|it| it.files.is_some() && services.contains(&it.key.object()));
    Ok(replicas)
}

fn conflicts_of(replicas: &[ReplicaStatus]) -> BTreeSet<String> {
    let files = replicas.iter().filter_map(|replica| replica.files.as_ref());
    files.flat_map(|it| it.conflicts.iter().cloned()).collect()
}

/// Returns the lines about conflicts that `diff` adds.
pub(crate) async fn conflict_lines(
    client: &Client,
    response: &ApplyResponse,
) -> Result<String, Error> {
    let conflicts = conflicts_of(&replicas_with_files(client, &generations_of(response)).await?);
    Ok(conflicts.iter().map(|message| format!("! {message}\n")).collect::<Vec<_>>().concat())
}

/// Returns whether a node has yet to sync what an apply has stored. Readiness has covered the service itself.
fn is_behind(files: &FileSync, stored: &Generations) -> bool {
    let mut inputs = stored.iter().filter(|(key, _)| key.kind != Kind::Containers);
    files.is_pending
        || inputs
            .any(|(key, wanted)| files.inputs.get(&key.short()).is_some_and(|seen| seen < wanted))
}

/// Waits until the running replicas have the files of an apply or a sync, and returns their services.
///
/// # Errors
/// Fails if a file is in conflict or was not copied. Nothing is rolled back.
pub(crate) async fn wait_until_synced(
    client: &Client,
    stored: &Generations,
    limit: Duration,
) -> Result<BTreeSet<ObjectKey>, Error> {
    let started = Instant::now();
    let replicas = loop {
        let mut replicas = replicas_with_files(client, stored).await?;
        replicas.retain(|it| it.state == ReplicaState::Running && !it.node_down);

        let behind = replicas.iter().filter(|it| it.files.iter().any(|it| is_behind(it, stored)));
        let missing: Vec<String> =
            behind.map(|it| format!("{} lacks changed files", it.key)).collect();
        if missing.is_empty() {
            break replicas;
        }
        if started.elapsed() >= limit {
            let what = "ready".to_owned();
            return Err(Error::WaitTimeout { what, seconds: limit.as_secs(), missing });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };

    if let Some(failed) = replicas.iter().find(|it| it.files.iter().any(|it| it.has_failed)) {
        let message = format!("changed files were not copied to {}", failed.key);
        let hint = format!("the log of {} has the cause", failed.node);
        return Err(ApiError::new(Code::Conflict, message).hint(hint).into());
    }
    let conflicts = Vec::from_iter(conflicts_of(&replicas));
    if !conflicts.is_empty() {
        let hint = "everything else is applied, and nothing is rolled back";
        return Err(ApiError::new(Code::Conflict, conflicts.join("; ")).hint(hint).into());
    }
    Ok(replicas.iter().map(|replica| replica.key.object()).collect())
}
