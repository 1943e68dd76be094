//! A simulated network that drops, delays, duplicates and reorders messages. Links can be cut in
//! one or both directions.

use std::collections::BTreeSet;

use crate::{log::Message, random::Random, time::Ms};

/// The network between nodes.
#[derive(Debug, Default)]
pub(crate) struct Network {
    /// The loss rate, per thousand messages.
    pub(crate) loss: u64,
    /// The duplication rate, per thousand messages.
    pub(crate) duplication: u64,
    /// The maximum delay in milliseconds.
    pub(crate) delay: Ms,
    /// Cut links, from and to.
    cut: BTreeSet<(u64, u64)>,
    /// Links with a long outage, which healing a partition does not restore.
    severed: BTreeSet<(u64, u64)>,
}

impl Network {
    pub(crate) fn new() -> Self {
        Self { loss: 0, duplication: 0, delay: 5, cut: BTreeSet::new(), severed: BTreeSet::new() }
    }

    /// Returns the arrival times of a message: none, one or two.
    pub(crate) fn route(
        &self,
        now: Ms,
        (from, to): (u64, u64),
        message: &Message,
        random: &mut Random,
    ) -> Vec<Ms> {
        let is_cut = self.cut.contains(&(from, to)) || self.severed.contains(&(from, to));
        if is_cut || random.chance(self.loss) {
            return Vec::new();
        }
        let mut times = vec![now + random.between(1, self.delay.max(1))];
        if !message.is_never_duplicated() && random.chance(self.duplication) {
            times.push(now + random.between(1, self.delay.max(1) * 4));
        }
        times
    }

    /// Returns whether two nodes reach each other.
    pub(crate) fn is_linked(&self, a: u64, b: u64) -> bool {
        [(a, b), (b, a)].iter().all(|link| !self.cut.contains(link) && !self.severed.contains(link))
    }

    pub(crate) fn cut(&mut self, from: u64, to: u64) {
        self.cut.insert((from, to));
    }

    /// Cuts one link in both directions.
    pub(crate) fn sever(&mut self, a: u64, b: u64) {
        self.severed.extend([(a, b), (b, a)]);
    }

    /// Heals all partitions, but not severed links.
    pub(crate) fn heal(&mut self) {
        self.cut.clear();
    }

    /// Restores a severed link.
    pub(crate) fn restore(&mut self, a: u64, b: u64) {
        self.severed.remove(&(a, b));
        self.severed.remove(&(b, a));
    }
}

/// The timeout of a ping sent on behalf of another node.
pub(crate) const RELAYED_PING_TIMEOUT: Ms = 1000;
