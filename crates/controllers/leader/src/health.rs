//! Drives the failure detector: sends pings, writes node health and transfers leadership.

use std::time::Duration;

use jiff::Timestamp;
use smr_membership::{Check, CheckResult, FailureDetector, PingResult, Request, Step};
use smr_model::{DownCause, Health, NodeHealth};
use smr_placement::Nodes;
use smr_store::Error;
use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, sleep_until, timeout},
};

use crate::{PeerProbe, PingStatus, error::ControllerError, term::Term};

/// How often node health is evaluated between pings, while it may change.
const EVALUATE_INTERVAL: Duration = Duration::from_millis(100);

/// The result of a background task.
enum Outcome {
    Answered { request: u64, answer: CheckResult },
    Transferred(bool),
}

/// Runs until the term is over.
pub(crate) async fn run(term: Term) -> Result<(), ControllerError> {
    let Some(mut nodes) = term.wait_for_nodes().await else { return Ok(()) };
    let detector = FailureDetector::new(term.control().node_id(), Duration::ZERO);
    let mut health = HealthLoop { term, started: Instant::now(), detector, tasks: JoinSet::new() };
    let settings = health.term.options.settings.clone();
    let mut ping = tokio::time::interval(settings.ping_interval);
    ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut evaluated_at, mut settled_interval) = (Instant::now(), Duration::ZERO);
    loop {
        let interval = if health.detector.is_settled() {
            settled_interval
        } else {
            EVALUATE_INTERVAL.min(settings.ping_interval)
        };
        let mut pings = false;
        tokio::select! {
            changed = nodes.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
            }
            _ = ping.tick() => pings = true,
            Some(outcome) = health.tasks.join_next() => {
                if let Ok(outcome) = outcome {
                    let known = nodes.borrow().clone();
                    health.handle(outcome, &known).await?;
                }
                continue;
            }
            () = sleep_until(evaluated_at + interval) => {}
        }
        let known = nodes.borrow_and_update().clone();
        if pings {
            health.set_members(&known);
            for request in health.detector.ping() {
                health.spawn_check(request);
            }
        }
        // The detector takes twice this gap for a stall of its own.
        (evaluated_at, settled_interval) =
            (Instant::now(), settings.membership_of(&known).down_after / 4);
        health.evaluate(&known).await?;
    }
}

struct HealthLoop {
    term: Term,
    started: Instant,
    detector: FailureDetector,
    tasks: JoinSet<Outcome>,
}

impl HealthLoop {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn set_members(&mut self, nodes: &Nodes) {
        self.detector.set_members(self.now(), &nodes.member_states());
    }

    async fn evaluate(&mut self, nodes: &Nodes) -> Result<(), ControllerError> {
        self.set_members(nodes);
        let settings = self.term.options.settings.membership_of(nodes);
        let term = &self.term;
        let could_lead = |id: u64| {
            let votes = term.store().members_status().iter().any(|it| it.id == id && it.voter);
            votes && term.can_write(id)
        };
        let steps = self.detector.evaluate(self.started.elapsed(), &settings, could_lead);
        self.execute(steps, nodes).await
    }

    async fn handle(&mut self, outcome: Outcome, nodes: &Nodes) -> Result<(), ControllerError> {
        let now = self.now();
        match outcome {
            Outcome::Answered { request, answer } => {
                let steps = self.detector.record_response(now, request, answer);
                self.execute(steps, nodes).await
            }
            Outcome::Transferred(succeeded) => {
                self.detector.transfer_finished(now, succeeded);
                Ok(())
            }
        }
    }

    async fn execute(&mut self, steps: Vec<Step>, nodes: &Nodes) -> Result<(), ControllerError> {
        for step in steps {
            match step {
                Step::Send(request) => self.spawn_check(request),
                Step::Down { node, cause, message } => {
                    self.write(nodes, node, Some((cause, message))).await?;
                }
                Step::Ready { node } => self.write(nodes, node, None).await?,
                Step::TransferLeadership { to } => {
                    let term = self.term.clone();
                    self.tasks.spawn(async move {
                        Outcome::Transferred(transfer_leadership(&term, to).await)
                    });
                }
            }
        }
        Ok(())
    }

    fn spawn_check(&mut self, Request { id: request, check }: Request) {
        let term = self.term.clone();
        self.tasks.spawn(async move {
            let answer = run_check(&term, check).await;
            Outcome::Answered { request, answer }
        });
    }

    /// Writes a node's health: ready, or `down` with its cause. Does nothing if the health record
    /// changed or the member was removed in the meantime.
    async fn write(
        &mut self,
        nodes: &Nodes,
        node: u64,
        down: Option<(DownCause, String)>,
    ) -> Result<(), ControllerError> {
        let state = if down.is_some() { Health::Down } else { Health::Ready };
        let (cause, message) =
            down.map(|(cause, message)| (Some(cause), message)).unwrap_or_default();
        let before = nodes.health.get(&node).map(|(health, _)| health.state);
        let health = NodeHealth { state, since: Timestamp::now(), cause, message: message.clone() };
        let txn = nodes.health_txn(node, &health);
        let outcome = match self.term.write(txn).await {
            Ok(outcome) => outcome,
            // The watch will show whether the write was committed.
            Err(Error::Unknown { .. } | Error::NoQuorum) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        if !outcome.succeeded {
            return Ok(());
        }
        self.detector.health_written(node, state, cause);
        let name = self.term.name_of(node);
        match state {
            Health::Down => {
                tracing::warn!(node.id = node, node.name = %name, reason = %message, "node is down");
                self.term.record_event("node_down", &name, message).await;
            }
            Health::Ready if before == Some(Health::Down) => {
                tracing::info!(node.id = node, node.name = %name, "node is ready again");
                self.term.record_event("node_ready", &name, "responding again".to_owned()).await;
            }
            Health::Ready => {
                self.term.record_event("node_ready", &name, "responding".to_owned()).await;
            }
        }
        Ok(())
    }
}

async fn run_check(term: &Term, check: Check) -> CheckResult {
    let settings = &term.options.settings;
    let pings: &dyn PeerProbe = &*term.options.pings;
    match check {
        Check::Ping(node) => {
            let answer = timeout(settings.ping_timeout, pings.ping(node)).await.ok();
            let status = answer.and_then(Result::ok);
            let PingStatus { disk_full, disk_stalled } = status.unwrap_or_default();
            term.set_can_write(node, !disk_full && disk_stalled.is_zero());
            status.map_or(CheckResult::None, |_| CheckResult::Pong { disk_stalled })
        }
        Check::IndirectPing { via, target } => {
            match timeout(settings.probe_timeout, pings.probe(via, target)).await {
                Ok(Ok(true)) => CheckResult::Probed(PingResult::Reached),
                Ok(Ok(false)) => CheckResult::Probed(PingResult::Unreachable),
                Ok(Err(_)) | Err(_) => CheckResult::None,
            }
        }
        Check::Reach(node) => match timeout(settings.probe_timeout, pings.reach(node)).await {
            Ok(true) => CheckResult::Probed(PingResult::Reached),
            Ok(false) | Err(_) => CheckResult::Probed(PingResult::Unreachable),
        },
    }
}

/// Transfers leadership to `to` and returns whether it succeeded.
async fn transfer_leadership(term: &Term, to: u64) -> bool {
    let name = term.name_of(to);
    tracing::warn!(to = %name, "another node can reach more nodes than this one, transferring leadership");
    let me = term.name_of(term.control().node_id());
    term.record_event(
        "leader_replaced",
        &name,
        format!("can reach nodes that are unreachable from `{me}`"),
    )
    .await;
    let outcome = term.store().transfer(to).await;
    if let Err(error) = &outcome {
        tracing::warn!(to = %name, %error, "failed to transfer leadership");
    }
    outcome.is_ok()
}
