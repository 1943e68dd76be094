//! `agent`: manages the local node as a cluster member.

use std::time::Duration;

use smr_cli_runtime::{
    args::{
        AgentCommand, AgentDrainArgs, AgentEventsArgs, AgentExportArgs, AgentUpgradeArgs,
        LocalNodeArgs,
    },
    error::Error,
    settings::Settings,
};
use smr_ctl::{context, events, nodes};
use smr_pki::ContextStore;

use super::{
    DONE, Outcome, block_on, local::LocalNode, manager::container, node, relaunch, upgrade,
};
use crate::lock_file;

/// The message that the original simplecontainer printed after accepting a command.
const ACCEPTED_MESSAGE: &str = "controls batch applied";

/// Poll interval for the node's health.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Timeout for a restarted node to become healthy.
const READY_TIMEOUT: Duration = Duration::from_mins(2);

/// Runs an `agent` subcommand.
pub(crate) fn run(settings: &Settings, command: AgentCommand) -> Outcome {
    match command {
        AgentCommand::Export(args) => export(settings, &args),
        AgentCommand::Import(args) => {
            // Import into the directory where the node looks for join credentials.
            let config = node::load(settings, &args.config)?;
            context::import(&settings.with_contexts(&config.contexts.dir), &args.import)
        }
        AgentCommand::Peer(args) => peer(settings, &args),
        AgentCommand::Events(args) => block_on(follow(settings, args)),
        AgentCommand::Drain(args) => block_on(drain(settings, &args)),
        AgentCommand::Restart(args) => restart(settings, &args),
        AgentCommand::Upgrade(args) => upgrade_to(settings, &args),
    }
}

fn export(settings: &Settings, args: &AgentExportArgs) -> Outcome {
    let local = LocalNode::find(settings, &args.local)?;
    let contexts = ContextStore::open(&local.config.contexts.dir);
    if contexts.contains(&local.name) {
        let settings = settings.with_contexts(&local.config.contexts.dir);
        return context::print_exported(&settings, &local.name, args.api.as_deref());
    }
    if args.local.node.is_some() {
        return Err(contexts.get(&local.name).err().map_or(Error::Aborted, Error::from));
    }
    context::print_exported(settings, settings.context()?.name(), args.api.as_deref())
}

/// Prints the API address of the active context.
fn peer(settings: &Settings, args: &LocalNodeArgs) -> Outcome {
    let config = node::load_with_data(settings, &args.config, args.data_dir.as_deref())?;
    let context = settings.with_contexts(&config.contexts.dir).context()?;
    settings.printer.line(context.api_url())?;
    Ok(DONE)
}

/// Follows events through the local node. Waits for node states refer to this node.
async fn follow(settings: &Settings, args: AgentEventsArgs) -> Outcome {
    let AgentEventsArgs { mut events, config, data_dir } = args;
    let local = LocalNodeArgs { node: events.node.clone(), config, data_dir };
    let local_node = LocalNode::find(settings, &local)?;
    let mut settings = settings.with_contexts(&local_node.config.contexts.dir);
    if events::is_start(events.wait.as_deref()) && events.resource.is_none() {
        let timeout = events.timeout.map_or(Duration::MAX, |timeout| timeout.0);
        let started = wait_until_started(&settings, &local);
        return tokio::time::timeout(timeout, started).await.unwrap_or_else(|_| {
            let what = "`cluster_started`".to_owned();
            Err(Error::WaitTimeout { what, seconds: timeout.as_secs(), missing: Vec::new() })
        });
    }
    if settings.context.is_none() && settings.contexts.contains(&local_node.name) {
        settings.context = Some(local_node.name.clone());
    }
    events.node = Some(local_node.name);
    events::run(&settings, events).await
}

/// Waits until the local node is healthy. Its name and context are looked up on every attempt,
/// because both may change when it joins.
async fn wait_until_started(settings: &Settings, args: &LocalNodeArgs) -> Outcome {
    loop {
        let local = LocalNode::find(settings, args)?;
        if let Some(client) = local.own_client()
            && client.health().await.is_ok_and(|health| health.ok)
        {
            return Ok(DONE);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn drain(settings: &Settings, args: &AgentDrainArgs) -> Outcome {
    let local = LocalNode::find(settings, &args.local)?;
    let client = local.client(settings)?;
    let wait = args.wait.then_some(args.timeout.0);
    let (_, moved) = nodes::drain(settings, &client, &local.name, false, wait).await?;
    settings.printer.line(ACCEPTED_MESSAGE)?;
    if let Some(moved) = moved {
        settings.printer.note(format_args!("node {} is drained{moved}", local.name));
    }
    Ok(DONE)
}

fn restart(settings: &Settings, args: &AgentDrainArgs) -> Outcome {
    if smr_host::Host::get().is_image() {
        return Err(Error::usage(
            "this command would end with the node's container, and leave the node drained",
            "run `docker restart smr` on the host; replicas keep running",
        ));
    }
    let local = LocalNode::find(settings, &args.local)?;
    let dir = local.config.data.dir.clone();
    let Some(process) = lock_file::find_process(&dir)? else {
        return Err(Error::NotRunning { dir });
    };
    let launched = relaunch::LaunchParameters::from_pid(process.pid, &local.config)?;
    let failing_before = block_on(async { Ok(local.failing_checks(settings).await) })?;
    let drained = block_on(local.drain(settings, false, args.timeout.0))?;
    let restarted = relaunch::restart(settings, &launched, &process, &local.config, READY_TIMEOUT);
    let healthy = restarted.and_then(|()| {
        block_on(local.wait_until_healthy(settings, &failing_before, READY_TIMEOUT))
    });
    // Reactivate even an unhealthy node, so that it does not stay drained forever.
    if drained {
        block_on(local.activate(settings, READY_TIMEOUT))?;
    }
    healthy?;
    settings.printer.line(ACCEPTED_MESSAGE)?;
    Ok(DONE)
}

fn upgrade_to(settings: &Settings, args: &AgentUpgradeArgs) -> Outcome {
    let local = LocalNode::find(settings, &args.local)?;
    if !args.file.is_file() {
        // Support the original simplecontainer syntax, `smr agent upgrade IMAGE TAG`.
        let image = [Some(args.file.display().to_string()), args.tag.clone()];
        let image = image.into_iter().flatten().collect::<Vec<_>>().join(":");
        if !block_on(async { Ok(container::running(&local.config).await.is_some()) })? {
            return Err(Error::usage(
                format!("`{image}` is not a file: this node runs from a binary, not an image"),
                "download the new `smr` and run `smr agent upgrade FILE`",
            ));
        }
        block_on(container::upgrade(settings, &local.config, &image, args.timeout.0))?;
    } else {
        upgrade::upgrade(settings, &local, &args.file, args.timeout.0)?;
    }
    settings.printer.line(ACCEPTED_MESSAGE)?;
    Ok(DONE)
}
