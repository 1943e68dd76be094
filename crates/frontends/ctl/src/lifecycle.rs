//! `stop`, `start`, `restart` and `scale`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use smr_cli_runtime::{
    args::{ReplicaStartArgs, ReplicaStopArgs, RestartArgs, ScaleArgs, WaitArgs},
    error::{Error, count},
    settings::Settings,
};
use smr_client::Client;
use smr_model::{Kind, ObjectKey, ObjectRef, ReplicaKey, ReplicaState, ReplicaStatus, Serving};
use smr_wire::{ReplicaQuery, RestartQuery, RestartResponse, StopQuery};

use super::{DONE, Outcome, replica::with_replica, rollout, waiting};
use crate::{
    selection::services_of_project,
    wait_state::{ReadinessWait, serving},
    waiting::Check,
    words::Words,
};

/// Returns the arguments. A project stands for those of its services that have a replica for which
/// `is_meant` holds, dependencies first.
async fn targets(
    settings: &Settings,
    first: &ObjectRef,
    more: &[ObjectRef],
    is_meant: impl Fn(&ReplicaStatus) -> bool,
) -> Result<Vec<ObjectRef>, Error> {
    let mut targets = Vec::new();
    for resource in std::iter::once(first).chain(more) {
        match services_of_project(settings, resource, &is_meant).await? {
            Some(services) => targets.extend(services),
            None => targets.push(with_own_project(settings, resource).await?),
        }
    }
    if targets.is_empty() {
        settings
            .printer
            .note("note: no service of the project is in a state that this would change");
    }
    Ok(targets)
}

/// Gives the bare name of a service its project, so that it means the whole service and not one replica.
async fn with_own_project(settings: &Settings, resource: &ObjectRef) -> Result<ObjectRef, Error> {
    if resource.group.is_some() {
        return Ok(resource.clone());
    }
    // A Docker name resolves to a full key, and keeps meaning its container.
    let resolved = crate::names::resolve(settings, resource).await?;
    Ok(if resolved.is_kind_implied { resolved } else { resource.clone() })
}

/// Stops replicas, and waits until their containers have exited.
pub async fn stop(settings: &Settings, args: &ReplicaStopArgs) -> Outcome {
    let may_run =
        |it: &ReplicaStatus| !matches!(it.state, ReplicaState::Completed | ReplicaState::Failed);

    for target in targets(settings, &args.replica.replica, &args.more, may_run).await?.iter().rev()
    {
        stop_one(settings, target, args).await?;
    }
    Ok(DONE)
}

/// Starts stopped replicas.
pub async fn start(settings: &Settings, args: &ReplicaStartArgs) -> Outcome {
    let is_stopped = |it: &ReplicaStatus| it.state == ReplicaState::Stopped;
    let mut started = Vec::new();
    for target in targets(settings, &args.replica.replica, &args.more, is_stopped).await? {
        started.extend(start_one(settings, &target).await?);
    }

    if args.waiting.wait {
        let client = settings.client()?;
        for replicas in started.chunk_by(|a, b| a.group == b.group) {
            wait_until_ready(settings, &client, replicas, |it| !is_stopped(it), &args.waiting)
                .await?;
        }
    }
    Ok(DONE)
}

/// Restarts replicas. Of a project, steps that have completed do not run again.
pub(crate) async fn restart(settings: &Settings, args: &RestartArgs) -> Outcome {
    for target in
        targets(settings, &args.replica.replica, &args.more, |it| !it.state.is_inactive()).await?
    {
        restart_one(settings, &target, args).await?;
    }
    Ok(DONE)
}

async fn stop_one(settings: &Settings, target: &ObjectRef, args: &ReplicaStopArgs) -> Outcome {
    let query = StopQuery { message: args.message.clone() };
    let response = with_replica(settings, target, async |client, group, name| {
        client.stop(group, name, &query).await
    })
    .await?;
    if let Some(key) = response.replicas.first()
        && let Ok(view) = settings.client()?.rollout(&key.group, &key.name).await
        && view.rollout.is_some_and(|it| it.has_failed())
    {
        settings.printer.note(format!("warning: the latest release has failed; run `smrctl rollback {}/{}` before you start it", key.group, key.name));
    }
    if !args.no_wait {
        let check = |status: &ReplicaStatus| match status {
            _ if status.state.is_inactive() => Check::Done,
            // The container may still be running. The request is stored and takes effect when the
            // node returns.
            ReplicaStatus { node_down: true, .. } => Check::Failed,
            _ => Check::Waiting,
        };
        let (client, timeout) = (settings.client()?, args.timeout.0);
        let stopped =
            waiting::each(settings, &client, &response.replicas, "stopped", check, timeout);
        stopped.await.map_err(|err| match err {
            Error::ReplicasFailed { failed } => Error::NotStopped { replicas: failed },
            other => other,
        })?;
    }
    let word = if args.no_wait { "stop requested" } else { "stopped" };
    print_each(settings, &response.replicas, word).await?;
    Ok(DONE)
}

async fn print_each(settings: &Settings, replicas: &[ReplicaKey], word: &str) -> Result<(), Error> {
    let words = Words::of_replicas(&settings.client()?, replicas).await;
    settings.printer.lines(replicas.iter().map(|key| format!("{}: {word}", words.replica(key))))
}

async fn start_one(settings: &Settings, target: &ObjectRef) -> Result<Vec<ReplicaKey>, Error> {
    let response =
        with_replica(settings, target, async |client, group, name| client.start(group, name).await)
            .await?;
    let word = if response.changed { "start requested" } else { "not stopped" };
    print_each(settings, &response.replicas, word).await?;
    Ok(response.replicas)
}

async fn restart_one(settings: &Settings, target: &ObjectRef, args: &RestartArgs) -> Outcome {
    let RestartArgs { pull, ignore_pull_failures, force, .. } = *args;
    let query = RestartQuery { pull, ignore_pull_failures, force };
    let (group, name, before, response) =
        with_replica(settings, target, async |client, group, replica| {
            let before = match args.waiting.wait {
                true => client.replicas(&group_query(group)).await?.items,
                false => Vec::new(),
            };
            let response = client.restart(group, replica, &query).await?;
            Ok((group.to_owned(), replica.to_owned(), before, response))
        })
        .await?;

    print_restart(settings, &group, &name, &response, args).await?;

    if !args.waiting.wait {
        return Ok(DONE);
    }
    let client = settings.client()?;
    if let Some(generation) = response.generation {
        let key = ObjectKey::new(Kind::Containers, &group, &name);
        // A rollout counts stopped replicas as done, and these are about to start.
        let stopped = before.into_iter().filter(|it| it.state == ReplicaState::Stopped);
        let stopped: Vec<ReplicaKey> =
            stopped.map(|it| it.key).filter(|it| it.object() == key).collect();
        let check = |status: &ReplicaStatus| match status.state {
            ReplicaState::Stopped => Check::Waiting,
            _ => Check::Done,
        };
        waiting::each(settings, &client, &stopped, "started", check, args.waiting.timeout.0)
            .await?;
        waiting::rolled_out(settings, &client, &key, generation, &args.waiting).await?;
        return Ok(DONE);
    }

    let restarted =
        before.into_iter().filter(|it| response.replicas.contains(&it.key.generated_name()));
    let tokens: BTreeMap<_, _> = restarted.map(|it| (it.key, it.restart_token)).collect();
    let replicas: Vec<ReplicaKey> = tokens.keys().cloned().collect();
    let is_new = |status: &ReplicaStatus| {
        status.state != ReplicaState::Stopped
            && tokens.get(&status.key) != Some(&status.restart_token)
    };
    wait_until_ready(settings, &client, &replicas, is_new, &args.waiting).await
}

/// `name` is that of a service, or the generated name of a replica.
async fn print_restart(
    settings: &Settings,
    group: &str,
    name: &str,
    response: &RestartResponse,
    args: &RestartArgs,
) -> Result<(), Error> {
    let (printer, client) = (settings.printer, settings.client()?);
    let replica = client.replica(group, name).await.ok().map(|it| it.status.key);
    let key = replica
        .as_ref()
        .map_or_else(|| ObjectKey::new(Kind::Containers, group, name), ReplicaKey::object);
    let words = Words::of(&client, &key).await;
    let service = words.service(&key);

    for warning in &response.warnings {
        printer.note(format_args!("warning: {}", words.message(&warning.message)));
    }
    if response.generation.is_none() && args.pull {
        printer.note(format_args!("{service}: unchanged"));
    } else if words.release().is_some() {
        return printer.line(match replica.filter(|_| response.generation.is_none()) {
            Some(replica) => format!("{}: restarting", words.replica(&replica)),
            None => format!("{service}: restarting"),
        });
    }

    if let Some(generation) = response.generation {
        printer.note(format_args!(
            "{key}: rolling restart as generation {generation}; `smrctl rollout status {key}` shows the progress"
        ));
    }
    // Scripts written for simplecontainer read these lines. On a terminal, the note above says more.
    let is_explained = printer.is_terminal() && response.generation.is_some();
    let prefix = smr_model::DEFAULT_PREFIX;
    let replicas = response.replicas.iter().filter(|_| !is_explained);
    printer.lines(
        replicas.map(|it| format!("proposed for action: {prefix}/event/containers/{group}/{it}")),
    )
}

/// Changes the number of replicas in the stored definition.
pub(crate) async fn scale(settings: &Settings, args: &ScaleArgs) -> Outcome {
    let Some(replicas) = args.replicas.xor(args.service.1) else {
        let hint = "write `smrctl scale shop/web 3`, or `smrctl scale web=3`";
        return Err(Error::usage("`scale` needs one number of replicas", hint));
    };
    let key = rollout::containers_key(settings, &args.service.0).await?;
    let client = settings.client()?;
    let definition = client.object(&key, false).await?.definition;
    let words = Words::of(&client, &key).await;
    let name = words.service(&key);
    if definition.pointer("/spec/placement/strategy").is_some_and(|it| it == "global") {
        return Err(Error::usage(
            format!("`{name}` is global: it has one replica on each node"),
            format!("`smrctl stop {name}` stops all of them"),
        ));
    }
    let response = client.patch(&key, &json!({"spec": {"replicas": replicas}})).await?;
    for warning in &response.warnings {
        settings.printer.note(format_args!("warning: {}", words.message(&warning.message)));
    }
    settings.printer.line(format_args!("{name}: {}", count(replicas as usize, "replica")))?;
    let next = match definition.pointer("/meta/owner") {
        Some(_) => "sync",
        None if words.release().is_some() => "`up`",
        None => "apply",
    };
    settings.printer.note(format_args!(
        "note: the next {next} resets the replica count to the value in the file"
    ));
    if let Some(result) = response.results.first().filter(|_| args.waiting.wait) {
        waiting::rolled_out(settings, &client, &key, result.generation, &args.waiting).await?;
        waiting::require_surplus_stopped(&client, key).await?;
    }
    Ok(DONE)
}

/// Waits until replicas of one project are ready and have stayed up for the monitor time. Ignores statuses
/// until `is_new` accepts them.
pub(crate) async fn wait_until_ready(
    settings: &Settings,
    client: &Client,
    replicas: &[ReplicaKey],
    is_new: impl Fn(&ReplicaStatus) -> bool,
    args: &WaitArgs,
) -> Outcome {
    let check = |status: &ReplicaStatus| match serving(status) {
        _ if !is_new(status) => Check::Waiting,
        Serving::Starting | Serving::Retrying { .. } | Serving::Unknown => Check::Waiting,
        Serving::Failed { .. } => Check::Failed,
        // The wait for the verdicts reports what is wrong with one that has started.
        Serving::Yes | Serving::Impaired { .. } | Serving::Finished | Serving::Stopped => {
            Check::Done
        }
    };
    let started = std::time::Instant::now();
    waiting::each(settings, client, replicas, "ready", check, args.timeout.0).await?;
    let Some(first) = replicas.first() else { return Ok(DONE) };
    let objects: BTreeSet<ObjectKey> = replicas.iter().map(ReplicaKey::object).collect();
    let ready = ReadinessWait::new(objects.iter().map(|it| (it.clone(), 0)))
        .monitoring(&objects, args.monitor.map(|it| it.0))
        .adjusting(&Words::of(client, &first.object()).await);
    let remaining = args.timeout.0.saturating_sub(started.elapsed());
    let result = waiting::ready(settings, client, ready.only(replicas), &[], remaining).await;
    result.map_err(|err| waiting::with_total_timeout(err, args.timeout.0))?;
    Ok(DONE)
}

fn group_query(group: &str) -> ReplicaQuery {
    ReplicaQuery { group: Some(group.to_owned()), name: None }
}
