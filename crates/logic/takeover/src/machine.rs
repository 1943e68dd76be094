//! The phases of a take-over, and the commands of each.
//!
//! ```text
//! Preparing -> Parking -> Starting -> Finishing -> Done
//!     |           |          |                      | hand back to Swarm
//!     +-----------+----------+-----> Removing <-----+
//!                                       |
//!                                   Restoring -> Undone
//! ```
//!
//! The runner stores a phase before its first command. After a crash it resumes with [`TakeOver::interrupt`].
//!
//! Storing needs a quorum, and a site must not stay down for the lack of one. A runner that is cut off therefore
//! makes a [local undo](TakeOver::local_undo_batches): it starts the old containers again without the cluster. Once the
//! quorum is back, it continues with the phase `Removing`.
//!
//! A restricted worker can be no runner. Wherever the runner is another node than that of the old containers, it holds
//! a *lease* there, which it renews while it has a quorum. That node makes the local undo when the lease expires.

use smr_wire::TakeOverPhase as Phase;

use crate::{OldContainer, OldNetwork, OldService, TakeOver, VolumeHolder};

/// One step of a take-over. It succeeds if what it does is done already.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Command<'a> {
    /// Gives the node of the old containers the record. On the way forward, it fails if that node has made a local undo.
    RenewLease,
    /// Forbids that node a local undo from now on, and fails if it has made one.
    EndLease,

    /// Gets an image onto the node.
    Pull(&'a str),
    /// Creates a holder.
    HoldVolumes(&'a VolumeHolder),

    /// Takes a container's restart policy away, so that no reboot starts it.
    DisableRestart(&'a OldContainer),
    /// Stops a container, with its own signal and timeout.
    Stop(&'a OldContainer),
    /// Gives a container its parked name, because a replica may need its own.
    Rename(&'a OldContainer),
    /// Removes a service from its Swarm.
    RemoveService(&'a OldService),
    /// Waits until no engine has a container of those services.
    AwaitTasksGone,
    /// Removes a network, and waits until no engine has it.
    RemoveNetwork(&'a OldNetwork),

    /// Stores the definitions, unless the record has changed since this phase began.
    Apply,
    /// Waits for the leader's verdict on the services.
    AwaitReady,

    /// Removes a parked container, without its volumes.
    RemoveContainer(&'a OldContainer),
    /// Removes a holder, without its volumes.
    ReleaseVolumes(&'a VolumeHolder),
    /// Applies the definitions as any later apply would, which lets their replicas move again.
    RelaxPlacement,

    /// Fails if the old containers or their Swarm are gone. The replicas are then better than nothing.
    CheckWayBack,
    /// Removes the objects except volumes, and waits until no node has a container of them.
    RemoveObjects,
    /// Notes a local undo, which hides the objects from this node, and waits until it has no container of them.
    WithholdObjects,

    /// Creates a network again.
    CreateNetwork(&'a OldNetwork),
    /// Gives a container back its name, networks and restart policy.
    Restore(&'a OldContainer),
    /// Starts a container, and waits a while for its health if others depend on that.
    Start(&'a OldContainer),
    /// Creates a service in its Swarm again.
    CreateService(&'a OldService),
}

impl TakeOver {
    /// Returns the commands of the present phase. Those of one batch run side by side, and the batches in order.
    pub fn batches(&self) -> Vec<Vec<Command<'_>>> {
        let batches = self.batches_of(self.phase);
        if !self.needs_lease() {
            return batches;
        }

        // Once the node has started the old containers again, no further batch may stop them.
        let mut leased = Vec::new();
        for batch in batches {
            if leased.is_empty() || self.phase == Phase::Parking {
                leased.push(vec![Command::RenewLease]);
            }
            leased.push(batch);
        }
        leased.extend((self.phase == Phase::Starting).then(|| vec![Command::EndLease]));
        leased
    }

    /// Returns whether the runner holds a lease in the present phase.
    pub fn needs_lease(&self) -> bool {
        self.runner != self.node && self.may_be_down()
    }

    /// Returns whether the old containers may be stopped, while the replicas have not proven themselves.
    fn may_be_down(&self) -> bool {
        matches!(self.phase, Phase::Parking | Phase::Starting) || self.is_on_way_back()
    }

    /// Returns the commands that stop the old containers, dependents first.
    ///
    /// Docker completes a stop even if its client disconnects. The undo of an interrupted `Parking` phase must
    /// therefore repeat these first. Otherwise it could skip the start of a container that exits a moment later.
    pub fn stop_batches(&self) -> Vec<Vec<Command<'_>>> {
        let top = self.containers.iter().map(|container| container.level).max().unwrap_or_default();
        let at_level = |level| self.containers.iter().filter(move |it| it.level == level);
        (0..=top).rev().map(|level| at_level(level).map(Command::Stop).collect()).collect()
    }

    fn batches_of(&self, phase: Phase) -> Vec<Vec<Command<'_>>> {
        let containers = || self.containers.iter();
        let top = containers().map(|container| container.level).max().unwrap_or_default();
        let at_level = |level| containers().filter(move |container| container.level == level);

        let mut batches: Vec<Vec<Command<'_>>> = Vec::new();
        match phase {
            Phase::Preparing => {
                batches.push(self.new_images.iter().map(|image| Command::Pull(image)).collect());
                batches.push(self.holders.iter().map(Command::HoldVolumes).collect());
            }
            Phase::Parking => {
                batches.push(containers().map(Command::DisableRestart).collect());
                batches.extend(self.stop_batches());

                batches.push(self.services.iter().map(Command::RemoveService).collect());
                batches.push(
                    self.services.first().map(|_| Command::AwaitTasksGone).into_iter().collect(),
                );

                batches.push(containers().map(Command::Rename).collect());
                batches.push(self.networks.iter().map(Command::RemoveNetwork).collect());
            }
            Phase::Starting => batches.extend([vec![Command::Apply], vec![Command::AwaitReady]]),
            Phase::Finishing => {
                let replaced = containers().filter(|container| container.is_replaced);
                batches.push(replaced.map(Command::RemoveContainer).collect());
                batches.push(self.holders.iter().map(Command::ReleaseVolumes).collect());
                batches.push(
                    containers().next().map(|_| Command::RelaxPlacement).into_iter().collect(),
                );
            }
            Phase::Removing => {
                batches.extend([vec![Command::CheckWayBack], vec![Command::RemoveObjects]])
            }
            Phase::Restoring => {
                batches.push(self.networks.iter().map(Command::CreateNetwork).collect());
                batches.push(containers().map(Command::Restore).collect());

                let running = |level| at_level(level).filter(|container| container.was_running);
                batches.extend((0..=top).map(|level| running(level).map(Command::Start).collect()));

                // A task that was never removed still has its volumes, and a new one mounts them by name.
                batches.push(self.services.iter().map(Command::CreateService).collect());
                batches.push(self.holders.iter().map(Command::ReleaseVolumes).collect());
            }
            Phase::Done | Phase::Undone | Phase::Failed => {}
        }

        batches.retain(|batch| !batch.is_empty());
        batches
    }

    /// Returns whether the old containers can return without a quorum. Once the definitions `may_be_applied`, a
    /// replica on another node may have the data open, and only the cluster can stop that one.
    pub fn can_undo_locally(&self, may_be_applied: bool) -> bool {
        self.may_be_down() && (!may_be_applied || self.nodes() == [self.node].into())
    }

    /// Returns the commands that bring the old containers back without a quorum. None may follow an error.
    pub fn local_undo_batches(&self) -> Vec<Vec<Command<'_>>> {
        let mut batches = vec![vec![Command::WithholdObjects]];
        batches.extend(self.batches_of(Phase::Restoring));

        // Holders may be on other nodes. They do no harm until the cluster removes them.
        batches.retain(|batch| !matches!(batch[0], Command::ReleaseVolumes(_)));
        batches
    }

    /// Enters the way back from any phase, before or after a local undo.
    pub fn begin_local_undo(&mut self) {
        let error = "the node that carried it out lost the quorum".to_owned();
        if !self.errors.contains(&error) {
            self.errors.push(error);
        }
        self.phase = Phase::Removing;
    }

    /// Returns whether the commands of this phase wait for the cluster. They can be abandoned at any moment.
    pub fn waits_for_cluster(&self) -> bool {
        matches!(self.phase, Phase::Starting | Phase::Removing)
    }

    /// Returns whether the remaining commands of this phase run although one has failed.
    pub fn continues_after_errors(&self) -> bool {
        matches!(self.phase, Phase::Finishing | Phase::Restoring)
    }

    /// Returns whether the old containers are being brought back. That has no alternative, so its commands wait for a
    /// node that is away.
    pub fn is_on_way_back(&self) -> bool {
        matches!(self.phase, Phase::Removing | Phase::Restoring)
    }

    /// Enters the phase that follows the present one, whose commands have had these errors.
    pub fn advance(&mut self, errors: Vec<String>) {
        let has_failed = !errors.is_empty();
        self.errors.extend(errors);

        self.phase = match (self.phase, has_failed) {
            (Phase::Preparing, false) => Phase::Parking,
            (Phase::Parking, false) => Phase::Starting,
            (Phase::Starting, false) => Phase::Finishing,
            (Phase::Finishing, _) => Phase::Done,

            // Nothing was applied yet.
            (Phase::Preparing | Phase::Parking, true) => Phase::Restoring,
            (Phase::Starting, true) => Phase::Removing,
            (Phase::Removing, false) => Phase::Restoring,
            (Phase::Restoring, false) => Phase::Undone,

            (Phase::Removing | Phase::Restoring, true) => Phase::Failed,
            (ended @ (Phase::Done | Phase::Undone | Phase::Failed), _) => ended,
        };
    }

    /// Continues after a restart of the runner. The definitions were only in its memory, so what has not
    /// proven itself yet is undone.
    pub fn interrupt(&mut self) {
        if matches!(self.phase, Phase::Preparing | Phase::Parking | Phase::Starting) {
            self.advance(vec!["the node that carried it out was restarted".to_owned()]);
        }
    }

    /// Begins to return the services of a complete take-over to their Swarm.
    pub fn hand_back(&mut self, runner: u64) {
        (self.runner, self.phase) = (runner, Phase::Removing);
        self.errors.clear();
    }
}
