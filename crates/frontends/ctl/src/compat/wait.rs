//! Judges a wait in the client, from the replicas and rollouts, because an older leader stores no verdicts.

use std::time::{Duration, Instant};

use smr_cli_runtime::{
    error::{Error, count},
    output::Printer,
};
use smr_client::Client;
use smr_model::{Kind, ObjectKey, ReplicaState, RolloutState};
use smr_wire::{ApiError, Code, ReplicaQuery, RolloutView};
use tokio::time::timeout_at;

use crate::{
    rollout,
    wait_state::{ReadinessWait, line},
    waiting::{Screen, WaitOutcome, Watch, WatchUpdate},
};

/// Poll interval for rollouts, which watches do not report.
const ROLLOUT_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long ready replicas wait for the leader's verdict, because `update.monitor` can be hours.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(10);
const VERDICT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The progress of a wait.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Some replicas are not ready yet.
    Waiting,
    /// All replicas are ready. Holds their number.
    Done(usize),
    /// These replicas failed, so further waiting would not help.
    Failed(Vec<String>),
}

/// Waits until all replicas are ready. Returns `None` at the deadline.
pub(crate) async fn judge(
    printer: Printer,
    client: &Client,
    ready: &mut ReadinessWait,
    changed: &[(ObjectKey, u64)],
    deadline: tokio::time::Instant,
) -> Result<Option<WaitOutcome>, Error> {
    let mut screen = Screen::new(printer);
    let race = async {
        tokio::select! {
            watched = watch_replicas(Watch::new(client, printer), ready, &mut screen) => {
                watched.map(|()| WaitOutcome::Ready)
            }
            stop = rollouts(client, changed) => match stop {
                RolloutStop::Failed(error) => Err(error),
                RolloutStop::Canary(key) => Ok(WaitOutcome::Canary(key)),
            },
        }
    };
    let outcome = timeout_at(deadline, race).await;
    screen.clear();
    let Ok(outcome) = outcome else { return Ok(None) };
    let mut outcome = outcome?;

    if matches!(outcome, WaitOutcome::Ready) && ready.monitor.is_none() {
        let deadline = deadline.min(tokio::time::Instant::now() + VERDICT_TIMEOUT);
        match timeout_at(deadline, verdict(client, changed, ready)).await {
            Ok(verdict) => verdict?,
            Err(_) => outcome = WaitOutcome::Monitored,
        }
    }

    // Ready replicas may be those of another apply, or of a rollback that began and ended between two polls.
    for (key, generation) in ready.replaced_generations() {
        let view = client.rollout(&key.group, &key.name).await?;
        if let Some(error) =
            rollout::stop_error(&view, generation).or_else(|| overtaken_error(&view, generation))
        {
            return Err(error);
        }
    }
    Ok(Some(outcome))
}

/// Returns once the replicas are ready, and have stayed up for their monitor time.
async fn watch_replicas(
    mut watch: Watch<'_>,
    ready: &mut ReadinessWait,
    screen: &mut Screen,
) -> Result<(), Error> {
    let mut monitored_until: Option<Instant> = None;
    loop {
        let seen = match monitored_until {
            Some(at) => {
                timeout_at(at.into(), watch.next()).await.unwrap_or(Ok(WatchUpdate::Nothing))
            }
            None => watch.next().await,
        };
        match seen? {
            WatchUpdate::Restarted => ready.restart(),
            WatchUpdate::Change(event) => {
                if let Some(replica) = ready.observe(*event).filter(|_| !screen.redraws) {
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
            Progress::Done(_) => {
                monitored_until = ready.monitored_until().filter(|at| *at > Instant::now());
                if monitored_until.is_none() {
                    return Ok(());
                }
            }
            Progress::Failed(failed) => return Err(Error::ReplicasFailed { failed }),
        }
    }
}

impl ReadinessWait {
    /// Returns the time at which the last running replica will have stayed up long enough.
    pub(crate) fn monitored_until(&self) -> Option<Instant> {
        let until = |(id, since): (&(String, String), &Instant)| {
            let replica = self.seen.get(id)?;
            let wanted = self.wanted(replica)?;
            // A webhook or another command may have stored the release a moment before this wait.
            let age = self.started.duration_since(replica.since);
            let is_young = Duration::try_from(age).unwrap_or_default() < wanted.monitor;
            let needs_monitoring = wanted.is_changed || is_young || replica.is_crash_looping();
            since.checked_add(wanted.monitor).filter(|_| needs_monitoring)
        };
        self.ready_since.iter().filter_map(until).max()
    }

    /// Returns the objects that have changed again during the wait, with the generation that it began with.
    pub(crate) fn replaced_generations(&self) -> impl Iterator<Item = (&ObjectKey, u64)> {
        let replaced =
            self.wanted.iter().filter(|(_, it)| (1..it.generation).contains(&it.first_generation));
        replaced.map(|(key, it)| (key, it.first_generation))
    }

    /// Returns the progress of the wait.
    pub(crate) fn progress(&self) -> Progress {
        let failed = self.failed();
        if !failed.is_empty() {
            return Progress::Failed(failed);
        }
        if !self.synced {
            return Progress::Waiting;
        }
        let mut total = 0;
        for (key, wanted) in &self.wanted {
            let Some(mut replicas) = wanted.replicas else { return Progress::Waiting };
            if wanted.is_global {
                replicas = self.replica_count(key).max(1);
            }
            let done = self.current().filter(|replica| {
                replica.key.group == key.group
                    && replica.key.name == key.name
                    && self.is_done(replica)
            });
            if done.count() < replicas as usize {
                return Progress::Waiting;
            }
            total += replicas as usize;
        }
        Progress::Done(total)
    }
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
        if is_canary(&view, *generation) {
            return Some(RolloutStop::Canary(key.clone()));
        }
    }
    None
}

/// Returns an error if another release has replaced that of `generation` before it was ready.
pub(crate) fn overtaken_error(view: &RolloutView, generation: u64) -> Option<Error> {
    let mut releases = view.history.split_inclusive(|entry| !entry.continues);
    let latest = releases.next()?.last()?;
    let own =
        releases.find(|release| release.iter().any(|entry| entry.generation == generation))?;
    let own = own.iter().filter(|entry| entry.generation >= generation);
    let has_failed = own
        .map(|entry| entry.outcome)
        .all(|it| it.is_some_and(|it| it != smr_wire::ReleaseOutcome::Completed));
    has_failed.then(|| Error::RolloutStopped {
        key: view.key.to_string(),
        state: "superseded".to_owned(),
        message: format!(
            "generation {} has replaced generation {generation} before that was ready",
            latest.generation
        ),
        is_paused: false,
    })
}

/// Returns whether the canary replicas await promotion.
pub(crate) fn is_canary(view: &RolloutView, generation: u64) -> bool {
    let rollout = view.rollout.as_ref().filter(|rollout| rollout.to >= generation);
    rollout.is_some_and(|rollout| rollout.state == RolloutState::Canary)
}

/// Returns whether the rollout will make no further progress on its own.
pub(crate) fn is_settled(view: &RolloutView) -> bool {
    match &view.rollout {
        Some(rollout) if rollout.restored == Some(view.generation) => {
            rollout.state != RolloutState::RollingBack
        }
        // The leader has not started the rollout yet, or there is nothing to roll out.
        Some(rollout) if rollout.to != view.generation && rollout.state.is_terminal() => {
            is_fully_updated(view)
        }
        // Right after `undo`, the record still describes the previous rollout. The new one clears
        // its failures.
        Some(rollout) if rollout.to != view.generation && !rollout.failed.is_empty() => false,
        Some(rollout) => {
            rollout.state.is_terminal()
                || matches!(rollout.state, RolloutState::Paused | RolloutState::Canary)
        }
        None => is_fully_updated(view),
    }
}

/// Returns whether every replica is at the stored generation, and is ready or stopped.
fn is_fully_updated(view: &RolloutView) -> bool {
    view.replicas.iter().all(|replica| {
        replica.wanted == view.generation
            && replica.generation == view.generation
            && (replica.ready || replica.state == ReplicaState::Stopped)
    })
}

/// A wait passes over what is removed, as some jobs remove themselves. Compose services never do.
pub(crate) async fn require_services(client: &Client, applied: &[&ObjectKey]) -> Result<(), Error> {
    let kind = Some(Kind::Containers.as_str().to_owned());
    let query = smr_wire::ObjectQuery { kind, names: true, ..Default::default() };
    let Ok(stored) = client.objects(&query).await else { return Ok(()) };

    for key in applied.iter().filter(|key| key.kind == Kind::Containers) {
        if stored.items.iter().all(|object| object.key != **key) {
            let message = format!("`{key}` was removed during this apply");
            return Err(ApiError::new(Code::Conflict, message)
                .hint("apply again if it should run")
                .into());
        }
    }
    Ok(())
}
