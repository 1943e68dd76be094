//! Hints that suggest a next step after an error.

use std::error::Error as StdError;

use super::Error;

impl Error {
    /// Returns a suggested next step, if there is one.
    pub fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Client(err) => return err.hint(),
            Self::Context(smr_pki::ContextError::NoActive) => {
                "start a node with `smr start`, or, if one is running here, run the command as the node's user; \
                 otherwise use `smrctl context switch NAME` or `smrctl context import`"
            }
            Self::Context(err) => return err.hint(),
            Self::Pki(err) => return err.hint(),
            Self::Purge { .. } => "fix the cause and run `smr stop --purge` again",
            Self::Start { source } => return start_hint(&**source),
            Self::ResourceNotFound { hint, .. } => return hint.clone(),
            Self::EditRejected { source, path } => {
                return Some(source.hint().unwrap_or_else(|| {
                    format!("fix it and run `smrctl apply {}`", path.display())
                }));
            }
            Self::Usage { hint, .. } => hint,
            Self::Engine(err) if err.class() == smr_engine::ErrorClass::Unavailable => {
                "start Docker; non-root users must be in its group: run `sudo usermod -aG docker $USER` and log in \
                 again"
            }
            Self::StillMember { name, .. } => {
                return Some(format!(
                    "stop it with `smrmgr stop`, which drains it, remove it with `smrctl node rm {name}` on another \
                     node, then use `--force`"
                ));
            }
            Self::NeedsRoot { .. } => "run the same command with `sudo`",
            Self::NoImage { .. } => {
                "load one with `docker load -i FILE`, or use `sudo` to run the node without a container"
            }
            Self::NoSuchSource { .. } => {
                "specify a file, a directory, a pack, an http(s) URL, or `-` for standard input"
            }
            Self::NotAPack { .. } => {
                "a pack has `Pack.yaml` and the directory `definitions`; a plain directory of \
                 definitions has neither"
            }
            Self::TooLarge { .. } => {
                "nodes accept 16 MiB per request by default; `api.body_limit` in smr.toml can raise this to 1 GiB"
            }
            Self::Exists { .. } => "use another name, or replace it with `--force`",
            Self::ContextExists { .. } => "replace it with `-y`, or choose another name",
            Self::NoAuthority { .. } => {
                "the node creates the CA on first start; if its data is elsewhere, specify `--data-dir` or `--config`"
            }
            Self::NotRunning { .. } => {
                "start it with `smr start`; if its data is elsewhere, specify `--data-dir` or `--config`"
            }
            Self::IdentityChanged { .. } => {
                "prefix, kind, group and name cannot be changed; create a new object with `smrctl apply FILE`"
            }
            Self::SeveralReplicas { .. } => "specify one of them",
            Self::StatusDenied { .. } => "run the command as the node's user or as root",
            Self::AlreadyRunning { .. } => "stop it with `smr stop`",
            Self::NotOurProcess { .. } => "if no node is running, remove the file",
            Self::WaitTimeout { missing, .. }
                if missing.iter().any(|it| it.contains(PENDING_MARKER)) =>
            {
                "`smrctl explain containers/GROUP/NAME` shows why each node rejects a pending replica; use `--timeout \
                 10m` to wait longer"
            }
            Self::WaitTimeout { missing, .. } if !missing.is_empty() => {
                "`smrctl trace REPLICA` shows what the node did; use `--timeout 10m` to wait longer"
            }
            Self::CaRotationTimeout { .. } => {
                "start the nodes that are down, or remove lost ones with `smrctl node rm NODE`; `smrctl cert \
                 rotate-ca --force` continues without them, and they get the new CA when they return"
            }
            Self::RolloutStopped { key, is_paused: true, .. } => {
                return Some(format!(
                    "run `smrctl rollout resume {key}` to continue or `smrctl rollout undo {key}` to roll back"
                ));
            }
            Self::RolloutStopped { key, .. } => {
                return Some(format!("`smrctl rollout status {key}` shows the replicas"));
            }
            Self::GitopsStopped { key, .. } => {
                return Some(format!("`smrctl gitops definitions {key}` lists all errors"));
            }
            Self::UsersOnOldCa { .. } => {
                "issue them new certificates (`smr user create NAME`), then run `smrctl cert rotate-ca finish`; \
                 `--force` locks them out"
            }
            Self::NotAProgram { .. } => "download the binary for this machine's platform again",
            Self::NotUpgraded { .. } => "see the node's log for details",
            Self::UpgradeRefused { .. } => {
                "upgrade the other nodes with `smrctl upgrade FILE --node NODE`"
            }
            Self::UpgradeStopped { .. } => {
                "adjacent versions are compatible; see the node's log and `smrctl events --no-follow` for details, \
                 then rerun the command to resume"
            }
            Self::NotDrained { .. } => {
                "use `--now` to stop it without draining; its containers keep running"
            }
            Self::NoJoinCredentials => {
                "import a context with `smr agent import CONTEXT KEY` (printed by `smrctl context export --api \
                 HOST:PORT` on a node), or use `--token-file` (create a token with `smrctl token create` on a node)"
            }
            Self::NoLeader => {
                "a majority of the voters must be reachable; `smrctl node ls --stale` shows which are down"
            }
            Self::NotStopped { .. } => {
                "the request is saved: the node stops them when it is back, and no other node will start them"
            }
            Self::ReplicasFailed { .. } => "`smrctl logs REPLICA` shows its output",
            Self::ExitedBeforeReady { log, .. } => {
                return Some(format!("the full log is in `{}`", log.display()));
            }
            Self::Stale { .. } => "regenerate it with `smr generate docs`",
            Self::Editor { .. } => "set the EDITOR environment variable to choose an editor",
            Self::Unhealthy => "see the node's log for details",
            _ => return None,
        };
        Some(hint.to_owned())
    }
}

/// Searches the cause chain of a failed node start for a hint.
fn start_hint(source: &(dyn StdError + 'static)) -> Option<String> {
    let mut next = Some(source);
    while let Some(err) = next {
        if let Some(err) = err.downcast_ref::<smr_pki::JoinTokenError>() {
            return err.hint();
        }
        if let Some(err) = err.downcast_ref::<smr_pki::PkiError>() {
            return err.hint();
        }
        // Only the server's hint: client hints concern contexts, which do not apply to a node.
        if let Some(smr_client::Error::Api(err)) = err.downcast_ref() {
            return err.hint.clone();
        }
        next = err.source();
    }
    None
}

/// Marks the detail line of an unscheduled replica.
const PENDING_MARKER: &str = ": pending";
