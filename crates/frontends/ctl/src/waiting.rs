//! Waits that show progress on standard error: redrawn in place on a terminal, otherwise one line
//! per change.

use std::{collections::BTreeMap, io::Write as _, time::Duration};

use crossterm::{
    QueueableCommand as _,
    cursor::{MoveToColumn, MoveUp},
    terminal::{Clear, ClearType},
};
use futures_util::StreamExt as _;
use jiff::Timestamp;
use smr_cli_runtime::{
    args::WaitArgs,
    error::{Error, count},
    output::Printer,
    settings::{Settings, stderr_is_terminal},
};
use smr_client::Client;
use smr_model::{Kind, ObjectKey, ReplicaKey, ReplicaState, ReplicaStatus, RolloutState};
use smr_wire::{LogQuery, ReplicaQuery, StreamItem, WatchEvent, WatchKind, WatchQuery};
use tokio::time::Instant;

use super::{nodes::Evacuation, rollout};
use crate::wait_state::{Progress, ReadinessWait, RemovalWait, line};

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

/// Delay before reconnecting.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// Poll interval for rollouts, which watches do not report.
const ROLLOUT_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long ready replicas wait for the leader's verdict, because `update.monitor` can be hours.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(10);
const VERDICT_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Poll interval for checking whether a node is drained.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of progress lines drawn at a time.
const MAX_LINES: usize = 20;
/// The limits for the log that is shown after a failure.
const LOG_LINES: u64 = 20;
const LOG_BYTES: usize = 1 << 20;
const LOG_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until all replicas are ready.
pub(super) async fn ready(
    settings: &Settings,
    client: &Client,
    mut ready: ReadinessWait,
    changed: &[(ObjectKey, u64)],
    timeout: Duration,
) -> Result<(), Error> {
    if ready.is_empty() {
        return Ok(());
    }
    let (started, deadline) = (Timestamp::now(), tokio::time::sleep(timeout).deadline());
    let mut screen = Screen::new(settings.printer);
    let rollouts = async {
        match rollouts(client, changed).await {
            RolloutStop::Failed(err) => Err(err),
            RolloutStop::Canary(key) => Ok(WaitOutcome::Canary(key)),
        }
    };
    let replicas = async {
        let mut watch = Watch::new(client, settings.printer);
        let mut monitored_until = None;
        loop {
            let seen = match monitored_until {
                Some(at) => tokio::time::timeout_at(at, watch.next())
                    .await
                    .unwrap_or(Ok(WatchUpdate::Nothing)),
                None => watch.next().await,
            };
            match seen? {
                WatchUpdate::Restarted => ready.restart(),
                WatchUpdate::Change(event) => {
                    let change = ready.observe(*event);
                    if let Some(replica) = change.filter(|_| !screen.redraws) {
                        screen.note(&line(&replica));
                    }
                }
                WatchUpdate::Nothing => {}
            }
            if screen.redraws {
                let (done, wanted) = ready.counts();
                let mut lines = ready.missing();
                lines.push(format!("{done} of {} ready", count(wanted, "replica")));
                screen.draw(&lines);
            }
            match ready.progress() {
                Progress::Waiting => monitored_until = None,
                Progress::Done(replicas) => {
                    let until = ready.monitored_until().map(Instant::from_std);
                    monitored_until = until.filter(|at| *at > Instant::now());
                    if monitored_until.is_none() {
                        return Ok(WaitOutcome::Ready(replicas));
                    }
                }
                Progress::Failed(failed) => return Err(Error::ReplicasFailed { failed }),
            }
        }
    };
    let race = async {
        tokio::select! {
            outcome = replicas => outcome,
            outcome = rollouts => outcome,
        }
    };
    let outcome = tokio::time::timeout(timeout, race).await;
    screen.clear();
    let mut outcome = outcome.unwrap_or_else(|_| {
        Err(Error::WaitTimeout {
            what: "ready".to_owned(),
            seconds: timeout.as_secs(),
            missing: ready.missing(),
        })
    });
    if matches!(outcome, Ok(WaitOutcome::Ready(_))) && !ready.overrides_monitor() {
        let rest = deadline.saturating_duration_since(Instant::now()).min(VERDICT_TIMEOUT);
        match tokio::time::timeout(rest, verdict(client, changed, &mut ready)).await {
            Ok(verdict) => outcome = verdict.and(outcome),
            Err(_) => settings.printer.note(
                "note: the release is still being monitored; `smrctl rollout status` shows how it ends",
            ),
        }
    }
    if let Some(replica) = ready.first_failing().filter(|_| outcome.is_err()) {
        let printing = print_last_lines(settings.printer, client, replica);
        if tokio::time::timeout(LOG_TIMEOUT, printing).await.is_err() {
            settings.printer.note(format_args!(
                "note: the log did not arrive in time; run `smrctl logs {}`",
                replica.key
            ));
        }
    }
    let outcome = outcome?;
    // Ready replicas may be those of another apply, or of a rollback that began and ended between two polls.
    for (key, generation) in ready.replaced_generations() {
        let view = client.rollout(&key.group, &key.name).await?;
        if let Some(err) = rollout::stop_error(&view, generation)
            .or_else(|| rollout::overtaken_error(&view, generation))
        {
            return Err(err);
        }
    }
    for key in ready.stopped() {
        settings
            .printer
            .note(format_args!("warning: `{key}` stays stopped; `smrctl start {key}` starts it"));
    }
    let elapsed = smr_cli_runtime::output::age(started, Timestamp::now());
    settings.printer.note(match outcome {
        WaitOutcome::Ready(replicas) => format!("{} ready after {elapsed}", count(replicas, "replica")),
        WaitOutcome::Canary(key) => format!(
            "{key}: canary replicas updated after {elapsed}; run `smrctl rollout promote {key}` to continue or `smrctl \
             rollout undo {key}` to roll back"
        ),
    });
    Ok(())
}

/// Waits for the leader to end these rollouts. It may yet fail one whose replicas were all ready.
async fn verdict(
    client: &Client,
    changed: &[(ObjectKey, u64)],
    ready: &mut ReadinessWait,
) -> Result<(), Error> {
    for (key, generation) in changed.iter().filter(|(key, _)| key.kind == Kind::Containers) {
        loop {
            match client.rollout(&key.group, &key.name).await {
                Ok(view) => {
                    if let Some(err) = rollout::stop_error(&view, *generation) {
                        let statuses = client.replicas(&ReplicaQuery::default()).await;
                        ready.refresh(statuses.into_iter().flat_map(|it| it.items));
                        return Err(err);
                    }
                    if view.rollout.is_none_or(|it| it.state != RolloutState::Updating) {
                        break;
                    }
                }
                Err(err) if err.is_transient() => {}
                // The object was removed, which also ends the wait for its replicas.
                Err(_) => break,
            }
            tokio::time::sleep(VERDICT_POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Prints the end of a replica's log. After a crash, that is in its previous container.
async fn print_last_lines(printer: Printer, client: &Client, replica: &ReplicaStatus) {
    let container = (replica.state == ReplicaState::InitFailed).then(|| "init".to_owned());
    let has_crashed = replica.quick_deaths > 0;
    for previous in [true, false].into_iter().filter(|previous| has_crashed || !previous) {
        let query = LogQuery {
            container: container.clone(),
            previous,
            tail: Some(LOG_LINES),
            ..LogQuery::default()
        };
        let Ok(mut chunks) =
            client.logs(&replica.key.group, &replica.key.generated_name(), &query).await
        else {
            continue;
        };
        let mut log = Vec::new();
        while log.len() < LOG_BYTES
            && let Some(Ok(chunk)) = chunks.next().await
        {
            log.extend_from_slice(&chunk.bytes);
        }
        if !log.is_empty() {
            printer.note(format_args!("the log of {} ends with:", replica.key));
            for line in String::from_utf8_lossy(&log).lines() {
                // A terminal would obey escape sequences.
                printer.note(format_args!("  | {:.500}", line.replace(char::is_control, " ")));
            }
            return;
        }
    }
}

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
        let mut watch = Watch::new(client, settings.printer);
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

/// The outcome of a successful wait.
enum WaitOutcome {
    /// This many replicas are ready.
    Ready(usize),
    /// The rollout of this object awaits promotion.
    Canary(ObjectKey),
}

/// The reason a rollout will not continue without intervention.
enum RolloutStop {
    Failed(Error),
    Canary(ObjectKey),
}

/// Returns when a rollout to one of these generations, or a later one, stops.
async fn rollouts(client: &Client, changed: &[(ObjectKey, u64)]) -> RolloutStop {
    loop {
        if let Some(stop) = stopped_rollout(client, changed).await {
            return stop;
        }
        tokio::time::sleep(ROLLOUT_POLL_INTERVAL).await;
    }
}

async fn stopped_rollout(client: &Client, changed: &[(ObjectKey, u64)]) -> Option<RolloutStop> {
    for (key, generation) in changed.iter().filter(|(key, _)| key.kind == Kind::Containers) {
        // Connection errors are reported by the concurrent replica watch.
        let Ok(view) = client.rollout(&key.group, &key.name).await else { continue };
        if let Some(err) = rollout::stop_error(&view, *generation) {
            return Some(RolloutStop::Failed(err));
        }
        if rollout::is_canary(&view, *generation) {
            return Some(RolloutStop::Canary(key.clone()));
        }
    }
    None
}

/// Waits until all replicas are removed.
pub(super) async fn removed(
    settings: &Settings,
    client: &Client,
    mut removal: RemovalWait,
    timeout: Duration,
) -> Result<(), Error> {
    if removal.is_empty() {
        return Ok(());
    }
    let mut screen = Screen::new(settings.printer);
    let outcome = tokio::time::timeout(timeout, async {
        let mut watch = Watch::new(client, settings.printer);
        while !removal.is_done() {
            match watch.next().await? {
                WatchUpdate::Restarted => removal.restart(),
                WatchUpdate::Change(event) => removal.observe(*event),
                WatchUpdate::Nothing => {}
            }
            if screen.redraws {
                screen.draw(&removal.missing());
            }
        }
        Ok::<_, Error>(())
    })
    .await;
    screen.clear();
    outcome.map_err(|_| Error::WaitTimeout {
        what: "gone".to_owned(),
        seconds: timeout.as_secs(),
        missing: removal.missing(),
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
    let empty = async {
        loop {
            match client.node(&node).await {
                Ok(view) if view.replicas == 0 => return Ok(()),
                Err(err) if !err.is_transient() => return Err(err.into()),
                _ => tokio::time::sleep(DRAIN_POLL_INTERVAL).await,
            }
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
            let progress = format!("{moved} of {} moved", count(total, "replica"));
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
    outcome.map_err(|_| Error::WaitTimeout {
        what: "drained".to_owned(),
        seconds: timeout.as_secs(),
        missing: evacuation.missing(),
    })?
}

enum WatchUpdate {
    /// The watch restarted and will replay the current state.
    Restarted,
    Change(Box<WatchEvent>),
    Nothing,
}

/// A watch stream that reconnects when it breaks. The first connection must succeed.
struct Watch<'a> {
    client: &'a Client,
    printer: Printer,
    stream: Option<futures_util::stream::BoxStream<'static, Result<StreamItem, smr_client::Error>>>,
    has_connected: bool,
}

impl<'a> Watch<'a> {
    fn new(client: &'a Client, printer: Printer) -> Self {
        Self { client, printer, stream: None, has_connected: false }
    }

    async fn next(&mut self) -> Result<WatchUpdate, Error> {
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

/// A progress display that is redrawn in place.
struct Screen {
    printer: Printer,
    redraws: bool,
    drawn: u16,
}

impl Screen {
    fn new(printer: Printer) -> Self {
        Self { printer, redraws: stderr_is_terminal(), drawn: 0 }
    }

    fn note(&self, line: &str) {
        self.printer.note(line.replace('\n', " "));
    }

    fn draw(&mut self, lines: &[String]) {
        // A terminal whose size was never set reports a width of zero.
        let width = crossterm::terminal::size().map_or(0, |(columns, _)| usize::from(columns));
        let width = if width == 0 { 80 } else { width };
        let skipped = lines.len().saturating_sub(MAX_LINES);
        let mut text = Vec::new();
        self.queue_clear(&mut text);
        for line in &lines[skipped..] {
            let line: String =
                line.chars().filter(|c| !c.is_control()).take(width.saturating_sub(1)).collect();
            text.extend_from_slice(line.as_bytes());
            text.push(b'\n');
        }
        self.printer.error_bytes(&text);
        self.drawn = (lines.len() - skipped) as u16;
    }

    fn clear(&mut self) {
        let mut text = Vec::new();
        self.queue_clear(&mut text);
        self.printer.error_bytes(&text);
        self.drawn = 0;
    }

    fn queue_clear(&self, out: &mut Vec<u8>) {
        if self.drawn == 0 {
            return;
        }
        let queued = out
            .queue(MoveUp(self.drawn))
            .and_then(|out| out.queue(MoveToColumn(0)))
            .and_then(|out| out.queue(Clear(ClearType::FromCursorDown)))
            .and_then(|out| out.flush());
        debug_assert!(queued.is_ok(), "writing to memory cannot fail");
    }
}
