//! `import swarm --take-over`: converts the services for this cluster's nodes, and has a node exchange them.

use std::{collections::BTreeMap, fs, path::Path};

use serde_json::{Value, json};
use smr_cli_runtime::{args::ImportSwarmArgs, error::Error, settings::Settings};
use smr_model::NodeRole;
use smr_swarm_spec::import::{self, ClusterNode, Imported, Swarm};
use smr_wire::{ApplyQuery, NodePatch, SwarmServices, TakeOverPhase, TakeOverRequest};

use crate::{DONE, Outcome, convert, host_engine::HostEngine, take_over};

/// In a subdirectory, which `smrctl apply DIR` does not read: the take-over's name, and Swarm's own descriptions.
const SAVED: [&str; 2] = ["swarm", "take-over.json"];
const SECRETS_FILE: &str = "secrets.yaml";

/// Returns the name of the take-over that has written this directory.
pub(crate) fn take_over_name(dir: &Path) -> Option<String> {
    let saved: Value =
        serde_json::from_slice(&fs::read(dir.join(SAVED[0]).join(SAVED[1])).ok()?).ok()?;
    saved["name"].as_str().map(str::to_owned)
}

pub(super) async fn run(
    settings: &Settings,
    docker: &HostEngine,
    info: &Value,
    mut swarm: Swarm,
    args: &ImportSwarmArgs,
) -> Outcome {
    let client = settings.client()?;

    // The node has gone on without the command that was interrupted.
    if let Some(name) = take_over_name(&args.dir)
        && let Ok(earlier) = client.take_over_progress(&name).await
        && !matches!(earlier.phase, TakeOverPhase::Undone | TakeOverPhase::Failed)
    {
        let done = take_over::follow(settings, &client, earlier, TakeOverPhase::Done).await?;
        return take_over::print_result(settings, &client, &done).await.map(|()| DONE);
    }
    if swarm.services.is_empty() {
        return Err(Error::usage("the Swarm has no services", "`docker service ls` lists them"));
    }

    let (neighbours, views) = (client.neighbours().await?.items, client.nodes().await?.items);
    let is_worker = |id| {
        views
            .iter()
            .filter_map(|it| it.member.as_ref())
            .any(|it| it.id == id && it.role == NodeRole::Worker)
    };
    let nodes: Vec<_> = neighbours
        .iter()
        .map(|it| ClusterNode {
            name: &it.node,
            swarm_id: &it.swarm_node_id,
            is_worker: is_worker(it.node_id),
            containers: &it.containers,
        })
        .collect();

    let Some(manager) = neighbours.iter().find(|it| info["Swarm"]["NodeID"] == it.swarm_node_id)
    else {
        return Err(Error::usage(
            "this Swarm manager is no node of the cluster",
            "add it with `smrctl machine add`",
        ));
    };
    let saved_services = swarm.services.clone();
    let adapted = swarm.adapt_to(&nodes).map_err(|(message, hint)| Error::usage(message, hint))?;

    super::secrets::read(docker, info, &mut swarm).await?;
    let mut imported = import::convert(&swarm);
    if !imported.errors.is_empty() {
        return Err(Error::Definitions { issues: imported.errors });
    }

    let request = TakeOverRequest {
        documents: imported.files.values().cloned().collect::<Vec<_>>().join("---\n"),
        timeout_seconds: args.timeout.0.as_secs(),
        swarm: Some(SwarmServices {
            manager: manager.node_id,
            specs: adapted.specs,
            jobs: adapted.jobs,
        }),
        ..TakeOverRequest::default()
    };
    let query =
        ApplyQuery { source: Some(args.dir.display().to_string()), ..ApplyQuery::default() };

    let preview =
        client.take_over(&ApplyQuery { dry_run: true, ..query.clone() }, &request).await?;
    preview
        .warnings
        .iter()
        .for_each(|it| settings.printer.note(format_args!("warning: {}", it.message)));
    let lines = preview.plan.iter().chain(&adapted.lines).chain(&imported.notes);
    if args.dry_run {
        return settings.printer.lines(lines).map(|()| DONE);
    }
    lines.for_each(|line| settings.printer.note(line));
    crate::question::confirm(
        settings,
        args.yes,
        "Remove these services from Swarm, and start them in the cluster?",
    )?;

    if !args.read_secrets {
        imported.files.remove(SECRETS_FILE);
    }
    save(
        settings,
        &args.dir,
        &imported,
        &json!({"name": preview.name, "services": saved_services, "networks": swarm.networks}),
    )?;

    for (node, labels) in adapted.labels {
        client.patch_node(&node, &NodePatch { labels, ..NodePatch::default() }).await?;
    }
    let begun = client.take_over(&query, &request).await?;
    let done = take_over::follow(settings, &client, begun, TakeOverPhase::Done).await?;

    take_over::print_result(settings, &client, &done).await?;
    Ok(DONE)
}

fn save(
    settings: &Settings,
    dir: &Path,
    imported: &Imported,
    of_swarm: &Value,
) -> Result<(), Error> {
    let saved = dir.join(SAVED[0]);

    // An attempt that was undone has written the same files.
    if take_over_name(dir).is_some() {
        let definitions = imported.files.keys().map(|name| dir.join(name));
        let jobs = imported.jobs.keys().map(|name| dir.join("jobs").join(name));
        for path in definitions.chain(jobs).chain([saved.join(SAVED[1])]) {
            let _ = fs::remove_file(path);
        }
    }

    super::write(settings, dir, imported)?;
    convert::write(&saved, &BTreeMap::from([(SAVED[1].to_owned(), format!("{of_swarm:#}\n"))]))
}
