//! Checks whether an awaited state is already reached.

use smr_cli_runtime::error::Error;
use smr_client::Client;
use smr_model::{Kind, ReplicaState, ReplicaStatus};
use smr_wire::{ObjectQuery, ReplicaQuery};

use super::{DELETED, Target};

/// Returns whether the state signalled by events of type `kind` is already reached, and the
/// revision of that read.
pub(super) async fn is_reached(
    client: &Client,
    target: &Target,
    kind: &str,
) -> Result<(bool, u64), Error> {
    let query = ObjectQuery {
        kind: Some(target.kind.as_str().to_owned()),
        group: Some(target.group.clone()),
        prefix: Some(target.prefix.clone()),
        names: true,
        ..ObjectQuery::default()
    };
    let objects = client.objects(&query).await?;
    let object = objects.items.iter().any(|object| object.key.name == target.name);
    if target.kind == Kind::Gitops && object {
        let view = client.gitops_of(&target.group, &target.name).await?;
        return Ok((view.status.state.as_str() == kind, objects.revision));
    }
    if target.kind != Kind::Containers {
        return Ok((kind == DELETED && !object, objects.revision));
    }
    let query = ReplicaQuery { group: Some(target.group.clone()), name: None };
    let replicas = client.replicas(&query).await?;
    let mut matching = replicas.items.iter().filter(|replica| target.is_replica(&replica.key));
    let reached = match kind {
        DELETED => !object && matching.next().is_none(),
        _ => matching.any(|replica| is_in_state(replica, kind)),
    };
    // Use the earlier revision, so that changes between the two reads are replayed.
    Ok((reached, objects.revision.min(replicas.revision)))
}

/// Returns whether a replica is in the state, or has passed through it and still satisfies it.
fn is_in_state(replica: &ReplicaStatus, kind: &str) -> bool {
    match kind {
        "readiness_ready" => replica.ready && replica.state == ReplicaState::Running,
        _ => replica.state.as_str() == kind,
    }
}
