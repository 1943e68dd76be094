//! `node`: the nodes of the cluster.

mod drain;
mod evacuation;
pub mod own_certificate;

use std::collections::BTreeMap;

pub use crate::volume::moves::move_volumes;
pub use drain::drain;
use jiff::Timestamp;
use smr_cli_runtime::{
    args::{
        NodeDrainArgs, NodeInspectArgs, NodeLabelArgs, NodeRmArgs, NodesCommand, ObjectFormat,
        Output,
    },
    error::Error,
    failover::remember_nodes,
    output::node_table,
    settings::Settings,
};
use smr_model::{Availability, NodeRole};
use smr_wire::{NodePatch, NodeView};

use super::{DONE, Outcome, with_progress_note};
pub use evacuation::Evacuation;

/// Runs a `node` subcommand.
pub(crate) async fn run(settings: &Settings, command: NodesCommand) -> Outcome {
    match command {
        NodesCommand::Ls(output) => list(settings, output.output).await,
        NodesCommand::Inspect(args) => inspect(settings, &args).await,
        NodesCommand::Promote(args) => set_role(settings, &args.node, NodeRole::Voter).await,
        NodesCommand::Demote(args) => set_role(settings, &args.node, NodeRole::Worker).await,
        NodesCommand::Drain(args) => drain_node(settings, &args).await,
        NodesCommand::Cordon(args) => {
            set_availability(settings, &args.node, Availability::Pause, "paused").await
        }
        NodesCommand::Uncordon(args) => {
            set_availability(settings, &args.node, Availability::Active, "active").await
        }
        NodesCommand::Label(args) => label(settings, &args).await,
        NodesCommand::Rm(args) => remove(settings, &args).await,
    }
}

/// Runs `node ls`.
pub(crate) async fn list(settings: &Settings, output: Output) -> Outcome {
    let client = settings.client()?;
    let list = client.nodes().await?;
    remember_nodes(&settings.contexts, &settings.context()?, &list.items);
    let printer = settings.printer;
    match output {
        Output::Table | Output::Wide => {
            printer.table(&node_table(&list.items, output == Output::Wide, Timestamp::now()))?;
        }
        Output::Json => printer.json(&list)?,
        Output::Yaml => printer.yaml(&list)?,
        Output::Name => printer.lines(list.items.iter().map(|node| &node.status.name))?,
    }
    settings.note_stale(&client, None);
    Ok(DONE)
}

async fn inspect(settings: &Settings, args: &NodeInspectArgs) -> Outcome {
    let client = settings.client()?;
    let node = client.node(&args.node.node).await?;
    match args.output {
        ObjectFormat::Json => settings.printer.json(&node)?,
        ObjectFormat::Yaml => settings.printer.yaml(&node)?,
        ObjectFormat::Name => settings.printer.line(&node.status.name)?,
    }
    settings.note_stale(&client, None);
    Ok(DONE)
}

async fn patch(settings: &Settings, node: &str, patch: &NodePatch) -> Result<NodeView, Error> {
    let client = settings.client()?;
    Ok(with_progress_note(settings, "updating the node", client.patch_node(node, patch)).await?)
}

async fn set_role(settings: &Settings, node: &str, role: NodeRole) -> Outcome {
    let change = NodePatch { role: Some(role), ..NodePatch::default() };
    let node = patch(settings, node, &change).await?;
    let name = &node.status.name;
    settings.printer.line(match role {
        NodeRole::Voter => format!("node {name} may vote"),
        NodeRole::Worker => format!("node {name} does not vote"),
    })?;
    if role == NodeRole::Voter {
        settings.printer.note(
            "note: the node becomes a voter once it has caught up, if there are fewer voters than set in `smrctl \
             cluster settings`",
        );
    } else if node.member.as_ref().is_some_and(|it| !it.restricted) {
        let keys: Vec<_> = node.status.manager_keys.iter().map(|key| format!("`{key}`")).collect();
        let ignored = if keys.is_empty() {
            String::new()
        } else {
            format!(", and ignores {} in its `smr.toml`", keys.join(", "))
        };
        settings.printer.note(format_args!(
            "note: as a worker it takes no commands for the cluster{ignored}. It has had the cluster's keys, so run \
             `smrctl cert rotate-ca` next"
        ));
    }
    Ok(DONE)
}

async fn set_availability(
    settings: &Settings,
    node: &str,
    availability: Availability,
    word: &str,
) -> Outcome {
    let change = NodePatch { availability: Some(availability), ..NodePatch::default() };
    let node = patch(settings, node, &change).await?;
    settings.printer.line(format_args!("node {} is {word}", node.status.name))?;
    Ok(DONE)
}

async fn drain_node(settings: &Settings, args: &NodeDrainArgs) -> Outcome {
    let client = settings.client()?;
    let wait = args.wait.then_some(args.timeout.0);
    if args.force {
        let availability = Some(Availability::Drain);
        let change = NodePatch { availability, force: true, ..NodePatch::default() };
        patch(settings, &args.node.node, &change).await?;
    }
    if args.move_volumes {
        move_volumes(settings, &client, &args.node.node, args.wait).await?;
    }
    let (node, evacuation) = drain(settings, &client, &args.node.node, args.stop, wait).await?;
    let name = &node.status.name;
    settings.printer.line(match evacuation {
        None => format!("node {name} is being drained"),
        Some(evacuation) => format!("node {name} is drained{evacuation}"),
    })?;
    Ok(DONE)
}

async fn label(settings: &Settings, args: &NodeLabelArgs) -> Outcome {
    let (labels, remove_labels) = label_changes(&args.changes)?;
    let change = NodePatch { labels, remove_labels, ..NodePatch::default() };
    let node = patch(settings, &args.node.node, &change).await?;
    let labels = super::pairs(&node.effective_labels);
    let text = if labels.is_empty() { "no labels" } else { &labels };
    settings.printer.line(format_args!("node {}: {text}", node.status.name))?;
    Ok(DONE)
}

/// Parses label arguments into labels to set and labels to remove.
pub(crate) fn label_changes(
    changes: &[String],
) -> Result<(BTreeMap<String, String>, Vec<String>), Error> {
    let (mut set, mut removed) = (BTreeMap::new(), Vec::new());
    for change in changes {
        match (change.split_once('='), change.strip_suffix('-')) {
            (Some((key, value)), _) if !key.is_empty() => {
                set.insert(key.to_owned(), value.to_owned());
            }
            (None, Some(key)) if !key.is_empty() => removed.push(key.to_owned()),
            _ => {
                return Err(Error::usage(
                    format!("invalid label change `{change}`"),
                    "use `KEY=VALUE` to set a label or `KEY-` to remove one",
                ));
            }
        }
    }
    match removed.iter().find(|key| set.contains_key(*key)) {
        Some(key) => {
            Err(Error::usage(format!("`{key}` is both set and removed"), "specify each label once"))
        }
        None => Ok((set, removed)),
    }
}

/// Lists the replicas that would wait for their data without the node, and asks on a terminal.
async fn confirm_waiting_replicas(
    settings: &Settings,
    client: &smr_client::Client,
    args: &NodeRmArgs,
) -> Result<(), Error> {
    // The removal reports an unknown node, or a cluster that does not answer.
    let (Ok(node), Ok(list)) = tokio::join!(client.node(&args.node.node), client.volumes()) else {
        return Ok(());
    };
    let (node, mut volumes) = (node.status, list.items);
    volumes.retain(|volume| volume.node_id == node.id && volume.pins);
    if volumes.is_empty() {
        return Ok(());
    }

    let printer = settings.printer;
    printer.note(format_args!("these replicas have data on {}, and will wait for it:", node.name));
    for smr_wire::VolumeView { group, replica, source, mount_point, .. } in &volumes {
        printer.note(format_args!("  {group}/{replica}: `{source}` at `{mount_point}`"));
    }
    printer.note(
        "`smrctl volume move`, `failover` or `restore` brings the data to another node; `smrctl volume forget` \
         starts a replica without it",
    );
    crate::question::confirm(settings, args.yes, "Remove the node?")
}

async fn remove(settings: &Settings, args: &NodeRmArgs) -> Outcome {
    let client = settings.client()?;
    confirm_waiting_replicas(settings, &client, args).await?;
    let removing = client.remove_node(&args.node.node, args.force);
    let removed = with_progress_note(settings, "removing the node", removing).await?;
    let status = &removed.node.status;
    settings.printer.line(format_args!("node {} ({}) removed", status.name, status.id))?;
    for certificate in &removed.revoked {
        settings.printer.line(format_args!(
            "revoked: {} of {}, issued to that machine's administrators",
            certificate.serial, certificate.name
        ))?;
    }

    if let Some(own) = &removed.kept {
        own_certificate::replace(settings, &client, own).await;
    }
    settings.printer.note(
        "note: the node ID is never reused; to rejoin the machine, empty its data directory first",
    );
    settings.printer.note(match &removed.held {
        None => smr_pki::Remedy::Removal.remaining_note(),
        Some(held) => format!(
            "note: a restricted worker has had only the secrets and variables of the replicas that ran on it, and \
             with `io.smr.edge=true` the keys and passwords of routes. If it was compromised, change those{}",
            held.iter().fold(String::new(), |lines, key| lines + "\n  " + key)
        ),
    });
    Ok(DONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_set_and_removed() {
        let changes = |words: &[&str]| {
            label_changes(&words.iter().map(|w| (*w).to_owned()).collect::<Vec<_>>())
        };
        let (set, taken) = changes(&["a=b=c", "zone-", "x="]).unwrap();
        assert_eq!(super::super::pairs(&set), "a=b=c,x=");
        assert_eq!(taken, ["zone"]);
        for wrong in [&["zone"][..], &["=x"], &["-"], &["a=b", "a-"]] {
            assert_eq!(changes(wrong).unwrap_err().exit_code(), 2, "{wrong:?}");
        }
    }
}
