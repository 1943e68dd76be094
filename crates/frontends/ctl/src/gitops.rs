//! `gitops`: Git repositories and their sync status.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use serde_json::Value;
use smr_cli_runtime::{
    args::{GitopsActionArgs, GitopsCommand, GitopsCommitArgs, GitopsViewArgs, Output},
    error::Error,
    output::{
        definitions_table, gitops_table, legacy_gitops_table, repositories_table, syncs_table,
    },
    settings::{Persona, Settings},
};
use smr_client::Client;
use smr_model::{Kind, ObjectKey, ObjectRef};
use smr_wire::{
    GitopsAction, GitopsCommit, GitopsObjectState, GitopsState, GitopsSync, GitopsView, Object,
    ObjectQuery,
};
use tokio::time::Instant;

use super::{DONE, Outcome, apply::change_line, object_key, waiting, with_progress_note};
use crate::{
    volume::files::{Generations, wait_until_synced},
    wait_state::ReadinessWait,
};

/// Poll interval while waiting for a repository.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Runs a `gitops` subcommand.
pub(crate) async fn run(settings: &Settings, command: GitopsCommand) -> Outcome {
    match command {
        GitopsCommand::Repositories(output) => repositories(settings, output.output).await,
        GitopsCommand::Definitions(args) => definitions(settings, &args).await,
        GitopsCommand::Diff(args) => diff(settings, &args.view, args.reveal).await,
        GitopsCommand::History(args) => history(settings, &args).await,
        GitopsCommand::Sync(args) => request_action(settings, &args, GitopsAction::Sync).await,
        GitopsCommand::Refresh(args) => {
            request_action(settings, &args, GitopsAction::Refresh).await
        }
        GitopsCommand::Commit(args) => commit(settings, args).await,
    }
}

/// Runs `gitops` and `ps gitops`.
pub(crate) async fn list(settings: &Settings, output: Output) -> Outcome {
    let client = settings.client()?;
    let mut list = client.gitops().await?;
    if let Some(group) = &settings.only_group {
        list.items.retain(|view| view.key.group == *group);
    }
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(&with_objects(&client, &list.items).await?)?,
        Output::Yaml => printer.yaml(&with_objects(&client, &list.items).await?)?,
        Output::Name => printer.lines(list.items.iter().map(|view| &view.key))?,
        Output::Table | Output::Wide => {
            let wide = output == Output::Wide;
            printer.table(&match settings.persona {
                Persona::Smr if !wide => legacy_gitops_table(&list.items),
                _ => gitops_table(&list.items, wide, Timestamp::now()),
            })?;
            for view in list.items.iter().filter(|_| !wide && printer.is_terminal()) {
                if let Some(reason) = &view.status.reason {
                    printer.note(format_args!("{}: {}", view.key, reason.message));
                }
            }
        }
    }
    settings.note_stale(&client, Some(list.revision));
    Ok(DONE)
}

/// Merges each object, as printed by `list`, with its repository status for JSON and YAML output.
async fn with_objects(client: &Client, views: &[GitopsView]) -> Result<Vec<Value>, Error> {
    let query =
        ObjectQuery { kind: Some(Kind::Gitops.as_str().to_owned()), ..ObjectQuery::default() };
    let objects = client.objects(&query).await?.items;
    let fields = |value: Value| match value {
        Value::Object(fields) => fields,
        _ => serde_json::Map::new(),
    };
    let merge = |view: &GitopsView| {
        let object = objects.iter().find(|object| object.key == view.key);
        let object = object.and_then(|object| serde_json::to_value(object).ok());
        let mut all = object.map(fields).unwrap_or_default();
        all.extend(serde_json::to_value(view).map(fields).unwrap_or_default());
        Value::Object(all)
    };
    Ok(views.iter().map(merge).collect())
}

async fn repositories(settings: &Settings, output: Output) -> Outcome {
    let client = settings.client()?;
    let list = client.gitops().await?;
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(&list.items)?,
        Output::Yaml => printer.yaml(&list.items)?,
        Output::Name => printer.lines(list.items.iter().map(|view| &view.repository))?,
        Output::Table | Output::Wide => printer.table(&repositories_table(&list.items))?,
    }
    settings.note_stale(&client, Some(list.revision));
    Ok(DONE)
}

fn gitops_key(settings: &Settings, resource: &ObjectRef) -> Result<ObjectKey, Error> {
    let key = object_key(settings, resource)?;
    match key.kind {
        Kind::Gitops => Ok(key),
        _ => Err(Error::usage(
            format!("`{key}` has no repository"),
            "specify a `gitops` object: `gitops/GROUP/NAME`",
        )),
    }
}

async fn view(settings: &Settings, args: &GitopsViewArgs) -> Result<GitopsView, Error> {
    let key = gitops_key(settings, &args.resource.resource)?;
    Ok(settings.client()?.gitops_of(&key.group, &key.name).await?)
}

async fn definitions(settings: &Settings, args: &GitopsViewArgs) -> Outcome {
    let view = view(settings, args).await?;
    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&view.status.objects)?,
        Output::Yaml => printer.yaml(&view.status.objects)?,
        Output::Name => printer.lines(view.status.objects.iter().map(|object| &object.key))?,
        output => {
            let wide = output == Output::Wide;
            printer.table(&definitions_table(&view, wide, Timestamp::now()))?;
            for error in &view.status.mistakes {
                printer.note(error);
            }
            for note in &view.status.notes {
                printer.note(format_args!("note: {note}"));
            }
        }
    }
    Ok(DONE)
}

async fn diff(settings: &Settings, args: &GitopsViewArgs, reveals: bool) -> Outcome {
    let view = view(settings, args).await?;
    let is_drifted = |object: &&smr_wire::GitopsObject| {
        !matches!(object.state, GitopsObjectState::Synced | GitopsObjectState::Kept)
    };
    let drifted: Vec<_> = view.status.objects.iter().filter(is_drifted).collect();
    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&drifted)?,
        Output::Yaml => printer.yaml(&drifted)?,
        Output::Name => printer.lines(drifted.iter().map(|object| &object.key))?,
        Output::Table | Output::Wide => {
            for object in drifted {
                let sign = match object.state {
                    GitopsObjectState::Missing => '+',
                    GitopsObjectState::Extra => '-',
                    GitopsObjectState::NotOwner => '!',
                    _ => '~',
                };
                printer.line(format_args!("{sign} {}", object.key))?;
                for change in &object.changes {
                    printer.line(format_args!(
                        "    {}",
                        change_line(change, reveals || printer.is_terminal())
                    ))?;
                }
                for loss in &object.losses {
                    printer.note(format_args!("loss: {}", loss.message));
                }
            }
        }
    }
    Ok(DONE)
}

async fn history(settings: &Settings, args: &GitopsViewArgs) -> Outcome {
    let status = view(settings, args).await?.status;
    let syncs: Vec<GitopsSync> = status.synced.into_iter().chain(status.history).collect();
    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&syncs)?,
        Output::Yaml => printer.yaml(&syncs)?,
        Output::Name => printer.lines(syncs.iter().map(|sync| &sync.commit.id))?,
        Output::Table | Output::Wide => {
            printer.table(&syncs_table(&syncs, Timestamp::now()))?;
            for sync in &syncs {
                for loss in &sync.losses {
                    printer.note(format_args!("loss in {}: {}", sync.commit.short(), loss.message));
                }
            }
        }
    }
    Ok(DONE)
}

/// Runs `gitops sync` or `gitops refresh`.
pub(crate) async fn request_action(
    settings: &Settings,
    args: &GitopsActionArgs,
    action: GitopsAction,
) -> Outcome {
    let key = gitops_key(settings, &args.resource.resource)?;
    let client = settings.client()?;
    let awaits_replicas = args.wait && action == GitopsAction::Sync;
    let before = if awaits_replicas { workloads(&client, &key).await? } else { BTreeMap::new() };
    client.request_gitops(&key.group, &key.name, action).await?;
    let prefix = smr_model::DEFAULT_PREFIX;
    settings.printer.line(format_args!(
        "proposed for action: {prefix}/event/gitops/{}/{}",
        key.group, key.name
    ))?;
    if args.wait {
        let before = awaits_replicas.then_some(before);
        wait_for_sync(settings, &client, &key, before, args.monitor.map(|it| it.0), args.timeout.0)
            .await?;
    }
    Ok(DONE)
}

/// Waits until a repository that syncs automatically has deployed what was just applied.
pub(crate) async fn wait_until_deployed(
    settings: &Settings,
    client: &Client,
    key: &ObjectKey,
    monitor: Option<Duration>,
    timeout: Duration,
) -> Result<(), Error> {
    if !client.gitops_of(&key.group, &key.name).await?.automatic_sync {
        return Ok(());
    }
    let before = workloads(client, key).await?;
    // The request is listed until the leader has read the repository with the new settings.
    client.request_gitops(&key.group, &key.name, GitopsAction::Refresh).await?;
    wait_for_sync(settings, client, key, Some(before), monitor, timeout).await
}

/// Waits for a repository's requests, and for its replicas if their generations `before` are given.
async fn wait_for_sync(
    settings: &Settings,
    client: &Client,
    key: &ObjectKey,
    before: Option<BTreeMap<ObjectKey, u64>>,
    monitor: Option<Duration>,
    timeout: Duration,
) -> Result<(), Error> {
    let started = Instant::now();
    let done = wait(client, key, timeout);
    for note in with_progress_note(settings, &format!("waiting for {key}"), done).await? {
        settings.printer.note(format_args!("note: {note}"));
    }
    if let Some(before) = before {
        let mut after = workloads(client, key).await?;
        let releases = current_releases(settings, after.keys()).await?;
        after.retain(|key, _| releases.iter().all(|release| !release.orphans.contains(key)));

        let written = after.iter().filter(|(key, now)| before.get(*key) != Some(*now));
        let mut wanted = ReadinessWait::new(after.clone())
            .monitoring(written.map(|it| it.0), monitor)
            .of_releases(releases.clone(), false)
            .in_project_words();
        wanted.occasion = crate::wait_state::Occasion::Sync;
        // The generation that the sync stored. A rollback may already have stored the one after it.
        let synced = before
            .iter()
            .filter_map(|(key, old)| after.get(key).map(|now| (key.clone(), (old + 1).min(*now))));
        let (synced, rest) =
            (synced.collect::<Vec<_>>(), timeout.saturating_sub(started.elapsed()));
        let ready = waiting::ready(settings, client, wanted, &synced, rest).await;
        ready.map_err(|err| waiting::with_total_timeout(err, timeout))?;

        let owned = owned_objects(client, std::slice::from_ref(key), None).await?;
        let mut stored: Generations = owned.into_iter().map(|it| (it.key, it.generation)).collect();
        stored.retain(|key, _| key.kind != Kind::Containers || after.contains_key(key));
        let files =
            wait_until_synced(client, &stored, timeout.saturating_sub(started.elapsed())).await;
        files.map_err(|err| waiting::with_total_timeout(err, timeout))?;

        crate::apply::print_replica_warnings(settings, client, after.keys().collect(), &releases)
            .await?;
        let mut routes = client.routes().await?.items;
        routes.retain(|it| after.contains_key(&it.object));
        crate::routes::require_auth_servers(&routes)?;
    }
    Ok(())
}

/// Returns the releases of the Compose projects that these services belong to.
async fn current_releases(
    settings: &Settings,
    services: impl Iterator<Item = &ObjectKey>,
) -> Result<Vec<smr_wire::AppliedRelease>, Error> {
    let groups: std::collections::BTreeSet<_> = services.map(|key| &key.group).collect();
    let mut releases = Vec::new();

    for group in groups {
        let Some(project) = crate::releases::find_project(settings, group).await? else { continue };
        releases
            .extend(project.releases.first().map(|it| smr_wire::AppliedRelease::new(group, it)));
    }
    Ok(releases)
}

/// Returns the objects that a repository owns, of one kind or of all.
pub(crate) async fn owned_objects(
    client: &Client,
    repositories: &[ObjectKey],
    kind: Option<Kind>,
) -> Result<Vec<Object>, Error> {
    let query =
        ObjectQuery { kind: kind.map(|it| it.as_str().to_owned()), ..ObjectQuery::default() };
    let mut objects = client.objects(&query).await?.items;
    objects.retain(|object| {
        let owner = &object.definition["meta"]["owner"];
        repositories.iter().any(|key| {
            owner["kind"] == key.kind.as_str()
                && owner["group"] == *key.group
                && owner["name"] == *key.name
        })
    });
    Ok(objects)
}

/// Returns the generation of each `containers` object that a repository owns.
async fn workloads(client: &Client, key: &ObjectKey) -> Result<BTreeMap<ObjectKey, u64>, Error> {
    let owned = owned_objects(client, std::slice::from_ref(key), Some(Kind::Containers)).await?;
    Ok(owned.into_iter().map(|object| (object.key, object.generation)).collect())
}

/// Waits until the requested action is done, and returns the warnings about the files.
async fn wait(client: &Client, key: &ObjectKey, timeout: Duration) -> Result<Vec<String>, Error> {
    let deadline = Instant::now() + timeout;
    loop {
        let view = client.gitops_of(&key.group, &key.name).await?;
        let status = &view.status;
        let is_done = view.requested.is_empty() && status.state != GitopsState::Syncing;
        if is_done && status.state.needs_attention() {
            return Err(Error::GitopsStopped {
                key: key.to_string(),
                state: status.state.as_str(),
                message: status.reason.as_ref().map(|it| it.message.clone()).unwrap_or_default(),
            });
        }
        if is_done {
            return Ok(view.status.notes);
        }
        if Instant::now() >= deadline {
            let missing = format!("{key} is {}", status.state.as_str());
            let what = format!("finished with {key}");
            return Err(Error::WaitTimeout {
                what,
                seconds: timeout.as_secs(),
                missing: vec![missing],
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Runs `gitops commit`.
pub(crate) async fn commit(settings: &Settings, args: GitopsCommitArgs) -> Outcome {
    let key = gitops_key(settings, &args.resource.resource)?;
    let object = object_key(settings, &args.object)?;
    let patch: Value = serde_saphyr::from_str(&args.patch).map_err(|error| {
        Error::usage(
            format!("the patch is not valid YAML: {error}"),
            "write fields with their new values, for example `spec: {replicas: 3}`",
        )
    })?;
    let change = GitopsCommit { object, patch, message: args.message };
    let done = settings.client()?.commit_gitops(&key.group, &key.name, &change).await?;
    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&done)?,
        Output::Yaml => printer.yaml(&done)?,
        Output::Name => printer.line(&done.commit.id)?,
        Output::Table | Output::Wide => printer.line(format_args!(
            "{}: {} is committed as {}",
            done.file,
            change.object,
            done.commit.short()
        ))?,
    }
    Ok(DONE)
}
