//! `[alerts]`: alert receivers and timing.

use std::time::Duration;

use crate::{
    receivers::Receiver,
    setting::{Setting, Settings},
    value::Value,
};

/// `[alerts]`: alert receivers and timing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alerts {
    /// The receivers, sorted by name.
    pub receivers: Vec<Receiver>,
    /// How long a problem must last before receivers are notified.
    pub after: Duration,
    /// How long something may be pending before it counts as a problem.
    pub waiting: Duration,
    /// Time without problems before an alert resolves.
    pub quiet: Duration,
}

impl Alerts {
    pub(crate) fn from_settings(s: &Settings) -> Self {
        let receivers = match s.get("alerts.receivers") {
            Some(Setting { value: Value::Tables(tables), .. }) => tables
                .0
                .iter()
                .filter_map(|(name, table)| Receiver::from_table(name, table))
                .collect(),
            _ => Vec::new(),
        };
        Self {
            receivers,
            after: s.duration("alerts.after"),
            waiting: s.duration("alerts.waiting"),
            quiet: s.duration("alerts.quiet"),
        }
    }
}
