//! Shell completion: registration scripts, and candidates fetched from the cluster.

use std::{ffi::OsStr, time::Duration};

use clap_complete::{
    CompletionCandidate,
    engine::PathCompleter,
    engine::ValueCompleter as _,
    env::{EnvCompleter, Fish, Zsh},
};
use smr_client::{Client, Options};
use smr_model::Kind;
use smr_pki::ContextStore;
use smr_wire::{ObjectQuery, ReplicaQuery};

use crate::{
    args::Shell,
    error::Error,
    outcome::{DONE, Outcome, block_on},
    settings::{Settings, home},
};

/// The environment variable that shells set to request candidates.
pub const VARIABLE: &str = "COMPLETE";

/// The bash script. The library's own script inserts file names unquoted, so the shell would
/// execute commands embedded in them.
const BASH_SCRIPT: &str = include_str!("complete/bash.sh");

/// Timeout for fetching candidates.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(2);

/// Prints the script that registers this binary as the shell's completer.
pub fn script(settings: &Settings, shell: Shell) -> Outcome {
    let name = settings.persona.name();
    let completer: &dyn EnvCompleter = match shell {
        Shell::Bash => {
            let script = BASH_SCRIPT.replace("NAME", name).replace("PROGRAM", name);
            settings.printer.bytes(script.as_bytes())?;
            return Ok(DONE);
        }
        Shell::Zsh => &Zsh,
        Shell::Fish => &Fish,
    };
    let mut script = Vec::new();
    completer
        .write_registration(VARIABLE, name, name, name, &mut script)
        .map_err(|source| Error::Terminal { what: "memory", source })?;
    settings.printer.bytes(&script)?;
    Ok(DONE)
}

/// Completes context names.
pub fn contexts(current: &OsStr) -> Vec<CompletionCandidate> {
    with_prefix(current, store().list().unwrap_or_default())
}

/// Completes kinds.
pub fn kinds(current: &OsStr) -> Vec<CompletionCandidate> {
    with_prefix(current, Kind::ALL.iter().map(|kind| kind.as_str().to_owned()))
}

/// Completes kinds up to the first slash, then the cluster's objects of that kind.
pub fn resources(current: &OsStr) -> Vec<CompletionCandidate> {
    let typed = current.to_string_lossy();
    let Some((kind, _)) = typed.split_once('/') else {
        return with_prefix(current, Kind::ALL.iter().map(|kind| format!("{kind}/")));
    };
    let query = ObjectQuery { kind: Some(kind.to_owned()), names: true, ..ObjectQuery::default() };
    let objects = query_cluster(|client| async move { client.objects(&query).await });
    let items = objects.map(|list| list.items).unwrap_or_default();
    with_prefix(current, items.into_iter().map(|object| object.key.short()))
}

/// Completes generated replica names.
pub fn replicas(current: &OsStr) -> Vec<CompletionCandidate> {
    let query = ReplicaQuery::default();
    let replicas = query_cluster(|client| async move { client.replicas(&query).await });
    let items = replicas.map(|list| list.items).unwrap_or_default();
    with_prefix(current, items.into_iter().map(|replica| replica.key.to_string()))
}

/// Completes the argument of `explain`: a kind, or an object once there is a slash.
pub fn explain_targets(current: &OsStr) -> Vec<CompletionCandidate> {
    match current.to_string_lossy().contains('/') {
        true => resources(current),
        false => kinds(current),
    }
}

/// Completes node names.
pub fn nodes(current: &OsStr) -> Vec<CompletionCandidate> {
    let nodes = query_cluster(|client| async move { client.nodes().await });
    let items = nodes.map(|list| list.items).unwrap_or_default();
    with_prefix(current, items.into_iter().map(|node| node.status.name))
}

/// Completes paths and objects.
pub fn sources(current: &OsStr) -> Vec<CompletionCandidate> {
    let mut candidates = PathCompleter::any().complete(current);
    candidates.extend(resources(current));
    candidates
}

fn with_prefix(
    current: &OsStr,
    names: impl IntoIterator<Item = String>,
) -> Vec<CompletionCandidate> {
    let current = current.to_string_lossy();
    let names = names.into_iter().filter(|name| name.starts_with(&*current));
    names.map(CompletionCandidate::new).collect()
}

fn store() -> ContextStore {
    let from_env = std::env::var_os("SMR_HOME").filter(|home| !home.is_empty());
    let home = from_env.map_or_else(home, Into::into);
    ContextStore::open(home.join(".smrctl").join("contexts"))
}

/// Queries the cluster of the active context. Returns `None` on any failure or timeout.
fn query_cluster<T, F>(request: impl FnOnce(Client) -> F) -> Option<T>
where
    F: Future<Output = Result<T, smr_client::Error>>,
{
    let store = store();
    let context = match std::env::var("SMR_CONTEXT") {
        Ok(name) if !name.is_empty() => store.get(&name).ok()?,
        _ => store.current().ok()?,
    };
    let options =
        Options { connect: COMPLETION_TIMEOUT, response: COMPLETION_TIMEOUT, ..Options::default() };
    let client = Client::new(&context, options).ok()?;
    block_on(async { Ok(request(client).await?) }).ok()
}
