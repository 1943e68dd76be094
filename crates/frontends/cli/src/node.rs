//! `start`, `stop` and `status` for the local node.

mod join_token;

use std::path::PathBuf;

pub(crate) use join_token::{VARIABLE as TOKEN_VARIABLE, for_container as token_for_container};
use serde::Serialize;
use smr_cli_runtime::{
    args::{ConfigArg, NodeStopArgs, Output, OverrideArgs, StartArgs, StatusArgs, StopArgs},
    error::{Error, exit},
    settings::Settings,
};
use smr_client::{Client, Options};
use smr_config::{Config, Override};
use smr_ctl::version;
use smr_engine::NodeContainer;
use smr_model::NodeRole;
use smr_pki::ContextStore;

use super::{DONE, Outcome, block_on, manager::container, relaunch};
use crate::{
    hooks::Hooks,
    lock_file::{self, DataDirLock},
};

/// Runs a node until it is stopped.
pub(crate) fn start(settings: &Settings, args: &StartArgs, hooks: Hooks) -> Outcome {
    if args.detached {
        // This fails only for a process group leader, which is assumed to have its own session.
        let _ = rustix::process::setsid();
    }
    let mut overrides = overrides(&args.overrides)?;
    join_token::add_placeholder(&mut overrides, args);
    let config = load(settings, &args.config)?.override_with(&overrides)?;
    let config = join_token::move_to_file(config, args)?;
    let _held = DataDirLock::acquire(&config.data.dir)?;
    (hooks.start)(config).map_err(|source| Error::Start { source })?;
    Ok(DONE)
}

/// Loads the configuration. An explicitly named file must exist; the default file is optional.
/// Commands that start a node check the rules between keys once they have applied their flags.
pub(crate) fn load(settings: &Settings, arg: &ConfigArg) -> Result<Config, Error> {
    let host = settings.host();
    let Some(path) = &arg.config else {
        return match Config::load_partial(&default_config_path(settings), &host) {
            Err(err) if err.is_missing_file() => Ok(Config::defaults(&host)),
            loaded => Ok(loaded?),
        };
    };
    Ok(Config::load_partial(path, &host)?)
}

/// Returns the default configuration file: a non-root user's own if it exists, otherwise the
/// system-wide one.
pub(crate) fn default_config_path(settings: &Settings) -> PathBuf {
    let own = user_config_path(settings);
    if own.exists() { own } else { smr_config::DEFAULT_PATH.into() }
}

/// Returns the configuration file that this user writes to.
pub(crate) fn user_config_path(settings: &Settings) -> PathBuf {
    match container::is_root() {
        true => smr_config::DEFAULT_PATH.into(),
        false => settings.home.join(".smrctl/smr.toml"),
    }
}

/// Converts flags to configuration overrides.
pub(crate) fn overrides(args: &OverrideArgs) -> Result<Vec<Override>, Error> {
    let single = |key: &str, flag: &str, value: &Option<String>| {
        let value = value.clone()?;
        Some(Override { key: key.to_owned(), value, origin: flag.to_owned() })
    };
    let list = |key: &str, flag: &str, values: &[String]| {
        (!values.is_empty()).then(|| Override {
            key: key.to_owned(),
            value: values.join(","),
            origin: flag.to_owned(),
        })
    };
    // Standard input is read later, after everything else has been validated.
    let token_file = args.token_file.as_ref().filter(|path| **path != *join_token::STDIN);
    let token_file = match token_file.map(std::path::absolute) {
        None => None,
        Some(Ok(path)) => Some(path.display().to_string()),
        Some(Err(source)) => {
            let path = args.token_file.clone().unwrap_or_default();
            return Err(Error::Read { path, source });
        }
    };
    let role = args.role.map(|role| NodeRole::from(role).as_str().to_owned());
    let mut overrides: Vec<Override> = [
        single("node.name", "--name", &args.name),
        list("node.domains", "--domain", &args.domains),
        list("node.ips", "--ip", &args.ips),
        list("api.listen", "--listen", &args.listen),
        list("cluster.join", "--join", &args.join),
        single("cluster.token_file", "--token-file", &token_file),
        single("cluster.role", "--role", &role),
        list("cluster.listen", "--cluster-listen", &args.cluster_listen),
        single("cluster.address", "--cluster-address", &args.cluster_address),
        single("data.dir", "--data-dir", &args.data_dir),
        single("docker.host", "--docker", &args.docker),
        single("bootstrap.manifests", "--manifests", &args.manifests),
    ]
    .into_iter()
    .flatten()
    .collect();
    for option in &args.option {
        overrides.push(option_override(option)?);
    }
    Ok(overrides)
}

/// Parses the `KEY=VALUE` of `--option`.
pub(crate) fn option_override(option: &str) -> Result<Override, Error> {
    let Some((key, value)) = option.split_once('=') else {
        return Err(Error::usage(
            format!("`{option}` is not an assignment"),
            "write `--option KEY=VALUE`; `smr config show --defaults` shows all keys",
        ));
    };
    Ok(Override {
        key: key.trim().to_owned(),
        value: value.trim().to_owned(),
        origin: "--option".to_owned(),
    })
}

/// Loads the configuration, overriding the data directory if one is given.
pub(crate) fn load_with_data(
    settings: &Settings,
    config: &ConfigArg,
    data_dir: Option<&str>,
) -> Result<Config, Error> {
    let overrides = overrides(&OverrideArgs {
        data_dir: data_dir.map(str::to_owned),
        ..OverrideArgs::default()
    })?;
    Ok(load(settings, config)?.override_partial(&overrides)?)
}

/// Runs `stop`.
pub(crate) fn stop_node(settings: &Settings, args: &NodeStopArgs, hooks: Hooks) -> Outcome {
    match stop(settings, &args.stop) {
        Err(Error::NotRunning { .. }) if args.purge => {}
        stopped if !args.purge => return stopped,
        stopped => drop(stopped?),
    }
    let data = args.stop.data_dir.as_deref();
    let config = load_with_data(settings, &args.stop.config, data)?;
    (hooks.purge)(&config).map_err(|source| Error::Purge { source })?;
    settings.printer.line("the overlay network was removed from this machine")?;
    Ok(DONE)
}

/// Stops the node and waits until it exits.
pub(crate) fn stop(settings: &Settings, args: &StopArgs) -> Outcome {
    let config = load_with_data(settings, &args.config, args.data_dir.as_deref())?;
    let dir = config.data.dir.clone();
    let node = match lock_file::find_process(&dir) {
        Err(err) if lock_file::is_denied(&err) => {
            let container = block_on(async { Ok(container::running(&config).await) })?;
            return stop_container(settings, &container.ok_or(err)?, args);
        }
        running => running?.ok_or(Error::NotRunning { dir })?,
    };
    if let Some(container) =
        block_on(async { Ok(container::container_of_node(&config, node.pid).await) })?
    {
        return stop_container(settings, &container, args);
    }
    settings.printer.note(format_args!("stopping process {}", node.pid));
    if !relaunch::stop(&node, args.timeout.0)? {
        return Err(Error::WaitTimeout {
            what: "stopped".to_owned(),
            seconds: args.timeout.0.as_secs(),
            missing: vec![format!("process {} is still running", node.pid)],
        });
    }
    settings.printer.line("node stopped")?;
    Ok(DONE)
}

/// Stops the node through the engine, which would otherwise restart it.
fn stop_container(settings: &Settings, container: &NodeContainer, args: &StopArgs) -> Outcome {
    settings.printer.note("stopping the node's container");
    block_on(async { Ok(container.stop(args.timeout.0).await?) })?;
    settings.printer.line("node stopped")?;
    Ok(DONE)
}

/// Returns the API address from the context that the local node wrote.
pub(crate) fn local_api(config: &Config) -> Option<String> {
    let context =
        ContextStore::open(&config.contexts.dir).get(&crate::local::recorded_name(config)).ok()?;
    Some(context.api_url().to_owned())
}

/// Creates a client for the local node. Unless a context is explicitly selected, prefers the node's
/// own, because the active one may belong to another cluster.
pub(crate) fn local_client(settings: &Settings, config: &Config) -> Result<Client, Error> {
    if settings.context.is_none() {
        let contexts = ContextStore::open(&config.contexts.dir);
        if let Ok(context) = contexts.get(&crate::local::recorded_name(config)) {
            return Ok(Client::new(&context, Options::default())?);
        }
    }
    settings.node_client()
}

#[derive(Serialize)]
struct Status {
    running: bool,
    pid: Option<i32>,
    data: PathBuf,
    health: Option<smr_wire::Health>,
}

/// Handles a data directory that belongs to another user. A response from the node is then enough;
/// without one, the status is unknown.
fn tolerate_denied<T>(
    running: Result<Option<T>, Error>,
    is_responding: bool,
) -> Result<Option<T>, Error> {
    match running {
        Err(Error::Read { path, source })
            if source.kind() == std::io::ErrorKind::PermissionDenied =>
        {
            if is_responding {
                Ok(None)
            } else {
                Err(Error::StatusDenied { path })
            }
        }
        running => running,
    }
}

/// Reports whether the local node is running and healthy.
pub(crate) fn status(settings: &Settings, args: &StatusArgs) -> Outcome {
    let config = load_with_data(settings, &args.config, args.data_dir.as_deref())?;
    let data = config.data.dir.clone();
    let running = lock_file::find_process(&data);
    let health = block_on(async { Ok(local_client(settings, &config)?.health().await?) });
    let node = tolerate_denied(running, health.is_ok())?;
    let printer = settings.printer;
    let output = args.output.output;
    if let Output::Json | Output::Yaml = output {
        let status = Status {
            running: node.is_some(),
            pid: node.as_ref().map(|node| node.pid),
            data,
            health: health.as_ref().ok().cloned(),
        };
        match output {
            Output::Yaml => printer.yaml(&status)?,
            _ => printer.json(&status)?,
        }
    } else {
        match (&node, &health) {
            (Some(node), _) => {
                printer.line(format_args!("running (process {}, {})", node.pid, data.display()))?;
            }
            (None, Ok(_)) => printer.line("running")?,
            (None, Err(_)) => printer.line(format_args!("not running ({})", data.display()))?,
        }
        if let Ok(health) = &health {
            version::print(settings, health, output)?;
        }
    }
    match (node, health) {
        (_, Ok(health)) if health.ok => Ok(DONE),
        (_, Ok(_)) => Err(Error::Unhealthy),
        (Some(_), Err(err)) => Err(err),
        (None, Err(_)) => Ok(exit::UNREACHABLE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permission_denied_is_not_reported_as_a_stopped_node() {
        let denied = || {
            let source = std::io::ErrorKind::PermissionDenied.into();
            Err::<Option<()>, _>(Error::Read { path: "data/smr.lock".into(), source })
        };
        assert_eq!(tolerate_denied(denied(), true).unwrap(), None);
        assert_eq!(
            tolerate_denied(denied(), false).unwrap_err().report(),
            "error: cannot determine whether a node is running: permission denied reading \
             `data/smr.lock`\nhint: run the command as the node's user or as root\n"
        );
        assert_eq!(tolerate_denied(Ok(Some(())), false).unwrap(), Some(()));
    }
}
