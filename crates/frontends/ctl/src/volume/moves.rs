//! `volume move`, `failover` and `discard`, and the moves of a drain.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{VolumeDiscardArgs, VolumeFailoverArgs, VolumeMoveArgs},
    error::Error,
    output::age,
    settings::Settings,
};
use smr_client::Client;
use smr_model::{Availability, JobRunState, NodeStatus, ReplicaKey};
use smr_wire::{
    Code, CopyAction, CopyRequest, CopyView, DataAction, DataRequest, NodePatch, VolumeList,
    VolumePlace,
};

use super::backups::{confirm, data_owner, request, wait_until_ready};
use crate::{
    DONE, Outcome,
    job::{POLL_INTERVAL, outlast_outage, refusal},
    operation,
};

pub(super) async fn start(settings: &Settings, args: &VolumeMoveArgs) -> Outcome {
    let client = settings.client()?;
    let (replica, name, exists) = data_owner(&client, &args.replica).await?;
    let target = client.node(&args.node).await?.status;

    move_set(settings, args, (&replica, name.as_str()), &target, args.wait).await?;
    if args.wait && !args.dry_run && exists {
        wait_until_ready(settings, [(replica, target.name.as_str())].into()).await?;
    }
    Ok(DONE)
}

/// Moves the set of a replica, which the user knows by `name`, or estimates its stop.
pub(super) async fn move_set(
    settings: &Settings,
    args: &VolumeMoveArgs,
    (replica, name): (&ReplicaKey, &str),
    target: &NodeStatus,
    wait: bool,
) -> Result<(), Error> {
    let (client, printer) = (settings.client()?, settings.printer);
    let volumes = client.volumes().await?.items;
    let own = volumes
        .iter()
        .find(|it| it.group == replica.group && it.replica == replica.generated_name());
    let started = client
        .start_operation(&DataRequest {
            action: if args.dry_run { DataAction::Estimate } else { DataAction::Move },
            node: args.node.clone(),
            max_stop: u32::try_from(args.max_stop.0.as_secs().max(1)).unwrap_or(u32::MAX),
            force: args.force,
            ..request(replica, None)
        })
        .await?;
    if let Some(own) = own
        && let Ok(source) = client.node(&own.node).await
        && source.status.arch != target.arch
    {
        let (from, to) = (&source.status.arch, &target.arch);
        printer.note(format_args!("warning: the data goes from {from} to {to}, and the files of some databases are not portable"));
    }
    if started.run.number == 0 {
        return printer.line(format_args!("{name}: it has nothing to copy"));
    } else if !args.dry_run {
        printer.line(format_args!("{}", started.id))?;
    }
    if wait || args.dry_run {
        operation::wait(settings, &client, &started.key, started.run.number, true).await?;
    }
    Ok(())
}

pub(super) fn moment(copy: &CopyView) -> String {
    copy.as_of.map_or_else(
        || "no complete moment".to_owned(),
        |it| format!("{it:.0} ({} ago)", age(it, Timestamp::now())),
    )
}

pub(super) async fn fail_over(settings: &Settings, args: &VolumeFailoverArgs) -> Outcome {
    let (client, printer) = (settings.client()?, settings.printer);
    let (replica, name, exists) = data_owner(&client, &args.replica).await?;
    let request = CopyRequest { action: CopyAction::Failover(replica.clone()), dry_run: true };
    let copy = client.change_copy(&request).await?;
    printer.note(format_args!(
        "warning: if its node is only cut off, {name} may still run and accept writes there; those stay in the old copy"
    ));
    if !args.yes {
        confirm(
            settings,
            &format!("Start {name} on {}, and lose all writes after {}?", copy.node, moment(&copy)),
        )?;
    }
    let node = switch(settings, &client, &replica, &name).await?.node;
    if args.wait && exists {
        wait_until_ready(settings, [(replica, node.as_str())].into()).await?;
    }
    Ok(DONE)
}

/// Makes the standby of a replica's set its data, and returns that standby.
pub(super) async fn switch(
    settings: &Settings,
    client: &Client,
    replica: &ReplicaKey,
    name: &str,
) -> Result<CopyView, Error> {
    let printer = settings.printer;
    let request = CopyRequest { action: CopyAction::Failover(replica.clone()), dry_run: false };
    let copy = client.change_copy(&request).await?;
    if copy.taking_over {
        printer.note(format_args!("verifying the standby on {}", copy.node));
        await_switch(client, &copy).await?;
    }
    printer.line(format_args!(
        "{name} fails over to {}, with its data of {}",
        copy.node,
        moment(&copy)
    ))?;
    Ok(copy)
}

/// Waits until a standby has become the data. The leader ends the failover if its node goes down.
async fn await_switch(client: &Client, standby: &CopyView) -> Result<(), Error> {
    loop {
        // One response may have its two lists from before and after the switch.
        let mut copies = outlast_outage(|| client.volumes()).await?.copies.into_iter();
        let problem = match copies
            .find(|it| it.node_id == standby.node_id && it.sources == standby.sources)
        {
            Some(copy) if copy.taking_over => {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            Some(copy) if !copy.problem.is_empty() => copy.problem,
            _ => "the failover was cancelled; see `smrctl events`".to_owned(),
        };
        let volumes = outlast_outage(|| client.volumes()).await?.items;
        if volumes
            .iter()
            .any(|it| it.node_id == standby.node_id && standby.sources.contains(&it.source))
        {
            return Ok(());
        }
        let message = format!("the standby on {} has not taken over: {problem}", standby.node);
        let hint = "nothing has changed; `smrctl ps` shows the other copies and the last backup";
        return Err(refusal(Code::Conflict, message, hint.to_owned()));
    }
}

pub(super) async fn discard(
    settings: &Settings,
    VolumeDiscardArgs { volume, node, yes, wait }: VolumeDiscardArgs,
) -> Outcome {
    let client = settings.client()?;
    let request = CopyRequest {
        action: CopyAction::Discard(VolumePlace { volume, node, may_be_empty: false }),
        dry_run: true,
    };
    let copy = client.change_copy(&request).await?;
    let what =
        format!("the {} copy of `{}` on {}", copy.state, copy.sources.join("`, `"), copy.node);
    if !yes {
        confirm(settings, &format!("Delete {what}, which has the data of {}?", moment(&copy)))?;
    }
    client.change_copy(&CopyRequest { dry_run: false, ..request }).await?;
    let is_pending = |it: &CopyView| {
        it.node_id == copy.node_id && it.sources == copy.sources && it.state == "discarded"
    };
    for _ in (0..1200).take_while(|_| wait) {
        if !client.volumes().await?.copies.iter().any(is_pending) {
            return settings.printer.line(format_args!("deleted {what}")).map(|()| DONE);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if wait {
        let hint = "it does so once it and its engine are up; see its log".to_owned();
        return Err(refusal(
            Code::Conflict,
            format!("{} has not deleted the copy yet", copy.node),
            hint,
        ));
    }
    settings.printer.line(format_args!("deleting {what}")).map(|()| DONE)
}

/// Drains a node and has its volumes moved. With `wait`, shows the moves, and fails if data stays.
pub async fn move_volumes(
    settings: &Settings,
    client: &Client,
    node: &str,
    wait: bool,
) -> Result<(), Error> {
    let earlier = client
        .operations()
        .await?
        .items
        .into_iter()
        .filter(|it| !it.run.progress.state.is_active());
    let earlier: BTreeSet<String> = earlier.map(|it| it.id).collect();

    let change = NodePatch {
        availability: Some(Availability::Drain),
        move_volumes: true,
        ..NodePatch::default()
    };
    let status = client.patch_node(node, &change).await?.status;

    let (mut shown, mut failures) = (BTreeMap::new(), 0);
    let volumes = loop {
        if !wait {
            return Ok(());
        }
        // The moves outlive a change of the leader, so the wait should too.
        let (volumes, operations) = match (client.volumes().await, client.operations().await) {
            (Ok(volumes), Ok(operations)) => (volumes, operations.items),
            (Err(error), _) | (_, Err(error)) if failures == 20 => return Err(error.into()),
            _ => {
                failures += 1;
                tokio::time::sleep(POLL_INTERVAL * 4).await;
                continue;
            }
        };
        failures = 0;

        let is_own = |it: &smr_wire::OperationView| {
            matches!(it.run.decode_task(&it.key.job), smr_model::Task::Move { .. })
                && it.run.task.as_ref().is_some_and(|it| it.node == status.id)
        };
        for it in operations.into_iter().filter(|it| is_own(it) && !earlier.contains(&it.id)) {
            let progress = it.run.progress;
            let is_over = !progress.state.is_active() && progress.state != JobRunState::Completed;
            let text = if is_over {
                format!("failed: {}", progress.message)
            } else {
                progress.step.to_string()
            };
            if !text.is_empty() && shown.insert(it.id.clone(), text.clone()).as_ref() != Some(&text)
            {
                settings.printer.note(format_args!("{}: {text}", it.id));
            }
        }

        if !volumes.emptying.contains(&status.id) {
            break volumes;
        }
        tokio::time::sleep(POLL_INTERVAL * 2).await;
    };
    require_no_data(&status, &volumes)
}

/// Fails if a drained node still has volumes or standbys.
fn require_no_data(
    status: &NodeStatus,
    VolumeList { items, copies, .. }: &VolumeList,
) -> Result<(), Error> {
    let data = items
        .iter()
        .filter(|it| it.node_id == status.id)
        .map(|it| format!("`{}` of {}/{}", it.source, it.group, it.replica));
    let standbys = copies.iter().filter(|it| it.node_id == status.id && it.state == "standby");
    let left: Vec<String> = data
        .chain(standbys.map(|it| format!("the standby of {}/{}", it.group, it.replica)))
        .collect();
    if left.is_empty() {
        return Ok(());
    }

    let hint = "`smrctl operation ls` has the reasons; data that no replica uses any more stays, until `smrctl volume forget`";
    Err(refusal(
        Code::Conflict,
        format!("{} is drained, but still has {}", status.name, left.join(", ")),
        hint.to_owned(),
    ))
}
