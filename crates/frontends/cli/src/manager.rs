//! `smrmgr`: manages the local node, compatible with the original simplecontainer scripts.

pub(crate) mod background;
mod config_file;
pub(crate) mod container;
mod flags;
mod install;
mod prepare;
mod service;

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use smr_cli_runtime::{
    args::{
        AgentCommand, ConfigArg, ContextArgs, ContextCommand, ExportArgs, ManagerCommand,
        ManagerStartArgs, ManagerStopArgs, ManagerUpgradeArgs, StopArgs,
    },
    error::Error,
    settings::{Seconds, Settings},
};
use smr_config::{Config, Override};
use smr_ctl::context;
use smr_pki::ContextStore;
use tokio::time::Instant;

use super::{
    DONE, Outcome, agent, block_on,
    local::{self, LocalNode},
    node, upgrade,
};
use crate::{hooks::Hooks, lock_file};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Marker file for a node that was drained before stopping. The next start reactivates it.
const DRAIN_MARKER: &str = "drained";

/// Timeout for reactivating a node after it starts.
const ACTIVATE_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a command of `smrmgr`.
pub(crate) fn run(settings: &Settings, command: ManagerCommand, hooks: Hooks) -> Outcome {
    match command {
        ManagerCommand::Start(args) => start(settings, &args),
        ManagerCommand::Stop(args) => stop(settings, &args),
        ManagerCommand::Restart(args) => restart(settings, &args),
        ManagerCommand::Wait(args) => block_on(wait(settings, args.timeout)),
        ManagerCommand::Export(args) => {
            let export = ContextCommand::Export(ExportArgs { names: Vec::new(), api: args.api });
            context::run(settings, ContextArgs { command: Some(export) })
        }
        ManagerCommand::Import(args) => agent::run(settings, AgentCommand::Import(args)),
        ManagerCommand::Prepare(args) => prepare::run(settings, &args),
        ManagerCommand::Install(args) => install::install(settings, &args),
        ManagerCommand::Uninstall(args) => install::uninstall(settings, &args, hooks),
        ManagerCommand::Upgrade(args) => upgrade_to(settings, &args),
        ManagerCommand::ServiceInstall(args) => service::install(settings, &args.dir),
        ManagerCommand::ServiceStart(_) => service::control(settings, "start"),
        ManagerCommand::ServiceStop(_) => service::control(settings, "stop"),
    }
}

fn start(settings: &Settings, args: &ManagerStartArgs) -> Outcome {
    let config = ConfigArg { config: args.config.clone() };
    let base = node::load(settings, &config)?;
    let mut overrides = flags::overrides(args, &base, &settings.host())?;
    keep_recorded_name(settings, &base, &mut overrides)?;
    let loaded = base.override_with(&overrides)?;

    if is_running(&loaded)? {
        return Err(Error::AlreadyRunning { dir: loaded.data.dir });
    }
    if args.join.is_some() {
        check_join(settings, &loaded)?;
    }
    let image = match args.service {
        true => None,
        false => block_on(container::image(settings, args, &loaded))?,
    };

    let explicit_path = args.config.as_deref();
    let (file, mut unsaved) = config_file::write(settings, explicit_path, &loaded, overrides)?;
    if args.service {
        settings
            .printer
            .line("`smrmgr service-install` and `smrmgr service-start` start the node")?;
        return Ok(DONE);
    }

    let log = match image {
        Some(image) => {
            let token = node::token_for_container(&loaded)?;
            unsaved.extend(token.as_deref().map(token_file_override));
            let config = loaded.clone().override_with(&unsaved)?;
            let timeout = args.timeout.0;
            let run =
                container::start(settings, &config, file.as_deref(), &unsaved, image, timeout);
            let started = block_on(run);
            if let Some(token) = token {
                let _ = fs::remove_file(token);
            }
            started?;
            "docker logs smr".to_owned()
        }
        None => {
            let log = loaded.data.dir.join("smr.log");
            block_on(background::start(settings, args, file.as_deref(), &unsaved, &log))?;
            log.display().to_string()
        }
    };

    let listen = loaded.api.listen.clone();
    let dir = loaded.data.dir.clone();
    let local = LocalNode::from_config(loaded);
    block_on(async {
        local.wait_until_ready(settings, ACTIVATE_TIMEOUT.min(args.timeout.0)).await;
        Ok(())
    })?;

    settings.printer.line("Node started successfully!")?;
    settings.printer.line(format_args!("name: {}", local.name))?;
    for address in listen {
        settings.printer.line(format_args!("control API: https://{address}"))?;
    }
    settings.printer.line(format_args!("log: {log}"))?;
    reactivate(settings, &local, &drain_marker_path(settings, &dir))?;
    Ok(DONE)
}

/// A node cannot be renamed, so writing another name into the file would only mislead.
fn keep_recorded_name(
    settings: &Settings,
    base: &Config,
    overrides: &mut Vec<Override>,
) -> Result<(), Error> {
    let recorded = local::recorded_name(&base.clone().override_with(overrides)?);
    if let Some(at) = overrides.iter().position(|it| it.key == "node.name" && it.value != recorded)
    {
        let ignored = overrides.remove(at).value;
        settings.printer.note(format_args!(
            "warning: ignoring the name `{ignored}`; the node keeps `{recorded}`, the name of its first start"
        ));
    }
    Ok(())
}

fn token_file_override(path: &Path) -> Override {
    Override {
        key: "cluster.token_file".to_owned(),
        value: path.display().to_string(),
        origin: node::TOKEN_VARIABLE.to_owned(),
    }
}

/// Returns whether the configured node is running, as a process or in a container.
fn is_running(config: &Config) -> Result<bool, Error> {
    match lock_file::find_process(&config.data.dir) {
        Ok(running) => Ok(running.is_some()),
        // The data may belong to a node in a container, which this user can still check through
        // Docker.
        Err(err) if lock_file::is_denied(&err) => {
            Ok(block_on(async { Ok(container::running(config).await.is_some()) })?)
        }
        Err(err) => Err(err),
    }
}

/// Returns the path of the drain marker: in the data directory, or in the user's home if that
/// directory is not accessible.
fn drain_marker_path(settings: &Settings, dir: &Path) -> PathBuf {
    match fs::read_dir(dir) {
        Err(err) if err.kind() == io::ErrorKind::PermissionDenied => {
            settings.home.join(".smrctl").join(DRAIN_MARKER)
        }
        _ => dir.join(DRAIN_MARKER),
    }
}

/// Reports join problems up front, which the node would only write to its log.
fn check_join(settings: &Settings, config: &Config) -> Result<(), Error> {
    if config.data.dir.join("store/format").exists() {
        settings.printer.note(format_args!(
            "note: the node in {} is already initialized and stays in its cluster; joining another cluster requires \
             an empty data directory",
            config.data.dir.display()
        ));
        return Ok(());
    }
    let has_token =
        config.cluster.token_file.is_some() || std::env::var_os(node::TOKEN_VARIABLE).is_some();
    match has_token || ContextStore::open(&config.contexts.dir).current().is_ok() {
        true => Ok(()),
        false => Err(Error::NoJoinCredentials),
    }
}

/// Reactivates a node that was drained before stopping.
fn reactivate(settings: &Settings, local: &LocalNode, marker: &Path) -> Result<(), Error> {
    if !marker.exists() {
        return Ok(());
    }
    block_on(local.activate(settings, ACTIVATE_TIMEOUT))?;
    fs::remove_file(marker).map_err(|source| Error::Write { path: marker.to_owned(), source })
}

fn stop(settings: &Settings, args: &ManagerStopArgs) -> Outcome {
    let config = &args.stop.config;
    let config = node::load_with_data(settings, config, args.stop.data_dir.as_deref())?;
    let mark = drain_marker_path(settings, &config.data.dir);
    if !args.now && is_running(&config)? {
        let drained =
            block_on(LocalNode::from_config(config).drain(settings, true, args.drain_timeout.0));
        if drained.map_err(|err| Error::NotDrained { source: Box::new(err) })? {
            fs::write(&mark, "").map_err(|source| Error::Write { path: mark, source })?;
        }
    }
    node::stop(settings, &args.stop)
}

fn restart(settings: &Settings, args: &ManagerStartArgs) -> Outcome {
    let config = ConfigArg { config: args.config.clone() };
    let base = node::load(settings, &config)?;
    let overrides = flags::overrides(args, &base, &settings.host())?;
    let loaded = base.override_with(&overrides)?;
    if is_running(&loaded)? {
        let dir = loaded.data.dir;
        node::stop(
            settings,
            &StopArgs { config, data_dir: Some(dir.display().to_string()), timeout: args.timeout },
        )?;
    }
    start(settings, args)
}

fn upgrade_to(settings: &Settings, args: &ManagerUpgradeArgs) -> Outcome {
    let config = node::load(settings, &ConfigArg { config: args.config.clone() })?;
    let container = block_on(async { Ok(container::running(&config).await) })?;
    match (&args.version, container) {
        (Some(file), _) if Path::new(file).is_file() => {
            upgrade::upgrade(
                settings,
                &LocalNode::from_config(config),
                Path::new(file),
                args.timeout.0,
            )?;
        }
        (Some(image), Some(_)) => {
            block_on(container::upgrade(settings, &config, image, args.timeout.0))?;
        }
        (Some(file), None) => {
            let source = io::ErrorKind::NotFound.into();
            return Err(Error::Read { path: file.into(), source });
        }
        (None, container) => {
            let what = if container.is_some() { "IMAGE" } else { "FILE" };
            return Err(Error::usage(
                "the new version must be specified; it is not downloaded automatically",
                format!(
                    "run `smrmgr upgrade {what}`, or `smrctl upgrade FILE` to upgrade all nodes one at a time"
                ),
            ));
        }
    }
    Ok(DONE)
}

/// Waits until the node of the active context is healthy.
async fn wait(settings: &Settings, timeout: Seconds) -> Outcome {
    let deadline = Instant::now() + timeout.0;
    loop {
        let response = async { Ok::<_, Error>(settings.node_client()?.health().await?) }.await;
        if matches!(&response, Ok(health) if health.ok) {
            return Ok(DONE);
        }
        if Instant::now() + POLL_INTERVAL >= deadline {
            return Err(match response {
                Ok(_) => Error::Unhealthy,
                Err(err) => err,
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
