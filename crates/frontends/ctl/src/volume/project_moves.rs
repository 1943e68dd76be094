//! `volume move` and `volume failover` for a whole project: each set of its data in turn.

use std::collections::BTreeMap;

use smr_cli_runtime::{
    args::{VolumeFailoverArgs, VolumeMoveArgs},
    error::Error,
    settings::Settings,
};
use smr_client::Client;
use smr_model::ReasonCode;
use smr_wire::{Code, CopyAction, CopyRequest, CopyView, DataAction, DataRequest, VolumeView};

use super::{
    backups::{confirm, request, wait_until_ready},
    moves::{moment, move_set, switch},
    owners::Owner,
};
use crate::{DONE, Outcome, job::refusal};

/// Moves what is not on the node yet, so a repeated command continues.
pub(super) async fn start(settings: &Settings, args: &VolumeMoveArgs, owners: &[Owner]) -> Outcome {
    let (client, printer, project) = (settings.client()?, settings.printer, &args.replica);
    let target = client.node(&args.node).await?.status;
    if owners.is_empty() {
        let hint = "`smrctl volume ls` lists the replicas with data; the others move with a drain";
        return Err(refusal(Code::Conflict, format!("no data pins `{project}`"), hint.to_owned()));
    }

    let elsewhere = owners.iter().filter(|it| it.volumes.iter().any(|it| it.node_id != target.id));
    let (members, leaving): (Vec<&Owner>, Vec<&Owner>) =
        elsewhere.partition(|it| it.is_member(owners));
    for member in &members {
        let name = member.name();
        printer.note(format_args!(
            "note: {name} looks like a member of a cluster, so it is left out; `smrctl volume move {name} NODE` moves it"
        ));
    }
    if leaving.is_empty() {
        printer.line(format_args!("{project} has nothing to move to {}", target.name))?;
        return Ok(DONE);
    }

    // Check all before anything stops. The answer names the set, which several replicas may share.
    let mut jobs = Vec::new();
    let mut sets: Vec<&Owner> = Vec::new();
    for owner in &leaving {
        let check = DataRequest {
            action: DataAction::Move,
            node: args.node.clone(),
            dry_run: true,
            ..request(&owner.key, None)
        };
        let job = client.start_operation(&check).await?.key;
        if !jobs.contains(&job) {
            jobs.push(job);
            sets.push(*owner);
        }
    }

    for (position, owner) in sets.iter().enumerate() {
        if !args.dry_run && has_arrived(&client, owner, target.id).await? {
            continue;
        }
        let wait = args.wait || position + 1 < sets.len();
        move_set(settings, args, (&owner.key, owner.name().as_str()), &target, wait).await?;
    }

    let awaited = leaving.iter().filter(|it| it.serves && args.wait && !args.dry_run);
    let nodes = awaited.map(|it| (it.key.clone(), target.name.as_str()));
    wait_until_ready(settings, nodes.collect()).await?;
    Ok(DONE)
}

/// Returns whether an earlier set has taken this replica's data along.
async fn has_arrived(client: &Client, owner: &Owner, node: u64) -> Result<bool, Error> {
    let (volumes, name) = (client.volumes().await?.items, owner.key.generated_name());
    let mut own =
        volumes.iter().filter(|it| it.pins && it.group == owner.key.group && it.replica == name);
    Ok(own.all(|it| it.node_id == node))
}

/// Switches each set whose node is down, or whose data is gone. It fails if one of them has to stay.
pub(super) async fn fail_over(
    settings: &Settings,
    args: &VolumeFailoverArgs,
    owners: &[Owner],
) -> Outcome {
    let (client, printer, project) = (settings.client()?, settings.printer, &args.replica);
    let nodes = client.nodes().await?.items;
    let is_gone = |volume: &VolumeView| {
        let code = volume.problem.as_ref().map(|it| &it.code);
        volume.is_unreachable(&nodes)
            || matches!(code, Some(ReasonCode::VolumeMissing | ReasonCode::DataDoubted))
    };

    let mut sets: Vec<(&Owner, CopyView)> = Vec::new();
    let mut failures: Vec<Error> = Vec::new();
    for owner in owners.iter().filter(|it| it.volumes.iter().any(is_gone)) {
        let check = CopyRequest { action: CopyAction::Failover(owner.key.clone()), dry_run: true };
        match client.change_copy(&check).await {
            Ok(copy) if sets.iter().any(|(_, known)| is_same_copy(known, &copy)) => {}
            Ok(copy) => sets.push((owner, copy)),
            Err(error) if error.code().is_none() => return Err(error.into()),
            Err(error) => {
                printer.note(format_args!("warning: {} does not fail over: {error}", owner.name()));
                failures.extend(owner.serves.then(|| Error::from(error)));
            }
        }
    }
    if sets.is_empty() {
        return Err(failures.pop().unwrap_or_else(|| {
            let message = format!("`{project}` has no data that is down and has a standby");
            refusal(Code::Conflict, message, "`smrctl volume move` loses nothing".to_owned())
        }));
    }

    let copies: Vec<&CopyView> = sets.iter().map(|it| &it.1).collect();
    for warning in other_moments(project, &copies, owners.iter().flat_map(|it| &it.volumes)) {
        printer.note(warning);
    }
    printer.note(format_args!(
        "warning: if its node is only cut off, {project} may still run and accept writes there; those stay in the old copy"
    ));
    if !args.yes {
        let describe = |(_, copy): &(&Owner, CopyView)| {
            let sources = copy.sources.join("`, `");
            format!("`{sources}` on {}, and lose all writes after {}", copy.node, moment(copy))
        };
        let parts: Vec<String> = sets.iter().map(describe).collect();
        confirm(settings, &format!("Start {project} with {}?", parts.join("; with ")))?;
    }

    // One standby that fails its check must not keep the other services down.
    let mut switched = Vec::new();
    for (owner, copy) in &sets {
        let name = format!("{project} (`{}`)", copy.sources.join("`, `"));
        match switch(settings, &client, &owner.key, &name).await {
            Ok(copy) => switched.push(copy),
            Err(error) => {
                printer.note(format_args!("warning: {name} does not fail over: {error}"));
                failures.push(error);
            }
        }
    }
    if let Some(error) = failures.pop() {
        return Err(error);
    }

    let mut nodes = BTreeMap::new();
    for owner in owners.iter().filter(|it| it.serves && args.wait) {
        // Members may have volumes of one name, on different nodes.
        let has_own =
            |copy: &&CopyView| owner.volumes.iter().any(|it| copy.sources.contains(&it.source));
        for copy in switched.iter().filter(has_own) {
            if has_arrived(&client, owner, copy.node_id).await? {
                nodes.insert(owner.key.clone(), copy.node.as_str());
            }
        }
    }
    wait_until_ready(settings, nodes).await?;
    Ok(DONE)
}

/// Names the data that will not be of one moment after a failover to these copies.
fn other_moments<'a>(
    project: &str,
    copies: &[&CopyView],
    volumes: impl Iterator<Item = &'a VolumeView>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    if copies.iter().any(|it| it.as_of != copies[0].as_of) {
        let describe = |it: &&CopyView| format!("`{}` of {}", it.sources.join("`, `"), moment(it));
        let parts: Vec<String> = copies.iter().map(describe).collect();
        warnings.push(format!(
            "warning: the standbys of {project} are of different moments ({}), so one service may refer to what another lacks",
            parts.join("; ")
        ));
    }

    for volume in volumes.filter(|it| !copies.iter().any(|copy| copy.sources.contains(&it.source)))
    {
        let why = if volume.origin == "image" {
            "; only its image declares it, so the service needs its own `x-standby`"
        } else {
            ""
        };
        warnings.push(format!(
            "warning: `{}` of {}/{} is not part of this failover, so it may not fit the other data{why}",
            volume.mount_point, volume.group, volume.replica
        ));
    }
    warnings
}

fn is_same_copy(a: &CopyView, b: &CopyView) -> bool {
    a.node_id == b.node_id && a.replica == b.replica && a.group == b.group
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::volume::owners::tests::volume;

    fn standby(sources: &[&str], as_of: &str) -> CopyView {
        let view = json!({"group": "shop", "replica": "shop-db-1", "sources": sources,
            "nodeId": 2, "node": "n2", "state": "standby", "asOf": as_of});
        serde_json::from_value(view).unwrap()
    }

    #[test]
    fn a_failover_names_the_data_that_is_of_another_moment() {
        let cache = VolumeView { origin: "image".to_owned(), ..volume("cache", "unnamed", 3) };
        let volumes = [volume("db", "rows", 1), volume("web", "files", 1), cache];
        let both = standby(&["files", "rows"], "2026-01-01T00:00:00Z");
        assert_eq!(other_moments("shop", &[&both], volumes[..2].iter()), Vec::<String>::new());

        let text = other_moments("shop", &[&both], volumes.iter()).concat();
        assert!(text.contains("`/data` of shop/shop-cache-1 is not part of"), "{text}");
        assert!(text.contains("only its image") && !text.contains("different moments"), "{text}");

        let rows = standby(&["rows"], "2026-01-01T00:00:00Z");
        let files = standby(&["files"], "2026-01-01T00:05:00Z");
        let text = other_moments("shop", &[&rows, &files], volumes[..2].iter()).concat();
        assert!(text.contains("different moments (`rows` of "), "{text}");
    }
}
