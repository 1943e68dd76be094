//! Waits that show progress on standard error: redrawn in place on a terminal, otherwise one line
//! per change.

mod ready;
mod removed;
mod services;
mod step_output;
mod verdicts;

use std::{collections::BTreeMap, time::Duration};

use futures_util::StreamExt as _;
use smr_cli_runtime::{
    args::WaitArgs,
    error::{Error, count},
    output::Printer,
    settings::Settings,
};
use smr_client::Client;
use smr_model::{ObjectKey, ReplicaKey, ReplicaStatus};
use smr_wire::{StreamItem, WatchEvent, WatchKind, WatchQuery};
use tokio::time::Instant;

pub(crate) use self::{
    ready::ready,
    removed::{DownNodes, removed},
    verdicts::{has_stopped, release_failed, require_surplus_stopped, until_working},
};
use super::nodes::Evacuation;
use crate::{
    screen::Screen,
    wait_state::{ReadinessWait, line},
    words::Words,
};

/// Rewrites a timeout error to report the user's total timeout instead of the remainder that
/// expired.
pub(crate) fn with_total_timeout(err: Error, total: Duration) -> Error {
    match err {
        Error::WaitTimeout { what, missing, .. } => {
            Error::WaitTimeout { what, seconds: total.as_secs(), missing }
        }
        other => other,
    }
}

/// Returns a client that reads only what concerns these groups, if they are all the same.
pub(crate) fn narrowed<'a>(
    client: &Client,
    groups: impl IntoIterator<Item = &'a String>,
) -> Client {
    let mut groups = groups.into_iter();
    let only = groups.next().filter(|first| groups.all(|it| it == *first));
    client.for_group(only.map(String::as_str))
}

/// Delay before reconnecting.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// Poll interval for checking whether a node is drained.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until all replicas of an object are ready at the generation that a command just created.
pub(super) async fn rolled_out(
    settings: &Settings,
    client: &Client,
    key: &ObjectKey,
    generation: u64,
    args: &WaitArgs,
) -> Result<(), Error> {
    let changed = [(key.clone(), generation)];
    let wanted = ReadinessWait::new(changed.clone()).monitoring([key], args.monitor.map(|it| it.0));
    let wanted = wanted.adjusting(&Words::of(client, key).await);
    ready(settings, client, wanted, &changed, args.timeout.0).await
}

/// The result of checking a replica's status during a wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Waiting,
    Done,
    Failed,
}

/// Waits until `check` returns `Done` or `Failed` for every replica. Deleted replicas are skipped.
pub(super) async fn each(
    settings: &Settings,
    client: &Client,
    replicas: &[ReplicaKey],
    what: &str,
    check: impl Fn(&ReplicaStatus) -> Check,
    timeout: Duration,
) -> Result<(), Error> {
    let mut seen: BTreeMap<String, ReplicaStatus> = BTreeMap::new();
    let lines = |seen: &BTreeMap<String, ReplicaStatus>, result| -> Vec<String> {
        seen.values().filter(|status| check(status) == result).map(line).collect()
    };
    let outcome = tokio::time::timeout(timeout, async {
        let client = narrowed(client, replicas.iter().map(|it| &it.group));
        let mut watch = Watch::new(&client, settings.printer);
        let mut is_synced = false;
        while !is_synced || !lines(&seen, Check::Waiting).is_empty() {
            match watch.next().await? {
                WatchUpdate::Restarted => (seen, is_synced) = (BTreeMap::new(), false),
                WatchUpdate::Change(event) => match (event.kind, event.key, event.replica) {
                    (WatchKind::Synced, ..) => is_synced = true,
                    (WatchKind::Delete, Some(key), _) => drop(seen.remove(&key.to_string())),
                    (_, Some(key), Some(status)) if replicas.contains(&status.key) => {
                        seen.insert(key.to_string(), status);
                    }
                    _ => {}
                },
                WatchUpdate::Nothing => {}
            }
        }
        let failed = lines(&seen, Check::Failed);
        if failed.is_empty() { Ok(()) } else { Err(Error::ReplicasFailed { failed }) }
    })
    .await;
    outcome.map_err(|_| Error::WaitTimeout {
        what: what.to_owned(),
        seconds: timeout.as_secs(),
        missing: lines(&seen, Check::Waiting),
    })?
}

/// Waits until a node is drained.
pub(super) async fn evacuated(
    settings: &Settings,
    client: &Client,
    evacuation: &mut Evacuation,
    timeout: Duration,
) -> Result<(), Error> {
    let mut screen = Screen::new(settings.printer);
    let node = evacuation.node().to_string();
    // Poll the node: watches do not report the old containers of replicas that already moved.
    let mut awaits_hook = false;
    let empty = async {
        loop {
            match client.node(&node).await {
                Ok(view) if view.is_vacated() => return Ok(()),
                Ok(view) => awaits_hook = view.awaits_address_hook,
                Err(err) if !err.is_transient() => return Err(err.into()),
                Err(_) => {}
            }
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
    };
    let progress = async {
        let mut watch = Watch::new(client, settings.printer);
        let mut reported = (0, 0);
        loop {
            if let WatchUpdate::Change(event) = watch.next().await? {
                evacuation.observe(*event);
            }
            let (moved, total) = evacuation.counts();
            let progress = format!("{moved} of {} left the node", count(total, "replica"));
            if screen.redraws {
                let mut lines = evacuation.missing();
                lines.push(progress);
                screen.draw(&lines);
            } else if reported != (moved, total) {
                reported = (moved, total);
                screen.note(&progress);
            }
        }
    };
    let race = async {
        tokio::select! {
            outcome = empty => outcome,
            failed = progress => failed,
        }
    };
    let outcome: Result<Result<(), Error>, _> = tokio::time::timeout(timeout, race).await;
    screen.clear();
    let hook = awaits_hook.then(|| "the address hook has yet to lead visitors away".to_owned());
    outcome.map_err(|_| Error::WaitTimeout {
        what: "drained".to_owned(),
        seconds: timeout.as_secs(),
        missing: evacuation.missing().into_iter().chain(hook).collect(),
    })?
}

pub(crate) enum WatchUpdate {
    /// The watch restarted and will replay the current state.
    Restarted,
    Change(Box<WatchEvent>),
    Nothing,
}

/// A watch stream that reconnects when it breaks. The first connection must succeed.
pub(crate) struct Watch<'a> {
    client: &'a Client,
    printer: Printer,
    stream: Option<futures_util::stream::BoxStream<'static, Result<StreamItem, smr_client::Error>>>,
    has_connected: bool,
}

impl<'a> Watch<'a> {
    pub(crate) fn new(client: &'a Client, printer: Printer) -> Self {
        Self { client, printer, stream: None, has_connected: false }
    }

    pub(crate) async fn next(&mut self) -> Result<WatchUpdate, Error> {
        let Some(stream) = &mut self.stream else {
            match self.client.watch(&WatchQuery::default()).await {
                Ok(stream) => self.stream = Some(stream),
                // Retry even the first attempt if the cluster is reachable but temporarily cannot
                // serve reads.
                Err(err) if err.is_transient() && (self.has_connected || !err.is_unreachable()) => {
                    tokio::time::sleep_until(Instant::now() + RECONNECT_DELAY).await;
                    return Ok(WatchUpdate::Nothing);
                }
                Err(err) => return Err(err.into()),
            }
            self.has_connected = true;
            return Ok(WatchUpdate::Restarted);
        };
        match stream.next().await {
            Some(Ok(StreamItem::Watch(event))) => Ok(WatchUpdate::Change(event)),
            Some(Ok(_)) => Ok(WatchUpdate::Nothing),
            Some(Err(err)) if !err.is_transient() => Err(err.into()),
            Some(Err(_)) | None => {
                self.printer.note("note: connection lost, reconnecting");
                self.stream = None;
                Ok(WatchUpdate::Nothing)
            }
        }
    }
}
