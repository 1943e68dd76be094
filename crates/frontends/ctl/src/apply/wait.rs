//! `apply --wait`: waits for everything that an apply has stored.

use std::time::Instant;

use smr_cli_runtime::{args::ApplyArgs, error::Error, settings::Settings};
use smr_client::Client;
use smr_model::{Kind, ObjectKey};
use smr_wire::{ApiError, ApplyAction, ApplyResponse, Code};

use super::{print_replica_warnings, published_addresses};
use crate::{gitops, image, inventory, routes, source::Body, wait_state::ReadinessWait, waiting};

/// Waits, and says what happens next if the user or the timeout ends that.
pub(super) async fn run(
    settings: &Settings,
    client: &Client,
    body: &Body,
    response: &ApplyResponse,
    args: &ApplyArgs,
) -> Result<(), Error> {
    let waiting = until_served(settings, client, body, response, args);
    if response.releases.is_empty() {
        return waiting
            .await
            .map_err(|error| waiting::with_total_timeout(error, args.waiting.timeout.0));
    }

    let error = tokio::select! {
        outcome = waiting => match outcome {
            Err(error @ Error::WaitTimeout { .. }) => waiting::with_total_timeout(error, args.waiting.timeout.0),
            outcome => return outcome,
        },
        Ok(()) = tokio::signal::ctrl_c() => ApiError::new(Code::Conflict, "the wait was interrupted").into(),
    };

    // Only a project that this apply has created entirely may be removed to cancel it.
    let services = || response.results.iter().filter(|result| result.key.kind == Kind::Containers);
    let is_new = response.left.is_empty() && services().all(|it| it.action == ApplyAction::Created);
    let can_return = services().any(|it| it.action == ApplyAction::Updated);

    for project in body.projects().split(',') {
        let cancel = match (is_new, can_return) {
            (true, _) => format!("`smrctl remove {project}`"),
            (false, true) => format!("`smrctl rollback {project}`"),
            (false, false) => "releasing the earlier file".to_owned(),
        };
        settings.printer.note(format_args!(
            "note: the release continues in the cluster; `smrctl rollout status {project} --wait` follows it, and \
             {cancel} cancels it"
        ));
    }
    Err(error)
}

async fn until_served(
    settings: &Settings,
    client: &Client,
    body: &Body,
    response: &ApplyResponse,
    args: &ApplyArgs,
) -> Result<(), Error> {
    let started = Instant::now();
    let remaining = || args.waiting.timeout.0.saturating_sub(started.elapsed());
    let monitor = args.waiting.monitor.map(|monitor| monitor.0);

    let all = || response.results.iter().chain(&response.followers);
    let applied: Vec<&ObjectKey> = response.results.iter().map(|result| &result.key).collect();
    let written = || all().filter(|it| it.action != ApplyAction::Unchanged).map(|it| &it.key);

    // What a repository deploys can be in any group.
    let (cluster, client) = (client, &waiting::narrowed(client, all().map(|it| &it.key.group)));

    inventory::wait_until_created(settings, client, applied.iter().copied(), remaining()).await?;

    // New objects have no rollout.
    let existing = all().filter(|result| result.action != ApplyAction::Created);
    let existing: Vec<_> = existing.map(|result| (result.key.clone(), result.generation)).collect();
    let mut wait = ReadinessWait::new(all().map(|result| (result.key.clone(), result.generation)))
        .monitoring(written(), monitor)
        .of_releases(response.releases.clone(), body.project.is_some())
        .in_project_words()
        .with_replica_lines(args.verbose);
    if args.starts_stopped {
        wait.started = super::stopped::start(settings, client, &wait, remaining()).await?;
    }
    waiting::ready(settings, client, wait, &existing, remaining()).await?;

    for key in applied.iter().filter(|key| key.kind == Kind::Gitops) {
        gitops::wait_until_deployed(settings, cluster, key, monitor, remaining()).await?;
    }

    let stored = crate::volume::files::generations_of(response);
    let synced = crate::volume::files::wait_until_synced(client, &stored, remaining()).await?;

    let addresses = published_addresses(client, &applied, body.is_project).await?;
    print_replica_warnings(
        settings,
        client,
        written().chain(&synced).collect(),
        &response.releases,
    )
    .await?;
    for line in addresses {
        settings.printer.note(line);
    }

    let is_applied = |group: &str| applied.iter().any(|key| key.group == group);
    let (routes, ()) = tokio::join!(
        routes::wait_and_print(settings, client, &applied, remaining()),
        image::wait_for_keepers(settings, client, &is_applied, remaining()),
    );
    routes
}
