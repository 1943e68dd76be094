//! Logs that span containers or services. The cluster merges them.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt as _;
use jiff::Timestamp;
use smr_cli_runtime::{
    args::{ContainerPart, LogsArgs},
    error::{Error, exit},
    settings::Settings,
};
use smr_client::Client;
use smr_model::{ObjectRef, ReplicaKey, ReplicaState, ReplicaStatus, docker_names::GROUP};
use smr_wire::{LineKind, LinesQuery, LogLine, LogScope, ReplicaQuery};

use crate::{DONE, object_key, projects, replica};

/// The replicas that an argument means.
#[derive(Default)]
struct Selection {
    of: BTreeSet<String>,
    /// The names of those that exist.
    names: BTreeMap<ReplicaKey, String>,
    /// Whether it is a project, or several arguments. Each line then names its replica.
    is_project: bool,
    /// Why some of them have no lines.
    notes: BTreeSet<String>,
}

async fn select(
    settings: &Settings,
    client: &Client,
    resource: &ObjectRef,
    args: &LogsArgs,
) -> Result<Option<Selection>, Error> {
    let query = ReplicaQuery {
        group: resource.group.clone().filter(|_| !resource.is_kind_implied),
        name: None,
    };
    // A restricted worker lists nothing, but serves the logs of its own containers.
    let Ok(mut all) = client.replicas(&query).await.map(|it| it.items) else {
        if args.all || args.since.is_some() {
            settings
                .printer
                .note("warning: only a manager can show the lines of earlier containers");
        }
        return Ok(None);
    };

    let mut keys = replica::select(settings, &all, resource)?;
    let is_project = keys.is_empty();
    if is_project {
        keys = projects::select(client, &all, resource).await?;
    } else if keys.iter().any(|it| it.object() != keys[0].object() && it.group != GROUP) {
        return Ok(None);
    }
    all.retain(|it| keys.contains(&it.key));

    if !is_project && all.iter().all(|it| it.state == ReplicaState::Scheduled) {
        let name = format!("{}/{}", keys[0].group, keys[0].name);
        return Err(smr_wire::ApiError::new(
            smr_wire::Code::NotFound,
            format!("`{name}` is a job, and each run has its own log"),
        )
        .hint(format!("run `smrctl job logs {name}`"))
        .into());
    }

    let path = |it: &ReplicaKey| match resource.field.as_ref().or(resource.name.as_ref()) {
        _ if is_project && it.group != GROUP => it.group.clone(),
        Some(name)
            if *name == it.generated_name() || *name == format!("{}-{}", it.name, it.index) =>
        {
            LinesQuery::path(it)
        }
        _ => format!("{}/{}", it.group, it.name),
    };
    let mut of: BTreeSet<_> = keys.iter().map(path).collect();
    // It may be scaled to 0.
    if of.is_empty()
        && (args.all || args.since.is_some())
        && let Ok(key) = object_key(settings, resource)
        && let Ok(smr_wire::Object { key, .. }) = crate::inspect::fetch(client, &key, false).await
    {
        of.insert(format!("{}/{}", key.group, key.name));
    }

    let notes = all.iter().filter_map(why_silent).collect();
    let names = all.iter().map(|it| (it.key.clone(), shown_name(it))).collect();
    Ok((!of.is_empty()).then_some(Selection { of, names, is_project, notes }))
}

/// Joins the selections of all arguments.
async fn select_all(
    settings: &Settings,
    client: &Client,
    args: &LogsArgs,
) -> Result<Option<Selection>, Error> {
    if args.more.is_empty() {
        return select(settings, client, &args.replica.replica, args).await;
    }

    let mut all = Selection { is_project: true, ..Selection::default() };
    for resource in std::iter::once(&args.replica.replica).chain(&args.more) {
        let Some(Selection { of, names, notes, .. }) =
            select(settings, client, resource, args).await?
        else {
            // This says what is wrong with the name, if anything is.
            replica::resolve_replica(settings, resource).await?;
            return Err(Error::usage(
                "this node cannot merge logs",
                "name one service, or ask a manager",
            ));
        };
        all.of.extend(of);
        all.names.extend(names);
        all.notes.extend(notes);
    }
    Ok(Some(all))
}

fn shown_name(replica: &ReplicaStatus) -> String {
    if replica.key.group == GROUP && !replica.docker_name.is_empty() {
        replica.docker_name.clone()
    } else {
        replica.key.generated_name()
    }
}

fn why_silent(status: &ReplicaStatus) -> Option<String> {
    let name = format!("{}/{}", status.key.group, status.key.name);
    if status.state == ReplicaState::Scheduled {
        return Some(format!("the runs of `{name}` have their own logs: `smrctl job logs {name}`"));
    }
    let reason =
        status.reason.as_ref().filter(|_| status.started_at.is_none() && status.past.is_empty())?;
    Some(format!("`{name}` has not started: {}", reason.message))
}

/// Prints the logs and returns the exit code, or `None` if they are to be read from one container.
pub(super) async fn print(settings: &Settings, args: &LogsArgs) -> Result<Option<u8>, Error> {
    // A wrong argument is reported without a node.
    crate::replica_name(settings, &args.replica.replica)?;
    // Logs matter most when the cluster has no quorum.
    let client = settings.client()?.with_stale_reads(true);
    let Some(Selection { of, names, is_project, notes }) =
        select_all(settings, &client, args).await?
    else {
        return Ok(None);
    };
    let [since, until] = [args.since, args.until]
        .map(|it| Timestamp::from_second(it?.seconds(Timestamp::now()).max(0)).ok());
    let containers = match since.or(until) {
        _ if args.previous => LogScope::Previous,
        _ if args.container == ContainerPart::Init => LogScope::Init,
        _ if args.all || names.is_empty() => LogScope::All,
        Some(_) => LogScope::Both,
        None => LogScope::Current,
    };

    // One container's log needs no merging, and keeps its bytes as they are.
    let is_other_container = matches!(containers, LogScope::Previous | LogScope::Init);
    let is_one_each = is_other_container || (containers == LogScope::Current && !args.follow);
    if is_one_each && names.len() <= 1 && !is_project {
        return Ok(None);
    }

    let query = LinesQuery {
        of: Vec::from_iter(of).join(","),
        containers,
        follow: args.follow,
        tail: args.tail,
        since,
        until,
        find: args.grep.clone(),
        ..LinesQuery::default()
    };
    let lines = client
        .lines(&query)
        .await
        .map_err(|err| err.with_flag_names(&[("find", "--grep", None)]))?;

    let width = names.values().map(String::len).max().unwrap_or_default();
    let format = |line: &LogLine| {
        let text = line.shown(args.timestamps);
        if names.len() == 1 && names.contains_key(&line.replica) && !is_project && !args.all {
            return text;
        }
        let name =
            names.get(&line.replica).cloned().unwrap_or_else(|| line.replica.generated_name());
        let node = if args.all { format!(" {}", line.node) } else { String::new() };
        [
            format!("{name:width$}{node} | ").as_bytes(),
            text.strip_suffix(b"\n").unwrap_or(&text),
            b"\n",
        ]
        .concat()
    };

    let (printer, mut batches, mut code, mut is_empty) =
        (settings.printer, lines.ready_chunks(256), DONE, true);
    while let Some(batch) = batches.next().await {
        let mut out = Vec::new();
        for line in batch {
            is_empty = false;
            if !line.as_ref().is_ok_and(|it| it.kind == LineKind::Stdout) {
                printer.bytes(&std::mem::take(&mut out))?;
            }
            let line = line?;
            match line.kind {
                LineKind::Stdout => out.extend(format(&line)),
                LineKind::Stderr | LineKind::End => printer.error_bytes(&format(&line)),
                LineKind::Gap => {
                    code = exit::REFUSED;
                    printer.note(format_args!(
                        "warning: lines of node `{}` are missing: {}",
                        line.node,
                        String::from_utf8_lossy(&line.text)
                    ));
                }
                LineKind::Live => {}
            }
        }
        printer.bytes(&out)?;
    }

    for note in &notes {
        printer.note(format_args!("note: {note}"));
    }
    if is_empty && notes.is_empty() {
        printer.note(if args.all {
            "note: no lines found"
        } else {
            "note: no lines found; `--all` adds replicas that have moved or are gone"
        });
    }
    Ok(Some(code))
}
