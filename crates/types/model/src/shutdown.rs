//! How a node's settings change when its machine shuts down, and when it starts again.

use crate::{Availability, BeforeShutdown, NodeSettings};

/// A change that a node makes to its own settings. Each may be repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownStep {
    /// Cordons the node, so that others which shut down with it do not send it their replicas.
    Announce,
    /// Drains the node.
    Drain,
    /// Returns to the settings from before the shutdown.
    End,
}

impl ShutdownStep {
    /// All steps, in their order.
    pub const ALL: [Self; 3] = [Self::Announce, Self::Drain, Self::End];
}

impl NodeSettings {
    /// Returns the settings after a step. Once a user has set the availability, only another shutdown
    /// changes it.
    #[must_use]
    pub fn after(&self, step: ShutdownStep) -> Self {
        let mut new = self.clone();
        match (step, self.shutdown) {
            (ShutdownStep::Announce, None) => {
                let Self { availability, stops_all, .. } = *self;
                new.shutdown = Some(BeforeShutdown { availability, stops_all });
                if availability == Availability::Active {
                    new.availability = Availability::Pause;
                }
            }
            (ShutdownStep::Drain, Some(_)) => {
                new.availability = Availability::Drain;
                new.set_stops_all(true);
            }
            (ShutdownStep::End, Some(before)) => {
                new.shutdown = None;
                new.availability = before.availability;
                new.moves_volumes &= before.availability == Availability::Drain;
                new.set_stops_all(before.stops_all);
            }
            (ShutdownStep::Announce, Some(_)) | (ShutdownStep::Drain | ShutdownStep::End, None) => {
            }
        }
        new.availability_since.take_if(|_| new.availability != self.availability);
        new
    }

    /// Begins or ends the part of a drain that precedes a power-off. It begins with the moves to standbys.
    pub fn set_stops_all(&mut self, stops_all: bool) {
        self.moves_to_standbys = stops_all && (self.moves_to_standbys || !self.stops_all);
        self.stops_all = stops_all;
    }

    /// Returns whether the node itself stops the replicas that cannot leave. They stay assigned, and so start
    /// after the reboot even without a quorum. What `node drain --stop` has stopped before stays stopped.
    pub fn stops_itself(&self) -> bool {
        self.shutdown.is_some_and(|before| !before.stops_all)
    }
}

#[cfg(test)]
mod tests {
    use super::{ShutdownStep::*, *};

    fn of_users() -> [NodeSettings; 4] {
        let with = |availability, stops_all| NodeSettings {
            availability,
            stops_all,
            ..NodeSettings::default()
        };
        [
            with(Availability::Active, false),
            with(Availability::Pause, false),
            with(Availability::Drain, false),
            with(Availability::Drain, true),
        ]
    }

    #[test]
    fn a_start_restores_the_users_choice_however_far_the_shutdowns_before_it_came() {
        for before in of_users() {
            for steps in
                [&[][..], &[Announce], &[Announce, Drain], &[Announce, Drain, Announce, Drain]]
            {
                let off = steps.iter().fold(before.clone(), |settings, step| settings.after(*step));
                assert_eq!(off.after(End), before, "{steps:?}");
            }
        }
    }

    #[test]
    fn a_shutdown_first_cordons_and_then_drains_with_the_moves_to_standbys() {
        let announced = NodeSettings::default().after(Announce);
        assert_eq!((announced.availability, announced.stops_all), (Availability::Pause, false));

        let drained = announced.after(Drain);
        assert_eq!(drained.availability, Availability::Drain);
        assert!(drained.stops_all && drained.moves_to_standbys && drained.stops_itself());
    }

    #[test]
    fn a_shutdown_starts_nothing_that_a_drain_has_stopped() {
        let [.., stopped] = of_users();
        let off = stopped.after(Announce).after(Drain);
        assert!(off.stops_all && !off.moves_to_standbys && !off.stops_itself());
    }
}
