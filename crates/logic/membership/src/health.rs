//! Decides node health from direct and indirect pings.

#[cfg(test)]
mod tests;

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use smr_model::{DownCause, Health, NodeHealth};

use crate::Settings;

/// The leader's observations during its term. Times are durations on a monotonic clock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observations {
    /// Id of the leader, which always counts as responding.
    pub me: u64,
    /// Time it became leader.
    pub leading_since: Duration,
    /// Every member, the leader included.
    pub nodes: BTreeMap<u64, Observation>,
}

/// The leader's observations of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observation {
    /// Its recorded health; `None` if it has never been judged.
    pub health: Option<Health>,
    /// Whether it is a restricted worker, whose word about other nodes does not count.
    pub is_restricted: bool,
    /// The number of starts that it has registered.
    pub epoch: u64,
    /// Time it joined or restarted, if that was in this term and it has not responded since.
    pub started_at: Option<Duration>,
    /// Time of the last successful ping.
    pub last_pong: Option<Duration>,
    /// Current number of consecutive successful pings.
    pub consecutive_pongs: u32,
    /// Since when the node has reported its engine as unresponsive; `None` if the engine works or
    /// the node has not reported yet.
    pub engine_down_since: Option<Duration>,
    /// Whether it is recorded as down because of its engine.
    pub down_by_engine: bool,
    /// How long its disk has been stalled, as last reported; zero if it is not.
    pub disk_stalled: Duration,
    /// Indirect pings of this node, by the id of the intermediary.
    pub indirect_pings: BTreeMap<u64, IndirectPing>,
}

impl Observation {
    /// Records the node's epoch.
    ///
    /// A node that returns between two pings would be marked down while it already starts its
    /// containers, and lose them to other nodes. So a registered start ends its silence. Only the
    /// first one does, or a node in a crash loop would never be marked down.
    pub fn record_epoch(&mut self, now: Duration, epoch: u64) {
        if epoch > self.epoch {
            self.started_at.get_or_insert(now);
        }
        self.epoch = epoch;
    }

    /// Records the outcome of a ping sent by the leader.
    pub fn record_ping(&mut self, now: Duration, answered: bool) {
        if answered {
            self.last_pong = Some(now);
            self.started_at = None;
            self.consecutive_pongs = self.consecutive_pongs.saturating_add(1);
            self.indirect_pings.clear();
        } else {
            self.consecutive_pongs = 0;
        }
    }

    /// Records that an indirect ping through `via` was sent.
    pub fn record_indirect_ping(&mut self, now: Duration, via: u64) {
        self.indirect_pings.insert(via, IndirectPing { at: now, result: None });
    }

    /// Records the result of an indirect ping through `via`.
    pub fn record_result(&mut self, now: Duration, via: u64, result: PingResult) {
        // Ignore stale responses to requests that were dropped.
        if let Some(indirect_ping) = self.indirect_pings.get_mut(&via) {
            *indirect_ping = IndirectPing { at: now, result: Some(result) };
        }
    }
}

/// An indirect ping and its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndirectPing {
    /// Time of the request, or of the response once there is one.
    pub at: Duration,
    /// The result; `None` while in flight.
    pub result: Option<PingResult>,
}

/// The result of an indirect ping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PingResult {
    /// The intermediary reached the node.
    Reached,
    /// The intermediary could not reach the node either.
    Unreachable,
    /// The intermediary itself did not respond, which is inconclusive.
    NoAnswer,
}

/// An action concerning a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Send an indirect ping.
    PingVia {
        /// The unresponsive node.
        target: u64,
        /// The intermediary.
        via: u64,
    },
    /// Mark the node as down.
    Down {
        /// The node.
        node: u64,
        /// Machine-readable cause.
        cause: DownCause,
        /// Human-readable cause.
        message: String,
    },
    /// Mark the node as ready.
    Ready {
        /// The node.
        node: u64,
    },
}

/// Returns the actions for all nodes: the leader first, then in id order.
///
/// A node is marked down when it has not responded for `down_after` and an indirect ping failed
/// too. It is marked ready again after `ready_pings` consecutive responses.
///
/// The leader always counts as responding. It judges no other node until it has led for four fifths
/// of `down_after` (reset `leading_since` after a period without pings). It also marks no node down
/// for silence while it hears from none, since it is then the partitioned one. The exception is a
/// two-node cluster, where no indirect ping is possible and twice `down_after` suffices. Restricted
/// workers send no indirect pings, so a leader that hears only from them decides alone.
///
/// A responding node, including the leader, is also marked down once its engine has been
/// unresponsive for `engine_down_after`, provided that another node has a working engine. A node
/// whose disk has been stalled for `down_after` is marked down because it cannot receive updates.
/// Both are marked ready again when they recover.
#[must_use]
pub fn decide(now: Duration, settings: &Settings, observations: &Observations) -> Vec<Action> {
    let mut actions = Vec::new();
    let view = HealthEvaluator::new(now, settings, observations);
    if let Some(me) = observations.nodes.get(&observations.me) {
        match (me.health, view.engine_down_message(observations.me, me)) {
            (Some(Health::Ready), Some(message)) => {
                actions.push(Action::Down {
                    node: observations.me,
                    cause: DownCause::Engine,
                    message,
                });
            }
            (Some(Health::Ready), None) => {}
            (Some(Health::Down), _) if me.down_by_engine && me.engine_down_since.is_some() => {}
            (Some(Health::Down) | None, _) => actions.push(Action::Ready { node: observations.me }),
        }
    }
    if now < observations.leading_since + settings.down_after - silence_before_election(settings) {
        return actions;
    }
    for (&node, observation) in
        observations.nodes.iter().filter(|(node, _)| **node != observations.me)
    {
        let stalled = observation.disk_stalled;
        match observation.health {
            Some(Health::Down) if !stalled.is_zero() => {}
            None | Some(Health::Ready) if stalled >= settings.down_after => {
                let message = format!("its disk has not responded for {} s", stalled.as_secs());
                actions.push(Action::Down { node, cause: DownCause::Disk, message });
            }
            Some(Health::Down) if observation.consecutive_pongs >= settings.ready_pings.max(1) => {
                match view.engine_down_message(node, observation) {
                    // The node is back, but its engine does not work.
                    Some(message) if !observation.down_by_engine => {
                        actions.push(Action::Down { node, cause: DownCause::Engine, message });
                    }
                    _ if observation.down_by_engine && observation.engine_down_since.is_some() => {}
                    _ => actions.push(Action::Ready { node }),
                }
            }
            // If the node itself stops responding, that cause takes precedence over its engine.
            Some(Health::Down) if observation.down_by_engine => {
                view.suspect(node, observation, &mut actions);
            }
            Some(Health::Down) => {}
            None if observation.consecutive_pongs > 0 => actions.push(Action::Ready { node }),
            None | Some(Health::Ready) => match view.engine_down_message(node, observation) {
                Some(message) if observation.consecutive_pongs > 0 => {
                    actions.push(Action::Down { node, cause: DownCause::Engine, message });
                }
                _ => view.suspect(node, observation, &mut actions),
            },
        }
    }
    actions
}

/// Returns leader candidates: nodes that reached a node which the leader has not heard from for
/// `down_after`, each with the nodes it reached.
///
/// In that case the link may be broken rather than the node down. Such a node receives no updates,
/// so leadership should move to a candidate that also reaches all of this leader's nodes. The
/// caller must verify this from both the candidate and the leader, because a node that is slow or
/// fails only pings would be unheard by any leader.
#[must_use]
pub fn leader_candidates(
    now: Duration,
    settings: &Settings,
    observations: &Observations,
) -> BTreeMap<u64, BTreeSet<u64>> {
    let view = HealthEvaluator::new(now, settings, observations);
    let unresponsive = observations
        .nodes
        .iter()
        .filter(|(node, it)| **node != observations.me && view.silence(it) >= settings.down_after)
        .filter(|(_, it)| !it.is_restricted);
    let mut candidates: BTreeMap<u64, BTreeSet<u64>> = BTreeMap::new();
    for (node, it) in unresponsive {
        let reached = it.indirect_pings.iter().filter(|(_, indirect_ping)| {
            let is_fresh = now.saturating_sub(indirect_ping.at) < settings.down_after;
            is_fresh && indirect_ping.result == Some(PingResult::Reached)
        });
        for (via, _) in reached {
            candidates.entry(*via).or_default().insert(*node);
        }
    }
    candidates
}

/// Returns the nodes that respond to the leader. A better leader must reach all of them.
#[must_use]
pub fn responsive_nodes(
    now: Duration,
    settings: &Settings,
    observations: &Observations,
) -> BTreeSet<u64> {
    let view = HealthEvaluator::new(now, settings, observations);
    let is_responsive =
        |it: &Observation| it.last_pong.is_some() && view.silence(it) < settings.down_after;
    observations
        .nodes
        .iter()
        .filter(|(node, it)| **node != observations.me && is_responsive(it) && !it.is_restricted)
        .map(|(node, _)| *node)
        .collect()
}

/// Returns the silence credited at the start of a term. The election itself implies that a node was
/// unresponsive for longer than this.
fn silence_before_election(settings: &Settings) -> Duration {
    settings.down_after / 5
}

struct HealthEvaluator<'a> {
    now: Duration,
    settings: &'a Settings,
    seen: &'a Observations,
    /// The other nodes that respond: the trusted ones, and the number of all. Many nodes may be silent
    /// at once, so they are collected only once.
    responsive: OnceCell<(Vec<u64>, usize)>,
}

impl<'a> HealthEvaluator<'a> {
    fn new(now: Duration, settings: &'a Settings, seen: &'a Observations) -> Self {
        Self { now, settings, seen, responsive: OnceCell::new() }
    }

    /// Returns the message for marking a node down because of its engine, or `None` if the outage
    /// is too short or no other node has a working engine.
    fn engine_down_message(&self, node: u64, observation: &Observation) -> Option<String> {
        let downtime = self.now.saturating_sub(observation.engine_down_since?);
        let has_engine = |(other, it): (&u64, &Observation)| {
            let responds = *other == self.seen.me || it.consecutive_pongs > 0;
            *other != node
                && responds
                && it.engine_down_since.is_none()
                && it.health == Some(Health::Ready)
        };
        let is_long = downtime >= self.settings.engine_down_after.max(self.settings.down_after);
        (is_long && self.seen.nodes.iter().any(has_engine))
            .then(|| format!("{} {} s", NodeHealth::ENGINE_AWAY, downtime.as_secs()))
    }

    /// Sends indirect pings for an unresponsive node, or marks it down.
    fn suspect(&self, node: u64, observation: &Observation, actions: &mut Vec<Action>) {
        let silence = self.silence(observation);
        // Start indirect pings early, so that their results are in by the deadline.
        if silence < self.settings.down_after / 2 {
            return;
        }
        let (others, hears_another) = self.intermediaries(node);
        if others.is_empty() {
            let deadline = self.settings.down_after * if hears_another { 1 } else { 2 };
            if (hears_another || self.seen.nodes.len() == 2) && silence >= deadline {
                let message = format!(
                    "no response for {} s; no other node is available to confirm",
                    silence.as_secs()
                );
                actions.push(Action::Down { node, cause: DownCause::Silence, message });
            }
            return;
        }
        let mut confirmed_by = None;
        let mut sent = 0;
        for (&via, indirect_ping) in &observation.indirect_pings {
            if self.now.saturating_sub(indirect_ping.at) >= self.settings.down_after {
                continue;
            }
            match indirect_ping.result {
                // The node is alive. This counts like a direct response until it becomes stale.
                Some(PingResult::Reached) => return,
                Some(PingResult::Unreachable) => {
                    confirmed_by = Some(via);
                    sent += 1;
                }
                None => sent += 1,
                Some(PingResult::NoAnswer) => {}
            }
        }
        if silence >= self.settings.down_after
            && let Some(via) = confirmed_by
        {
            let message = format!(
                "no response for {} s; node {via} cannot reach it either",
                silence.as_secs()
            );
            actions.push(Action::Down { node, cause: DownCause::Silence, message });
            return;
        }
        let wanted = self.settings.indirect_pings.max(1);
        for via in others.into_iter().filter(|via| self.is_probe_due(observation, *via)) {
            if sent >= wanted {
                break;
            }
            actions.push(Action::PingVia { target: node, via });
            sent += 1;
        }
    }

    /// Returns how long a node has been unresponsive, counted from its own start or that of the term
    /// if it has not responded since.
    fn silence(&self, observation: &Observation) -> Duration {
        let since = observation.started_at.or(observation.last_pong);
        match since.filter(|since| *since >= self.seen.leading_since) {
            Some(since) => self.now.saturating_sub(since),
            None => {
                self.now.saturating_sub(self.seen.leading_since)
                    + silence_before_election(self.settings)
            }
        }
    }

    /// Returns the responsive nodes that can ping the silent `target`, and whether any node responds at
    /// all. The list starts after `target`'s id to spread the load.
    fn intermediaries(&self, target: u64) -> (Vec<u64>, bool) {
        let (trusted, count) = self.responsive.get_or_init(|| {
            let responds = |(node, it): &(&u64, &Observation)| {
                **node != self.seen.me
                    && it.last_pong.is_some_and(|last_pong| last_pong >= self.seen.leading_since)
                    && self.silence(it) < self.settings.down_after / 2
            };
            let all = self.seen.nodes.iter().filter(responds);
            (all.clone().filter(|it| !it.1.is_restricted).map(|it| *it.0).collect(), all.count())
        });
        let (before, after) = trusted.split_at(trusted.partition_point(|it| *it < target));
        ([after, before].concat(), *count > 0)
    }

    /// Returns whether a new indirect ping through `via` is due, because the previous one is
    /// absent, stale or was inconclusive.
    fn is_probe_due(&self, observation: &Observation, via: u64) -> bool {
        observation.indirect_pings.get(&via).is_none_or(|indirect_ping| {
            let age = self.now.saturating_sub(indirect_ping.at);
            let inconclusive = indirect_ping.result == Some(PingResult::NoAnswer);
            age >= self.settings.down_after || (inconclusive && age >= self.settings.down_after / 5)
        })
    }
}
