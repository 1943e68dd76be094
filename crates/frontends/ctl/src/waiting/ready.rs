//! The wait until services are ready. The leader judges them; a watch of the replicas shows the progress.

use std::{collections::BTreeSet, time::Duration};

use futures_util::StreamExt as _;
use jiff::Timestamp;
use smr_cli_runtime::{
    error::{Error, count},
    output::{Printer, age, wrap_for_stderr},
    settings::Settings,
};
use smr_client::Client;
use smr_model::{ObjectKey, ReleaseState, ReplicaState, ReplicaStatus};
use smr_wire::{LogQuery, ReplicaQuery, ServiceVerdict};
use tokio::time::{timeout, timeout_at};

use super::{
    Screen, Watch, WatchUpdate,
    services::{self, Board},
    step_output::StepOutput,
    verdicts::{Ending, Verdicts, broken_error, held, stop_error},
};
use crate::wait_state::{Occasion, ReadinessWait};

/// The limits for the log that is shown after a failure.
const LOG_LINES: u64 = 20;
const LOG_BYTES: usize = 1 << 20;
const LOG_TIMEOUT: Duration = Duration::from_secs(10);

/// The outcome of a successful wait.
pub(crate) enum WaitOutcome {
    Ready,
    /// The replicas are ready, but their rollout has not ended.
    Monitored,
    /// The rollout of this object awaits promotion.
    Canary(ObjectKey),
}

/// Shows the replicas and steps of a wait.
struct Display<'a> {
    client: &'a Client,
    screen: Screen,
    steps: StepOutput<'a>,
    board: Board,
    verdicts: Vec<ServiceVerdict>,
    /// A line for each replica that has yet to go.
    surplus: Vec<String>,
    /// The lines about what is waited for that were printed.
    noted_blockers: BTreeSet<String>,
}

/// Waits until all replicas are ready. `changed` are the generations that may have a rollout.
pub(crate) async fn ready(
    settings: &Settings,
    client: &Client,
    mut wait: ReadinessWait,
    changed: &[(ObjectKey, u64)],
    limit: Duration,
) -> Result<(), Error> {
    if wait.is_empty() {
        return Ok(());
    }
    let client = &super::narrowed(client, wait.wanted.keys().map(|it| &it.group));
    let printer = settings.printer;
    let started = Timestamp::now();
    let deadline = tokio::time::sleep(limit).deadline();

    let mut display = Display::new(client, printer);
    let ending = timeout_at(deadline, follow(&mut wait, changed, &mut display)).await;
    if let Ok(Ok(Ending::Stopped(_))) = &ending {
        // A verdict can be ahead of the watch.
        let statuses = client.replicas(&ReplicaQuery::default()).await;
        wait.refresh(statuses.into_iter().flat_map(|list| list.items));
    }
    display.finish(&wait, matches!(ending, Ok(Ok(Ending::Ready | Ending::Monitored)))).await;

    let outcome = match ending {
        Ok(Ok(ending)) => conclude(&display, &wait, ending).await.map(Some),
        Ok(Err(error)) => Err(error),
        Err(_) => Ok(None),
    };
    let outcome = outcome.and_then(|outcome| {
        outcome.ok_or_else(|| Error::WaitTimeout {
            what: "ready".to_owned(),
            seconds: limit.as_secs(),
            missing: [wait.missing(), display.blockers(&wait)].concat(),
        })
    });

    if outcome.is_err() {
        explain_failure(printer, client, &wait, &display.steps).await;
    }
    print_outcome(printer, &wait, outcome?, started);
    Ok(())
}

/// Shows the progress until the verdicts end the wait.
async fn follow(
    wait: &mut ReadinessWait,
    changed: &[(ObjectKey, u64)],
    display: &mut Display<'_>,
) -> Result<Ending, Error> {
    let client = display.client;
    let verdicts = Verdicts::new(client, wait.verdict_request(changed), wait.monitor);

    // As streams, the two keep their requests in flight while the other one delivers.
    let answers = futures_util::stream::unfold(verdicts, async |mut verdicts| {
        let ending = verdicts.next().await;
        Some(((ending, verdicts.items(), verdicts.surplus(), verdicts.warnings()), verdicts))
    });
    let updates = futures_util::stream::unfold(
        Watch::new(client, display.screen.printer),
        async |mut watch| Some((watch.next().await, watch)),
    );
    let mut answers = std::pin::pin!(answers);
    let mut updates = std::pin::pin!(updates);

    let mut ending = None;
    loop {
        // The closing lines count the replicas, so the watch must have listed them.
        if let Some(ending) = ending.take_if(|_| wait.synced) {
            return Ok(ending);
        }

        tokio::select! {
            Some((end, items, surplus, warnings)) = answers.next(), if ending.is_none() => {
                ending = end?;
                (display.verdicts, display.surplus) = (items, surplus);
                if ending.is_some() {
                    display.print(&warnings);
                }
            }
            Some(update) = updates.next() => match update? {
                WatchUpdate::Restarted => wait.restart(),
                WatchUpdate::Change(event) => {
                    if let Some(replica) = wait.observe(*event) {
                        display.show_replica(&replica, wait);
                    }
                }
                WatchUpdate::Nothing => {}
            },
            lines = display.steps.next() => display.print(&lines),
        }
        display.redraw(wait);
    }
}

/// Turns the ending into the result of the wait.
async fn conclude(
    display: &Display<'_>,
    wait: &ReadinessWait,
    ending: Ending,
) -> Result<WaitOutcome, Error> {
    match ending {
        Ending::Ready => Ok(WaitOutcome::Ready),
        Ending::Monitored => Ok(WaitOutcome::Monitored),
        Ending::Canary(key) => Ok(WaitOutcome::Canary(key)),
        Ending::Broken(replicas) => {
            let is_changed = |key: ObjectKey| wait.wanted.get(&key).is_some_and(|it| it.is_changed);
            if !replicas.iter().any(|replica| is_changed(replica.key.object())) {
                display.screen.note("note: the release itself is ready, but a service that it has not changed does not work");
            }
            Err(broken_error(&replicas, |line| wait.reword(line)))
        }
        Ending::Stopped(verdict) => Err(failure(display, wait, verdict).await),
    }
}

/// Prefers the replicas that have failed to the services that wait for them.
async fn failure(
    display: &Display<'_>,
    wait: &ReadinessWait,
    mut verdict: ServiceVerdict,
) -> Error {
    let (failed, state) = (wait.failed(), verdict.status.state);

    // A first deploy has no rollout, and nothing to return to. A job is not meant to serve.
    let mut own = wait.current().filter(|replica| replica.key.object() == verdict.key).peekable();
    let is_down = state == ReleaseState::Failed
        && verdict.rollout.is_some()
        && own.peek().is_some_and(|first| first.state != ReplicaState::Failed)
        && !wait.seen.values().any(|it| it.key.object() == verdict.key && it.may_serve());

    let has_failed = matches!(state, ReleaseState::Failed | ReleaseState::RolledBack);
    if has_failed && wait.has_project_words && wait.release_of(&verdict.key.group).is_some() {
        let history = display.client.project(&verdict.key.group).await.unwrap_or_default().releases;
        services::failure(wait, &display.verdicts, &verdict, is_down, &history)
    } else if state != ReleaseState::Failed || failed.is_empty() {
        verdict.status.message = wait.reword(&verdict.status.message);
        stop_error(verdict)
    } else if is_down {
        Error::ServiceDown { service: verdict.key.short(), failed }
    } else {
        Error::ReplicasFailed { failed }
    }
}

async fn explain_failure(
    printer: Printer,
    client: &Client,
    wait: &ReadinessWait,
    steps: &StepOutput<'_>,
) {
    let Some(replica) = wait.first_failing() else { return };

    if !steps.has_shown(&replica.key)
        && timeout(LOG_TIMEOUT, print_last_lines(printer, client, wait, replica)).await.is_err()
    {
        let note =
            format!("note: the log did not arrive in time; run `smrctl logs {}`", replica.key);
        printer.note(wait.reword(&note));
    }

    if replica.state == ReplicaState::Failed && wait.is_new_step(replica) {
        let step = replica.key.service();
        printer.note(format_args!(
            "note: the new release has not started; `smrctl run {step} -- COMMAND` has the new image, \
             and the next apply repeats the step"
        ));
    }
}

fn print_outcome(printer: Printer, wait: &ReadinessWait, outcome: WaitOutcome, started: Timestamp) {
    if matches!(outcome, WaitOutcome::Monitored) {
        printer.note(
            "note: the release is still being monitored; `smrctl rollout status` shows how it ends",
        );
    }
    for key in wait.stopped() {
        printer.note(
            wait.reword(&format!("warning: `{key}` stays stopped; `smrctl start {key}` starts it")),
        );
    }

    let elapsed = age(started, Timestamp::now());
    printer.note(wait.reword(&match outcome {
        WaitOutcome::Ready | WaitOutcome::Monitored if wait.has_project_words => {
            let has_changed = wait.wanted.values().any(|it| it.is_changed);
            let stopped: Vec<_> = wait.stopped().iter().map(|it| wait.label(it)).collect();
            let stopped = stopped.join(", ");
            match wait.releases() {
                _ if !stopped.is_empty() => format!("\nStill stopped, and so not tried: {stopped}"),
                _ if wait.occasion == Occasion::Adjustment => {
                    let names: Vec<_> = wait.wanted.keys().map(|it| wait.label(it)).collect();
                    format!("{} is ready after {elapsed}", names.join(", "))
                }
                [only] if has_changed => format!("\nRelease {} is ready after {elapsed}", only.number),
                _ => format!("All services are ready after {elapsed}"),
            }
        }
        WaitOutcome::Ready | WaitOutcome::Monitored => {
            let stopped = wait.current().filter(|it| it.state == ReplicaState::Stopped).count();
            let ready = wait.counts().1.saturating_sub(stopped);
            format!("{} ready after {elapsed}", count(ready, "replica"))
        }
        WaitOutcome::Canary(key) if wait.has_project_words => format!(
            "\nThe canary of {} runs after {elapsed}; `smrctl rollout promote {key}` continues the release, and \
             `smrctl rollback {}` takes it back",
            wait.label(&key),
            key.group
        ),
        WaitOutcome::Canary(key) => format!(
            "{key}: canary replicas updated after {elapsed}; run `smrctl rollout promote {key}` to continue or `smrctl \
             rollout undo {key}` to roll back"
        ),
    }));
}

impl<'a> Display<'a> {
    fn new(client: &'a Client, printer: Printer) -> Self {
        Self {
            client,
            screen: Screen::new(printer),
            steps: StepOutput::default(),
            board: Board::default(),
            verdicts: Vec::new(),
            surplus: Vec::new(),
            noted_blockers: BTreeSet::new(),
        }
    }

    fn show_replica(&mut self, replica: &ReplicaStatus, wait: &ReadinessWait) {
        if wait.has_project_words && wait.is_verbose {
            self.screen.note(&format!("    {}", wait.describe(replica)));
        } else if !wait.has_project_words && !self.screen.redraws {
            self.screen.note(&wait.describe(replica));
        }
        if wait.is_new_step(replica) {
            self.steps.follow(self.client, replica);
        }
    }

    /// Returns what the services wait for now.
    fn blockers(&self, wait: &ReadinessWait) -> Vec<String> {
        held(&self.verdicts).chain(self.surplus.clone()).map(|it| wait.reword(&it)).collect()
    }

    /// Prints lines that stay above the progress.
    fn print(&self, lines: &[String]) {
        for line in lines {
            self.screen.note(line);
        }
    }

    fn redraw(&mut self, wait: &ReadinessWait) {
        let now = Timestamp::now();
        // The line of a service says what it waits for.
        let (news, blockers) = match wait.has_project_words {
            true if !wait.synced => return,
            true => {
                let surplus = self.surplus.iter().map(|it| format!("    {}", wait.reword(it)));
                (self.board.update(wait, &self.verdicts, now), surplus.collect())
            }
            false => (Vec::new(), self.blockers(wait)),
        };

        if !self.screen.redraws {
            self.print(&news);
            for blocker in blockers.iter().filter(|it| self.noted_blockers.insert((*it).clone())) {
                self.screen.note(blocker);
            }
        } else if wait.has_project_words {
            self.screen.draw(&[self.board.lines(wait, now), blockers].concat());
        } else {
            let (done, wanted) = wait.counts();
            let progress = format!("{done} of {} ready", count(wanted, "replica"));
            self.screen.draw(&[wait.missing(), blockers, vec![progress]].concat());
        }
    }

    /// Prints the last lines of the steps, and how each service has ended.
    async fn finish(&mut self, wait: &ReadinessWait, has_succeeded: bool) {
        let last = self.steps.drain().await;
        self.print(&last);
        self.redraw(wait);
        self.screen.clear();

        let now = Timestamp::now();
        let news = if has_succeeded { self.board.complete(wait, now) } else { Vec::new() };
        let lines = if self.screen.redraws { self.board.lines(wait, now) } else { news };
        for line in lines {
            self.screen.printer.note(wrap_for_stderr(&line.replace('\n', " "), 6));
        }
    }
}

/// Prints the end of a replica's log. After a crash, that is in its previous container.
async fn print_last_lines(
    printer: Printer,
    client: &Client,
    wait: &ReadinessWait,
    replica: &ReplicaStatus,
) {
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
            printer.note(wait.reword(&format!("the log of {} ends with:", replica.key)));
            for line in String::from_utf8_lossy(&log).lines() {
                // A terminal would obey escape sequences.
                printer.note(format_args!("  | {:.500}", line.replace(char::is_control, " ")));
            }
            return;
        }
    }
}
