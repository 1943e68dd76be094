//! What the commands share that move services into the cluster and out of it: the plan and the progress.

use std::{collections::BTreeSet, time::Duration};

use smr_cli_runtime::{error::Error, settings::Settings};
use smr_client::Client;
use smr_model::{Creator, Kind};
use smr_wire::{ApiError, Code, NodeNeighbours, ReplicaQuery, TakeOverPhase, TakeOverView};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the node may stay away, as for a reboot, before this client gives up.
const MAX_SILENCE: Duration = Duration::from_mins(2);

/// Prints the phases of a take-over until it has ended, and fails unless that is as `wanted`.
pub(crate) async fn follow(
    settings: &Settings,
    client: &Client,
    begun: TakeOverView,
    wanted: TakeOverPhase,
) -> Result<TakeOverView, Error> {
    let continues = "it continues in the cluster, and is undone unless it succeeds; `smrctl ps` shows the result";
    let ended = tokio::select! {
        ended = until_ended(settings, client, begun) => ended.inspect_err(|_| settings.printer.note(format_args!("note: {continues}")))?,
        Ok(()) = tokio::signal::ctrl_c() => {
            return Err(ApiError::new(Code::Conflict, "the wait was interrupted").hint(continues).into());
        }
    };

    let errors = ended.errors.join("\n");
    let error = match ended.phase {
        phase if phase == wanted => {
            ended.errors.iter().for_each(|error| settings.printer.note(format_args!("warning: {error}")));
            return Ok(ended);
        }
        TakeOverPhase::Undone => ApiError::new(Code::Conflict, format!("the take-over was undone: {errors}"))
            .hint("the old containers run again, with their data; fix the cause, and repeat the command"),
        _ => ApiError::new(Code::Conflict, format!("the old containers could not be brought back: {errors}")).hint(
            "no data was deleted; if `smrctl ps` lists none of the services, start them with `docker compose up -d` or \
             `docker stack deploy` on that server",
        ),
    };
    Err(error.into())
}

async fn until_ended(
    settings: &Settings,
    client: &Client,
    mut view: TakeOverView,
) -> Result<TakeOverView, Error> {
    let mut printed = None;
    let mut answered_at = tokio::time::Instant::now();

    while view.phase.is_active() {
        if printed.replace(view.phase) != Some(view.phase) {
            settings.printer.note(describe(view.phase));
        }
        tokio::time::sleep(POLL_INTERVAL).await;

        match client.take_over_progress(&view.name).await {
            Ok(next) => (view, answered_at) = (next, tokio::time::Instant::now()),
            Err(error) if error.is_transient() && answered_at.elapsed() < MAX_SILENCE => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(view)
}

fn describe(phase: TakeOverPhase) -> &'static str {
    match phase {
        TakeOverPhase::Preparing => "preparing, while the old containers run",
        TakeOverPhase::Parking => "stopping the old containers",
        TakeOverPhase::Starting => "starting the replicas, and waiting until they are ready",
        TakeOverPhase::Finishing => "removing the old containers; their volumes stay",
        TakeOverPhase::Removing => "removing the replicas; their volumes stay",
        TakeOverPhase::Restoring => "starting the old containers",
        TakeOverPhase::Done | TakeOverPhase::Undone | TakeOverPhase::Failed => "ended",
    }
}

/// Prints the addresses of the services that a take-over has started.
pub(crate) async fn print_result(
    settings: &Settings,
    client: &Client,
    done: &TakeOverView,
) -> Result<(), Error> {
    let services: Vec<_> = done.objects.iter().filter(|key| key.kind == Kind::Containers).collect();

    crate::apply::print_replica_warnings(settings, client, services.iter().copied().collect(), &[])
        .await?;
    for line in crate::apply::published_addresses(client, &services, true).await? {
        settings.printer.note(line);
    }
    settings.printer.lines(services.iter().map(|key| format!("{key}: taken over")))
}

/// Says what new nodes run already and how that moves in, and which ports they open. It never fails the caller.
pub async fn introduce_nodes(settings: &Settings, client: &Client, names: &[&str]) {
    let Ok(neighbours) = client.neighbours().await else { return };
    for node in neighbours.items.iter().filter(|it| names.contains(&&*it.node)) {
        for line in movable_projects(node) {
            settings.printer.note(line);
        }
    }

    let replicas =
        client.replicas(&ReplicaQuery::default()).await.into_iter().flat_map(|list| list.items);
    let ports =
        replicas.flat_map(|replica| replica.ports).filter(smr_model::PortMapping::is_ingress);
    let ports = Vec::from_iter(ports.map(|port| port.host).collect::<BTreeSet<_>>()).join(", ");

    if !ports.is_empty() {
        settings.printer.note(format_args!(
            "note: these published ports answer on every node, and so on {} too: {ports}; `allow` or `mode: host` limits a port",
            names.join(", ")
        ));
    }
}

fn movable_projects(node: &NodeNeighbours) -> BTreeSet<String> {
    let running = node.containers.iter().filter(|container| container.is_running);

    let lines = running.filter_map(|container| {
        let (name, command) = (&node.node, container.creator.take_over_command()?);
        Some(match &container.creator {
            Creator::Compose { project, directory, .. } => {
                format!("{name}: Compose runs `{project}`; to move it in, run `{command}` in {directory} there, or in your copy of it")
            }
            creator => {
                let what = creator.project().map_or_else(|| "services".to_owned(), |it| format!("the stack `{it}`"));
                format!("{name}: Swarm runs {what}; to move that in, run `sudo {command}` on a manager")
            }
        })
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use smr_model::Neighbour;

    use super::*;

    #[test]
    fn each_running_project_and_stack_is_listed_once_with_its_command() {
        let compose = |project: &str, service: &str| Creator::Compose {
            project: project.to_owned(),
            service: service.to_owned(),
            directory: format!("/srv/{project}"),
        };
        let swarm = Creator::Swarm { stack: "mail".to_owned(), service: "mail_web".to_owned() };
        let containers = [
            (compose("shop", "db"), true),
            (compose("shop", "web"), true),
            (compose("old", "db"), false),
            (swarm, true),
            (Creator::Other, true),
        ]
        .map(|(creator, is_running)| Neighbour {
            creator,
            is_running,
            ..Neighbour::default()
        });

        let node = NodeNeighbours {
            node: "n1".to_owned(),
            containers: containers.into(),
            ..Default::default()
        };
        assert_eq!(
            Vec::from_iter(movable_projects(&node)),
            [
                "n1: Compose runs `shop`; to move it in, run `smrctl apply . --take-over` in /srv/shop there, or in your copy of it",
                "n1: Swarm runs the stack `mail`; to move that in, run `sudo smrctl import swarm mail --stack mail --take-over` on a manager",
            ]
        );
    }
}
