//! The leader's checks of what its pings do not show: whether each member keeps up, and whether it
//! could reach the voter that leads next.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt as _, stream};
use smr_control::Control;
use smr_model::{Health, TroubleSubject};
use smr_peer::Peers;
use tokio::time::Instant;

use super::Observations;

/// How often every member is asked to connect to every voter. A pair that fails is tried each time.
const ROUND_INTERVAL: Duration = Duration::from_mins(1);
const MAX_CONCURRENT_PROBES: usize = 32;

#[derive(Default)]
pub(super) struct MemberChecks {
    /// The leader's last log index at the previous check, which every member should have by now.
    previous_index: u64,
    next_round: Option<Instant>,
    /// The members that could not connect, each with the voter.
    failed: BTreeSet<(u64, u64)>,
}

impl MemberChecks {
    /// Returns nothing unless this node leads.
    pub(super) async fn observe(&mut self, control: &Control, peers: &Peers) -> Observations {
        let store = control.store();
        if !store.is_leader() {
            *self = Self::default();
            return Observations::new();
        }

        // One that is down has its own problem.
        let health = control.nodes().node_health().unwrap_or_default();
        let mut members = store.members_status();
        members.retain(|member| {
            member.id != control.node_id()
                && health.get(&member.id).is_some_and(|it| it.state == Health::Ready)
        });

        let expected = std::mem::replace(&mut self.previous_index, store.status().last_log_index);
        let lagging = members.iter().filter(|member| member.matched.unwrap_or(0) < expected);
        let mut observations: Observations = lagging
            .map(|member| {
                let message = "it answers the leader, but does not receive the cluster's changes in time, so it \
                    acts on an outdated state; its network or its disk may be too slow";
                (TroubleSubject::Lag { node: member.id }, message.to_owned())
            })
            .collect();

        let voters =
            members.iter().filter(|it| it.voter).map(|it| it.id).chain([control.node_id()]);
        let pairs = voters.flat_map(|to| members.iter().map(move |from| (from.id, to)));
        observations
            .extend(self.probe(pairs.filter(|(from, to)| from != to).collect(), peers).await);
        observations
    }

    async fn probe(&mut self, mut pairs: Vec<(u64, u64)>, peers: &Peers) -> Observations {
        if self.next_round.is_some_and(|at| Instant::now() < at) {
            pairs.retain(|pair| self.failed.contains(pair));
        } else {
            self.next_round = Some(Instant::now() + ROUND_INTERVAL);
        }

        let probes = stream::iter(pairs)
            .map(|(from, to)| async move { (from, to, peers.probe(from, to).await) });
        let answers: Vec<_> = probes.buffer_unordered(MAX_CONCURRENT_PROBES).collect().await;

        let mut observations = Observations::new();
        self.failed.clear();
        for (from, to, answer) in answers {
            // A member that does not answer at all is for the failure detector to judge.
            let Some(answer) = answer.ok().filter(|answer| !answer.reachable) else { continue };
            self.failed.insert((from, to));
            observations.push((TroubleSubject::Connection { from, to }, answer.message));
        }
        observations
    }
}
