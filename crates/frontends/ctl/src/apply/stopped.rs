//! Starts the stopped services of a project for `up`, as `docker compose up` does.
//!
//! A service is often stopped because its code does harm, or for a migration. So it starts only once its
//! replicas have the generation that was applied, and never with the previous one.

use std::{collections::BTreeSet, time::Duration};

use smr_cli_runtime::{error::Error, settings::Settings};
use smr_client::Client;
use smr_model::{ObjectKey, ReleaseState, ReplicaKey, ReplicaState, ReplicaStatus};
use smr_wire::{ReplicaQuery, VerdictRequest};

use crate::{
    inventory::POLL_INTERVAL,
    wait_state::ReadinessWait,
    waiting::{self, Check},
};

/// Returns the replicas that it has started. It gives up when the release cannot go on; the wait says why.
pub(super) async fn start(
    settings: &Settings,
    client: &Client,
    wait: &ReadinessWait,
    limit: Duration,
) -> Result<Vec<ReplicaKey>, Error> {
    let deadline = tokio::time::Instant::now() + limit;
    let mut pending = find(client, wait).await?;
    if pending.is_empty() {
        return Ok(Vec::new());
    }
    let names: Vec<String> = pending.iter().map(|key| wait.label(key)).collect();
    settings.printer.note(format_args!("starting what was stopped: {}", names.join(", ")));

    let (request, mut started) = (wait.verdict_request(&[]), Vec::new());
    while tokio::time::Instant::now() < deadline {
        match start_due(client, wait, &request, &mut pending, &mut started).await {
            Ok(true) => break,
            Err(error) if !error.is_transient() => return Err(error.into()),
            Ok(false) | Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }

    // A replica that is still stopped would pass the wait.
    let check = |it: &ReplicaStatus| if is_stopped(it) { Check::Waiting } else { Check::Done };
    waiting::each(settings, client, &started, "started", check, limit).await?;
    Ok(started)
}

/// One with a reason was stopped by the cluster, as for a restore.
fn is_stopped(replica: &ReplicaStatus) -> bool {
    replica.state == ReplicaState::Stopped && replica.reason.is_none() && !replica.node_down
}

/// Leaves out steps, which a stop has cancelled, and services whose visitors get a maintenance page.
async fn find(client: &Client, wait: &ReadinessWait) -> Result<BTreeSet<ObjectKey>, Error> {
    let replicas = client.replicas(&ReplicaQuery::default()).await?.items;
    let stopped = replicas.iter().filter(|it| is_stopped(it)).map(|it| it.key.object());
    let mut services: BTreeSet<_> =
        stopped.filter(|key| wait.wanted.contains_key(key) && !wait.is_step(key)).collect();

    if !services.is_empty() {
        for route in client.routes().await?.items.iter().filter(|it| it.maintenance.is_some()) {
            services.remove(&route.object);
        }
    }
    Ok(services)
}

/// Starts those of `pending` that have their generation. Returns whether no other one can follow.
async fn start_due(
    client: &Client,
    wait: &ReadinessWait,
    request: &VerdictRequest,
    pending: &mut BTreeSet<ObjectKey>,
    started: &mut Vec<ReplicaKey>,
) -> Result<bool, smr_client::Error> {
    let mut halted = client.verdicts(request).await?.items;
    halted.retain(|it| {
        waiting::has_stopped(it.status.state) || it.status.state == ReleaseState::Canary
    });
    let replicas = client.replicas(&ReplicaQuery::default()).await?.items;

    for key in pending.clone() {
        let own: Vec<_> =
            replicas.iter().filter(|it| it.key.object() == key && is_stopped(it)).collect();
        let is_due = own.iter().all(|it| it.generation >= wait.wanted[&key].generation);
        if is_due && halted.iter().all(|it| it.key != key) {
            if client.start(&key.group, &key.name).await?.changed {
                started.extend(own.iter().map(|it| it.key.clone()));
            }
            pending.remove(&key);
        }
    }
    Ok(pending.is_empty() || !halted.is_empty())
}
