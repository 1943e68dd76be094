//! Follows the leader's verdicts until a wait is over. The client decides only how long it listens.

use std::time::Duration;

use jiff::Timestamp;
use smr_cli_runtime::error::Error;
use smr_client::Client;
use smr_model::{ObjectKey, ReleaseState, ReplicaState, RolloutState};
use smr_wire::{
    ApiError, AwaitedService, BrokenReplica, Code, ReplicaQuery, ServiceVerdict, VerdictList,
    VerdictRequest,
};
use tokio::time::Instant;

use super::RECONNECT_DELAY;

/// How long ready replicas wait for the end of their rollout, because `update.monitor` can be hours.
const MAX_ROLLOUT_MONITOR: Duration = Duration::from_secs(10);
/// Keeps a busy cluster from being asked for each change.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
/// Each answer covers all items, so a fixed interval would cost the square of their number.
const INTERVAL_PER_ITEM: Duration = Duration::from_millis(4);
const MAX_INTERVAL: Duration = Duration::from_secs(2);

/// How a wait ends, as far as verdicts decide that.
pub(super) enum Ending {
    Ready,
    /// All replicas are ready, but the leader still monitors some.
    Monitored,
    Canary(ObjectKey),
    Stopped(ServiceVerdict),
    /// All replicas have become ready, but these do not work now.
    Broken(Vec<BrokenReplica>),
}

/// The verdicts of one wait.
pub(super) struct Verdicts<'a> {
    client: &'a Client,
    request: VerdictRequest,
    /// `--monitor`.
    monitor: Option<Duration>,
    /// Since when each item has been up, with its restarts by then.
    up_since: Vec<Option<(Instant, u32)>>,
    latest: VerdictList,
}

impl<'a> Verdicts<'a> {
    pub(super) fn new(
        client: &'a Client,
        request: VerdictRequest,
        monitor: Option<Duration>,
    ) -> Self {
        let up_since = vec![None; request.services.len() + request.replicas.len()];
        Self { client, request, monitor, up_since, latest: VerdictList::default() }
    }

    /// Waits for the next answer. Returns the ending, if that answer has one.
    pub(super) async fn next(&mut self) -> Result<Option<Ending>, Error> {
        if self.request.after.is_some() {
            let items = u32::try_from(self.up_since.len()).unwrap_or(u32::MAX);
            tokio::time::sleep((INTERVAL_PER_ITEM * items).clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
        }

        match self.ask().await {
            Ok(list) => self.latest = list,
            // The watch of the replicas reports a connection that stays lost.
            Err(error) if error.is_transient() => {
                tokio::time::sleep(RECONNECT_DELAY).await;
                return Ok(None);
            }
            Err(error) => return Err(error.into()),
        }

        self.request.after = Some(self.latest.revision);
        Ok(self.ending(Instant::now()))
    }

    /// A node of 0.6 does not say whether the replicas work now. Its client then adds that with the function
    /// of a newer node, once nothing else is left to wait for.
    async fn ask(&self) -> Result<VerdictList, smr_client::Error> {
        let mut list = self.client.verdicts(&self.request).await?;
        let is_done = |item: &ServiceVerdict| {
            item.status.state.is_up() || item.status.state == ReleaseState::Removed
        };
        if list.items.iter().all(|item| item.broken.is_some()) || !list.items.iter().all(is_done) {
            return Ok(list);
        }

        let only = &self.request.replicas;
        let mut replicas = self.client.replicas(&ReplicaQuery::default()).await?.items;
        replicas.retain(|it| {
            it.state != ReplicaState::Delete && (only.is_empty() || only.contains(&it.key))
        });

        for item in &mut list.items {
            let key = item.key.clone();
            let own =
                replicas.iter().filter(|it| it.key.group == key.group && it.key.name == key.name);
            item.add_present_state(own, Timestamp::now());
        }
        Ok(list)
    }

    fn ending(&mut self, now: Instant) -> Option<Ending> {
        let items = &self.latest.items;
        for (item, since) in items.iter().zip(&mut self.up_since) {
            let unbroken = since.filter(|(_, restarts)| *restarts == item.restarts);
            *since = item.status.state.is_up().then(|| unbroken.unwrap_or((now, item.restarts)));
        }

        if let Some(stopped) = items.iter().find(|item| has_stopped(item.status.state)) {
            return Some(Ending::Stopped(stopped.clone()));
        }
        if let Some(canary) = items.iter().find(|item| item.status.state == ReleaseState::Canary) {
            return Some(Ending::Canary(canary.key.clone()));
        }

        let mut is_monitored = false;
        for (index, (item, since)) in items.iter().zip(&self.up_since).enumerate() {
            // Some jobs remove themselves.
            if item.status.state == ReleaseState::Removed {
                continue;
            }

            let is_replica = index >= self.request.services.len();
            if now.duration_since((*since)?.0) < self.required_time(item, is_replica) {
                return None;
            }
            is_monitored |= item.status.state == ReleaseState::Monitoring && !is_replica;
        }

        // Only now, because the release may be what repairs them.
        let broken: Vec<_> =
            items.iter().filter_map(|item| item.broken.clone()).flatten().collect();
        if !broken.is_empty() {
            return Some(Ending::Broken(broken));
        }
        // A replica that was scaled away may write to its volume until it has stopped.
        if !self.latest.leftovers.is_empty() {
            return None;
        }
        if is_monitored && self.monitor.is_none() {
            return Some(Ending::Monitored);
        }
        self.latest.orphans.is_empty().then_some(Ending::Ready)
    }

    /// Returns how long an item in its present state must have been up.
    fn required_time(&self, item: &ServiceVerdict, is_replica: bool) -> Duration {
        let is_ready = item.status.state == ReleaseState::Ready;
        let own = item.monitor_millis.map(Duration::from_millis);

        match (self.monitor, own) {
            // The user wants a longer look than the leader has taken.
            (Some(wanted), Some(own)) if !is_ready || wanted > own => wanted,
            (Some(_), _) => Duration::ZERO,
            (None, _) if is_ready => Duration::ZERO,
            // The leader does not monitor the restart of a single replica.
            (None, own) if is_replica => own.unwrap_or_default(),
            (None, own) => own.unwrap_or_default().saturating_add(MAX_ROLLOUT_MONITOR),
        }
    }

    pub(super) fn items(&self) -> Vec<ServiceVerdict> {
        self.latest.items.clone()
    }

    /// Returns a line for each replica that has yet to go.
    pub(super) fn surplus(&self) -> Vec<String> {
        let leftovers = self.latest.leftovers.iter();
        leftovers.map(|it| format!("waiting for the removal of {}", it.status.message)).collect()
    }

    /// Returns a warning for each replica that has to go, but whose node is down.
    pub(super) fn warnings(&self) -> Vec<String> {
        self.latest.unreachable.iter().map(|replica| format!("warning: {replica}")).collect()
    }
}

/// Returns a line for each service that waits for another one.
pub(super) fn held(items: &[ServiceVerdict]) -> impl Iterator<Item = String> {
    let held = items.iter().filter(|item| {
        item.status.state == ReleaseState::Progressing && !item.status.message.is_empty()
    });
    held.map(|item| format!("{}: {}", item.key, item.status.message))
}

/// Waits, without showing progress, until the current generation of a service works.
pub(crate) async fn until_working(
    client: &Client,
    key: ObjectKey,
    limit: Duration,
) -> Result<(), Error> {
    let missing = vec![format!("{key}: a replica does not work yet")];
    let services = vec![AwaitedService { key, generation: 0, is_required: false }];
    let request = VerdictRequest { services, ..VerdictRequest::default() };
    let mut verdicts = Verdicts::new(client, request, Some(Duration::ZERO));

    let outcome = async {
        loop {
            match verdicts.next().await? {
                None => {}
                Some(Ending::Ready | Ending::Monitored | Ending::Canary(_)) => return Ok(()),
                Some(Ending::Stopped(verdict)) => return Err(stop_error(verdict)),
                Some(Ending::Broken(replicas)) => {
                    return Err(broken_error(&replicas, str::to_owned));
                }
            }
        }
    };
    let timed_out =
        |_| Error::WaitTimeout { what: "ready".to_owned(), seconds: limit.as_secs(), missing };
    tokio::time::timeout(limit, outcome).await.map_err(timed_out)?
}

/// Fails if a replica that was scaled away may still write to its data, because its node is down.
pub(crate) async fn require_surplus_stopped(client: &Client, key: ObjectKey) -> Result<(), Error> {
    let services = vec![AwaitedService { key, generation: 0, is_required: false }];
    let list = client.verdicts(&VerdictRequest { services, ..VerdictRequest::default() }).await?;
    let Some(writer) = list.unreachable.iter().find(|it| it.has_data) else { return Ok(()) };

    let message =
        format!("`{}` may still write to its data, because {} is down", writer.key, writer.node);
    let hint = format!(
        "the new count is stored; bring the node back, or run `smrctl node rm {}` if it is permanently gone",
        writer.node
    );
    Err(ApiError::new(Code::Conflict, message).hint(hint).into())
}

/// Returns the error for replicas that have become ready, and do not work now.
pub(super) fn broken_error(replicas: &[BrokenReplica], reword: impl Fn(&str) -> String) -> Error {
    let lines = replicas.iter().map(|it| reword(&format!("{}: {}", it.key, it.reason.message)));
    Error::ReplicasFailed { failed: lines.collect() }
}

/// Returns whether a release cannot go on without a user.
pub(crate) fn has_stopped(state: ReleaseState) -> bool {
    match state {
        ReleaseState::Failed
        | ReleaseState::Paused
        | ReleaseState::RolledBack
        | ReleaseState::Superseded => true,
        ReleaseState::Progressing
        | ReleaseState::Monitoring
        | ReleaseState::Ready
        | ReleaseState::Canary
        | ReleaseState::Removed => false,
    }
}

/// Returns the error for a failed generation that has no rollout to resume.
pub(crate) fn release_failed(key: &ObjectKey, why: &str) -> Error {
    let message = format!("the release of `{key}` has failed: {why}");
    let hint = format!("`smrctl logs {} --since 10m` shows its output; apply a fix", key.short());
    ApiError::new(Code::Conflict, message).hint(hint).into()
}

/// Returns the error for a verdict that ends a wait.
pub(super) fn stop_error(verdict: ServiceVerdict) -> Error {
    let ServiceVerdict { key, status, rollout, .. } = verdict;
    let is_paused =
        rollout == Some(RolloutState::Paused) && status.state != ReleaseState::Superseded;

    if status.state == ReleaseState::Failed && !is_paused {
        return release_failed(&key, &status.message);
    }

    let state = if is_paused { ReleaseState::Paused } else { status.state };
    Error::RolloutStopped {
        key: key.to_string(),
        state: state.as_str().to_owned(),
        message: status.message,
        is_paused,
    }
}

#[cfg(test)]
mod tests {
    use smr_model::{Kind, ReleaseStatus};

    use super::*;

    #[test]
    fn a_failure_names_the_rollout_only_if_that_has_stopped() {
        let report = |state, rollout| {
            let key = ObjectKey::new(Kind::Containers, "shop", "web");
            let status = ReleaseStatus::new(state, "why");
            stop_error(ServiceVerdict { rollout, ..ServiceVerdict::new(key, status) }).report()
        };

        let paused = report(ReleaseState::Failed, Some(RolloutState::Paused));
        assert!(
            paused.contains("is paused: why") && paused.contains("smrctl rollback"),
            "{paused}"
        );

        let first = report(ReleaseState::Failed, None);
        assert!(first.contains("has failed: why") && !first.contains("smrctl rollback"), "{first}");
    }
}
