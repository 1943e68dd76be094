//! Decides when to probe the path to a node, and whether it loses full-size packets.
//!
//! A router with a small MTU, or a firewall that drops IP fragments, lets handshakes and short
//! responses pass, so the link looks healthy while large responses hang. Each round therefore sends
//! a small and a full-size packet. Only a path that keeps answering the first and never the second
//! counts as narrow: one that answers neither is down, or drops pings.

use std::time::Duration;

/// The size of the packet that every working path carries.
const SMALL: u16 = 64;
/// What common tunnels leave of a packet. They are tried once a full-size packet was lost.
const USUAL_SIZES: [u16; 9] = [1420, 1400, 1380, 1360, 1320, 1280, 1200, 1120, 1000];
/// How many rounds in a row tell a narrow or silent path from one with random loss.
const ROUNDS: u32 = 5;
const INTERVAL: Duration = Duration::from_mins(5);
const INTERVAL_IN_DOUBT: Duration = Duration::from_secs(2);
const INTERVAL_WHILE_NARROW: Duration = Duration::from_secs(10);

/// What is known about the path to one node. Times are durations since any fixed moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PathProbe {
    full_size: u16,
    due: Duration,
    /// The rounds with only smaller answers since the last full-size one.
    losses: u32,
    /// The largest packet that was answered in those rounds.
    largest: u16,
    /// The rounds in a row without any answer.
    silences: u32,
}

impl PathProbe {
    /// Begins with a path that should carry overlay packets of `full_size` bytes.
    pub fn new(full_size: u16) -> Self {
        Self { full_size, due: Duration::ZERO, losses: 0, largest: 0, silences: 0 }
    }

    /// Returns the size that the path should carry.
    pub fn full_size(&self) -> u16 {
        self.full_size
    }

    /// Returns when the next round is due.
    pub fn due(&self) -> Duration {
        self.due
    }

    /// Returns the sizes of the next round's packets.
    pub fn sizes(&self) -> impl Iterator<Item = u16> {
        let between =
            USUAL_SIZES.into_iter().filter(|size| self.losses > 0 && *size < self.full_size);
        [SMALL, self.full_size].into_iter().chain(between)
    }

    /// Records the largest packet of a round that was answered.
    pub fn record(&mut self, answered: Option<u16>, now: Duration) {
        match answered {
            Some(size) if size >= self.full_size => *self = Self::new(self.full_size),
            Some(size) => {
                self.losses = self.losses.saturating_add(1);
                self.largest = self.largest.max(size);
                self.silences = 0;
            }
            None => self.silences = self.silences.saturating_add(1),
        }
        if self.silences >= ROUNDS {
            (self.losses, self.largest) = (0, 0);
        }

        self.due = now
            + match (self.losses, self.silences) {
                (0, 0 | ROUNDS..) => INTERVAL,
                (ROUNDS.., _) => INTERVAL_WHILE_NARROW,
                _ => INTERVAL_IN_DOUBT,
            };
    }

    /// Returns the largest size that is known to arrive, if full-size packets do not.
    pub fn narrow_size(&self) -> Option<u16> {
        (self.losses >= ROUNDS).then_some(self.largest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs rounds over a path that carries packets up to each of these sizes in turn.
    fn after(limits: &[u16]) -> PathProbe {
        let mut probe = PathProbe::new(1420);
        for limit in limits {
            let answered = probe.sizes().filter(|size| size <= limit).max();
            probe.record(answered, Duration::ZERO);
        }
        probe
    }

    #[test]
    fn a_path_is_narrow_until_a_full_size_packet_passes() {
        assert_eq!(after(&[1330; 4]).narrow_size(), None);
        assert_eq!(after(&[1330; 5]).narrow_size(), Some(1320));
        assert_eq!(after(&[1330, 1330, 1330, 1330, 1330, 1420]).narrow_size(), None);
    }

    #[test]
    fn random_loss_and_silence_are_not_narrowness() {
        assert_eq!(after(&[64, 0, 64, 64, 1420, 64, 0, 64, 64]).narrow_size(), None);
        assert_eq!(after(&[0; 9]).narrow_size(), None);
        assert_eq!(after(&[[1330; 5], [0; 5]].concat()).narrow_size(), None);
    }

    #[test]
    fn only_a_path_in_doubt_is_probed_often() {
        let seconds = |limits: &[u16]| after(limits).due().as_secs();

        assert_eq!([seconds(&[1420]), seconds(&[0; 5])], [300, 300]);
        assert_eq!([seconds(&[0]), seconds(&[64]), seconds(&[64; 5])], [2, 2, 10]);
        assert_eq!(after(&[1420]).sizes().count(), 2);
    }
}
