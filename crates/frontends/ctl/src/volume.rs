//! `volume`: the locations of replica data, its backups and its copies.

mod backups;
pub(crate) mod files;
pub(crate) mod moves;
pub(crate) mod owners;
pub(crate) mod project_backups;
pub(crate) mod project_moves;
mod target;

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{Output, VolumeCommand, VolumeForgetArgs, VolumePlaceArgs, VolumeTargetCommand},
    output::{copy_table, volume_table},
    settings::Settings,
};
use smr_wire::{VolumePlace, VolumeView};

use super::{DONE, Outcome, replica_name};

/// Runs a `volume` subcommand.
pub(crate) async fn run(settings: &Settings, mut command: VolumeCommand) -> Outcome {
    let target = match &mut command {
        VolumeCommand::Backup(args) | VolumeCommand::Check(args) => Some(&mut args.object),
        VolumeCommand::Snapshots(args) => Some(&mut args.object),
        VolumeCommand::Restore(args) => Some(&mut args.replica),
        VolumeCommand::Move(args) => Some(&mut args.replica),
        VolumeCommand::Failover(args) => Some(&mut args.replica),
        _ => None,
    };
    if let Some(target) = target {
        *target = crate::names::qualify(settings, target).await?;
    }

    match command {
        VolumeCommand::Ls(output) => list(settings, output.output).await,
        VolumeCommand::Backup(args) => {
            backups::start(settings, smr_model::DataJob::Backup, &args).await
        }
        VolumeCommand::Check(args) => {
            backups::start(settings, smr_model::DataJob::Check, &args).await
        }
        VolumeCommand::Snapshots(args) => backups::list(settings, &args).await,
        VolumeCommand::Restore(args) => backups::restore(settings, &args).await,
        VolumeCommand::Target(VolumeTargetCommand::Add(args)) => target::add(settings, &args).await,
        VolumeCommand::Move(args) => match owners::of_argument(settings, &args.replica).await? {
            Some(owners) => project_moves::start(settings, &args, &owners).await,
            None => moves::start(settings, &args).await,
        },
        VolumeCommand::Failover(args) => {
            match owners::of_argument(settings, &args.replica).await? {
                Some(owners) => project_moves::fail_over(settings, &args, &owners).await,
                None => moves::fail_over(settings, &args).await,
            }
        }
        VolumeCommand::Discard(args) => moves::discard(settings, args).await,
        VolumeCommand::Resolve(args) => files::resolve(settings, args).await,
        VolumeCommand::Place(args) => place(settings, args).await,
        VolumeCommand::Forget(args) => forget(settings, args).await,
    }
}

async fn list(settings: &Settings, output: Output) -> Outcome {
    let client = settings.client()?;
    let mut list = client.volumes().await?;
    if let Some(group) = &settings.only_group {
        list.items.retain(|volume| volume.group == *group);
        list.copies.retain(|copy| copy.group == *group);
    }
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(&list)?,
        Output::Yaml => printer.yaml(&list)?,
        Output::Name => printer.lines(list.items.iter().map(|volume| &volume.source))?,
        Output::Table | Output::Wide => {
            printer.table(&volume_table(&list.items, Timestamp::now()))?;
            if !list.copies.is_empty() {
                printer.line("")?;
                printer.table(&copy_table(&list.copies, Timestamp::now()))?;
            }
        }
    }
    let problems = list.items.iter().filter_map(|volume| Some(&volume.problem.as_ref()?.message));
    for message in problems.collect::<std::collections::BTreeSet<_>>() {
        printer.note(format_args!("warning: {message}"));
    }
    for copy in list.copies.iter().filter(|copy| !copy.problem.is_empty()) {
        printer.note(format_args!(
            "warning: the standby of {} on {} cannot take over: {}",
            copy.replica, copy.node, copy.problem
        ));
    }
    settings.note_stale(&client, Some(list.revision));
    Ok(DONE)
}

async fn place(settings: &Settings, args: VolumePlaceArgs) -> Outcome {
    let client = settings.client()?;
    let request =
        VolumePlace { volume: args.volume, node: args.node, may_be_empty: args.may_be_empty };
    let done = client.place_volume(&request).await?;
    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&done)?,
        Output::Yaml => printer.yaml(&done)?,
        Output::Name => printer.lines(done.items.iter().map(|volume| &volume.source))?,
        Output::Table | Output::Wide => {
            for VolumeView { group, replica, source, node, .. } in &done.items {
                printer.line(format_args!(
                    "containers/{group}/{replica}: its volume `{source}` is on {node}"
                ))?;
            }
        }
    }
    Ok(DONE)
}

async fn forget(settings: &Settings, args: VolumeForgetArgs) -> Outcome {
    let (group, name) =
        replica_name(settings, &super::names::resolve(settings, &args.replica.replica).await?)?;
    let client = settings.client()?;
    let done = client.forget_volumes(&group, &name, args.volume).await?;
    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&done)?,
        Output::Yaml => printer.yaml(&done)?,
        Output::Name => printer.lines(done.items.iter().map(|volume| &volume.source))?,
        Output::Table | Output::Wide => {
            for volume in &done.items {
                printer.line(format_args!(
                    "containers/{}/{}: no longer bound to `{}` on {}",
                    volume.group,
                    volume.replica,
                    volume.source,
                    if volume.node.is_empty() { "a removed node" } else { &volume.node }
                ))?;
            }
        }
    }
    for warning in &done.warnings {
        settings.printer.note(format_args!("warning: {}", warning.message));
    }
    Ok(DONE)
}
