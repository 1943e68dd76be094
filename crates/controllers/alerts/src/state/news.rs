//! Messages that are no problem, such as that of an updated image. Each receiver gets one once.
//!
//! News is stored as an alert that has ended when it begins, so it is in no list, and is delivered like the others.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_model::{ImageNews, ProblemSubject, ServiceKey};
use smr_wire::Alert;

use super::{AlertState, UNNOTIFIED_RETENTION};
use crate::condition::Condition;

pub(super) fn is_news(alert: &Alert) -> bool {
    matches!(alert.object, ProblemSubject::Image(_))
}

impl AlertState {
    /// Adds the news that is not known yet. Its alert is kept for longer than it counts as news.
    pub(super) fn post(&mut self, news: &BTreeMap<ServiceKey, ImageNews>, now: Timestamp) {
        for (service, ImageNews { time, state, message, help }) in news {
            let object = ProblemSubject::Image(service.clone());
            let is_known = self.alerts.get(&object).is_some_and(|it| it.since == *time);
            if is_known || now.duration_since(*time) >= UNNOTIFIED_RETENTION {
                continue;
            }

            let alert =
                Condition::new(state, message, help, *time).to_alert(&object, now.max(*time));
            self.alerts.insert(object.clone(), Alert { ended: Some(*time), ..alert });
            self.changed.insert(object);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use jiff::SignedDuration;

    use super::*;
    use crate::{
        condition::Evaluation,
        state::{Delivery, Timing},
    };

    #[test]
    fn news_is_sent_once_also_after_a_refusal_and_by_a_new_leader() {
        let timing =
            Timing { after: Duration::ZERO, waiting: Duration::ZERO, quiet: Duration::ZERO };
        let hour = |hour| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(hour);
        let mut state = AlertState::default();
        let mut send = |published, now, delivery| {
            let news = ImageNews { time: hour(published), ..ImageNews::default() };
            let evaluation = Evaluation {
                news: [(ServiceKey::new("a", "b"), news)].into(),
                ..Evaluation::default()
            };
            state = AlertState::open(state.alerts.values().cloned().collect());
            state.evaluate(&evaluation, &["ops".to_owned()], &timing, hour(now));

            let batch = state.pending_for("ops");
            assert!(state.active().is_empty() && batch.resolved.is_empty());
            state.mark_sending("ops", &batch, hour(now));
            state.record_delivery("ops", &batch, delivery, hour(now));
            batch.fired.len()
        };

        assert_eq!(send(0, 0, Delivery::Refused), 1);
        assert_eq!(send(0, 2, Delivery::Accepted), 1);
        assert_eq!([3, 23, 24, 25].map(|now| send(0, now, Delivery::Accepted)), [0; 4]);
        assert_eq!(send(26, 26, Delivery::Accepted), 1);
    }
}
