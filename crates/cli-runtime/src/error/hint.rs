//! Hints that suggest a next step after an error.

use std::error::Error as StdError;

use super::Error;

impl Error {
    /// Returns a suggested next step, if there is one.
    pub fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Client(err) => return err.hint(),
            Self::Context(smr_pki::ContextError::NoActive) => {
                "start a node with `smr start`, or if one runs here, ask as the user the node runs \
                 as; else use `smrctl context switch NAME` or `smrctl context import`"
            }
            Self::Context(err) => return err.hint(),
            Self::Pki(err) => return err.hint(),
            Self::Start { source } => return start_hint(&**source),
            Self::ResourceNotFound { hint, .. } => return hint.clone(),
            Self::Edited { source, path } => {
                return Some(source.hint().unwrap_or_else(|| {
                    format!("repair it and run `smrctl apply {}`", path.display())
                }));
            }
            Self::Usage { hint, .. } => hint,
            Self::Engine(err) if err.class() == smr_engine::ErrorClass::Unavailable => {
                "start Docker; who is not root has to be in its group: `sudo usermod -aG docker $USER`, and \
                 log in again"
            }
            Self::StillMember { name, .. } => {
                return Some(format!(
                    "stop it with `smrmgr stop`, which moves what runs on it away, remove it with `smrctl node rm \
                     {name}` on another node, then use `--force`"
                ));
            }
            Self::NeedsRoot { .. } => "run the same command with `sudo`",
            Self::NoImage { .. } => {
                "bring one here with `docker load -i FILE`, or run the command with `sudo` for a node without a \
                 container"
            }
            Self::NoSuchSource { .. } => {
                "name a file, a directory, a pack, an http(s) URL, or `-` for standard input"
            }
            Self::NotAPack { .. } => {
                "a pack has `Pack.yaml` and the directory `definitions`; a plain directory of \
                 definitions has neither"
            }
            Self::TooLarge { .. } => {
                "nodes take 16 MiB at a time unless `api.body_limit` in smr.toml says otherwise, and \
                 never more than 1 GiB"
            }
            Self::Exists { .. } => "use another name, or replace it with `--force`",
            Self::ContextExists { .. } => "replace it with `-y`, or choose another name",
            Self::NoAuthority { .. } => {
                "the node makes it at its first start; if its data is elsewhere, name it with \
                 `--data-dir` or `--config`"
            }
            Self::NotRunning { .. } => {
                "start it with `smr start`; if its data is elsewhere, name it with `--data-dir` \
                 or `--config`"
            }
            Self::IdentityChanged { .. } => {
                "prefix, kind, group and name stay; another object is made with `smrctl apply FILE`"
            }
            Self::SeveralReplicas { .. } => "name one of them",
            Self::StatusDenied { .. } => "ask as the user the node runs as, or as root",
            Self::AlreadyRuns { .. } => "stop it with `smr stop`",
            Self::NotOurProcess { .. } => "if no node runs, remove the file",
            Self::WaitTimeout { missing, .. } if missing.iter().any(|it| it.contains(PENDING)) => {
                "`smrctl explain containers/GROUP/NAME` says which node refuses a replica that is \
                 pending, and why; a longer wait is `--timeout 10m`"
            }
            Self::WaitTimeout { missing, .. } if !missing.is_empty() => {
                "`smrctl trace REPLICA` says what the node did; a longer wait is `--timeout 10m`"
            }
            Self::AuthorityWaits { .. } => {
                "start the nodes that are down, or remove those that are gone with `smrctl node rm NODE`; `smrctl cert \
                 rotate-ca --force` continues without them, and they get the new authority when they return"
            }
            Self::RolloutStopped { key, is_paused: true, .. } => {
                return Some(format!(
                    "`smrctl rollout resume {key}` goes on, `smrctl rollout undo {key}` goes back"
                ));
            }
            Self::RolloutStopped { key, .. } => {
                return Some(format!("`smrctl rollout status {key}` shows the replicas"));
            }
            Self::GitopsStopped { key, .. } => {
                return Some(format!("`smrctl gitops definitions {key}` shows every mistake"));
            }
            Self::OldUsers { .. } => {
                "give them new certificates (`smr user create NAME`), then run `smrctl cert \
                 rotate-ca finish`; with `--force` they are locked out"
            }
            Self::NotAProgram { .. } => "download the file for this kind of machine again",
            Self::NotUpgraded { .. } => "the node's log says more",
            Self::UpgradeRefused { .. } => "`smrctl upgrade FILE --node NODE` upgrades the others",
            Self::UpgradeStopped { .. } => {
                "neighbouring versions work together; the node's log and `smrctl events --no-follow` say \
                 more, and the same command goes on from here"
            }
            Self::NotDrained { .. } => {
                "its containers go on running without it when it is stopped with `--now`"
            }
            Self::NoWayIn => {
                "import one with `smr agent import CONTEXT KEY` (`smrctl context export --api \
                 HOST:PORT` on a node prints them), or use `--token-file` (`smrctl token create` \
                 there makes a token)"
            }
            Self::NoLeader => {
                "more than half of the voters have to answer; `smrctl node ls --stale` shows who \
                 is missing"
            }
            Self::NotStopped { .. } => {
                "the request is stored: the node stops them when it is back, and no other node starts them"
            }
            Self::ReplicasFailed { .. } => "`smrctl logs REPLICA` shows its output",
            Self::StartedAndEnded { log, .. } => {
                return Some(format!("the whole log is `{}`", log.display()));
            }
            Self::Stale { .. } => "write it again with `smr generate docs`",
            Self::Editor { .. } => "choose one with the environment variable EDITOR",
            Self::Unhealthy => "the node's log says more",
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
const PENDING: &str = ": pending";
