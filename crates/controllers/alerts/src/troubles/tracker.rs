//! Decides which observations have lasted long enough to be reported. Pure.
//!
//! A trouble begins after [`BEGINS_AFTER`] and ends after [`ENDS_AFTER`]. So a restart reports nothing,
//! and whatever flaps causes at most two writes in the sum of both.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use smr_model::{NodeTroubles, Trouble, TroubleSubject};

use super::Observations;

const BEGINS_AFTER: Duration = Duration::from_secs(20);
const ENDS_AFTER: Duration = Duration::from_secs(10);
/// How long a reported message is kept although the cause changes.
const MESSAGE_LIFETIME: Duration = Duration::from_mins(1);

/// The subjects that were seen recently. Times are durations since the node's start.
#[derive(Debug)]
pub(super) struct Tracker(BTreeMap<TroubleSubject, Tracked>);

#[derive(Debug)]
struct Tracked {
    since: Timestamp,
    message: String,
    first_seen: Duration,
    last_seen: Duration,
    /// When its present message was first reported.
    reported_at: Option<Duration>,
}

impl Tracker {
    /// Continues with what the node reported before its restart. Those troubles end unless they are seen again.
    pub(super) fn resume(stored: NodeTroubles) -> Self {
        let tracked = stored.items.into_iter().map(|Trouble { subject, since, message }| {
            let start = Duration::ZERO;
            (
                subject,
                Tracked {
                    since,
                    message,
                    first_seen: start,
                    last_seen: start,
                    reported_at: Some(start),
                },
            )
        });
        Self(tracked.collect())
    }

    /// Takes what is seen now, and returns what to report.
    pub(super) fn update(
        &mut self,
        seen: Observations,
        elapsed: Duration,
        now: Timestamp,
    ) -> NodeTroubles {
        for (subject, message) in seen {
            // A second writer is no passing fault, and every second of it can damage data. A control
            // port is only observed as closed after it has been tried for a while. The address hook
            // waits for the report of a node that takes no visitors. A join token does not change.
            let is_urgent = matches!(
                subject,
                TroubleSubject::SecondWriter { .. }
                    | TroubleSubject::ControlPort { .. }
                    | TroubleSubject::NoVisitors
                    | TroubleSubject::JoinToken
            );
            let begins_after = if is_urgent { Duration::ZERO } else { BEGINS_AFTER };

            let tracked = self.0.entry(subject).or_insert(Tracked {
                since: now,
                message: String::new(),
                first_seen: elapsed,
                last_seen: elapsed,
                reported_at: None,
            });
            tracked.last_seen = elapsed;

            let due = tracked
                .reported_at
                .map_or(tracked.first_seen + begins_after, |at| at + MESSAGE_LIFETIME);
            if elapsed >= due {
                tracked.message = message.chars().take(NodeTroubles::MAX_MESSAGE_CHARS).collect();
                tracked.reported_at = Some(elapsed);
            }
        }
        self.0.retain(|_, tracked| elapsed < tracked.last_seen + ENDS_AFTER);

        let reported = self.0.iter().filter(|(_, tracked)| tracked.reported_at.is_some());
        let items = reported.take(NodeTroubles::MAX_ITEMS).map(|(subject, tracked)| Trouble {
            subject: subject.clone(),
            since: tracked.since,
            message: tracked.message.clone(),
        });
        NodeTroubles { items: items.collect() }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the seconds at which the report changes, if a link is broken at those of `is_broken`.
    fn writes(is_broken: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut tracker = Tracker::resume(NodeTroubles::default());
        let mut stored = NodeTroubles::default();

        let changes = (0..600).step_by(5).filter(|&second| {
            let seen = is_broken(second)
                .then(|| (TroubleSubject::Overlay { peer: 2 }, format!("at {second}")));
            let now = Timestamp::from_second(second.cast_signed()).unwrap();

            let wanted = tracker.update(Vec::from_iter(seen), Duration::from_secs(second), now);
            std::mem::replace(&mut stored, wanted) != stored
        });
        changes.collect()
    }

    #[test]
    fn only_a_lasting_trouble_is_written_and_then_its_end() {
        assert_eq!(writes(|_| false), [0; 0]);
        assert_eq!(writes(|second| (100..120).contains(&second)), [0; 0]);
        assert_eq!(writes(|second| (100..170).contains(&second)), [120, 175]);
    }

    #[test]
    fn what_a_node_reported_before_its_restart_ends_unless_it_is_seen_again() {
        let subject = TroubleSubject::Lag { node: 2 };
        let trouble = Trouble { subject, since: Timestamp::UNIX_EPOCH, message: String::new() };
        let stored = NodeTroubles { items: vec![trouble] };
        let mut tracker = Tracker::resume(stored.clone());

        assert_eq!(tracker.update(Vec::new(), ENDS_AFTER / 2, Timestamp::UNIX_EPOCH), stored);
        assert_eq!(tracker.update(Vec::new(), ENDS_AFTER, Timestamp::UNIX_EPOCH).items, []);
    }

    proptest! {
        #[test]
        fn a_flapping_link_causes_at_most_two_writes_in_half_a_minute(
            pattern in prop::collection::vec(prop::bool::weighted(0.7), 120),
        ) {
            let writes = writes(|second| pattern[second as usize / 5]);
            prop_assert!(writes.windows(3).all(|three| three[2] - three[0] >= 30), "{writes:?}");
        }
    }
}
