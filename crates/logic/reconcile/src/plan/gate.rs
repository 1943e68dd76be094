//! Makes the planner obey [`access`].

use smr_model::{Mount, MountKind, ReasonCode, ReplicaState};

use super::{DesiredReplica, Replica, steps::Planner};
use crate::access::{Access, Cause, ContainerKind, access};

impl Replica {
    /// Returns what a container of this replica may do with these mounts.
    pub fn access_to(&self, mounts: &[&Mount], kind: ContainerKind) -> Access {
        let mut facts = self.data.clone();
        let handover = self.wanted.as_ref().and_then(|wanted| wanted.transfer.clone());
        facts.of_replica.extend(self.locations.elsewhere.clone().map(Cause::DataElsewhere));
        facts.of_replica.extend(handover.map(Cause::Handover));
        access(mounts, &self.status.key, kind, &facts)
    }

    /// Returns what a container may do with all mounts that the replica has or is to get.
    pub fn access(&self, kind: ContainerKind) -> Access {
        // Between two containers, only their records name the volumes of the image.
        let of_image: Vec<Mount> = (self.locations.image_volumes().into_iter())
            .map(|volume| Mount {
                kind: MountKind::Volume,
                source: volume.source,
                ..Mount::default()
            })
            .collect();
        self.access_to(&self.mounts().chain(&of_image).collect::<Vec<_>>(), kind)
    }

    /// Returns the mounts of its definition and of its containers.
    pub fn mounts(&self) -> impl Iterator<Item = &Mount> {
        let target = self.wanted.iter().filter_map(|wanted| wanted.target.as_ref().ok());
        let specs =
            target.flat_map(|target| target.rendered.init.iter().chain([&target.rendered.main]));
        let containers = [&self.main, &self.init, &self.previous].into_iter().flatten();
        specs.flat_map(|it| &it.mounts).chain(containers.flat_map(|it| &it.mounts))
    }

    /// Returns whether any of its containers runs, the init container included.
    pub fn has_running_container(&self) -> bool {
        self.is_running() || self.init.iter().any(|init| init.is_running())
    }

    /// Returns whether normal planning is suspended. While data is busy, probes fail and
    /// a container that is removed cannot be replaced. Other causes only delay a start.
    pub(super) fn is_suspended(&self) -> bool {
        match self.access(ContainerKind::Replica) {
            Access::MustStop(_) => true,
            Access::NoStart(cause) => cause.reason().code == ReasonCode::DataBusy,
            Access::Allowed => false,
        }
    }
}

impl Planner<'_> {
    /// Stops what must stop, and starts nothing. The replica starts again when the restriction is lifted, even
    /// if that happens because smr crashed.
    pub(super) fn suspend(&mut self, desired: &DesiredReplica) {
        let access = self.replica.access(ContainerKind::Replica);
        if !self.replica.has_running_container() {
            let awaits_restore = matches!(access, Access::MustStop(Cause::IncompleteRestore(..)));
            // The data that it has failed on is being replaced, so it gets another attempt.
            if awaits_restore || matches!(access, Access::MustStop(Cause::ProjectRestore)) {
                let status = &mut self.replica.status;
                (status.quick_deaths, status.restart_attempts) = (0, None);
            }
            let is_retried = awaits_restore
                && desired.kept.is_none()
                && self.replica.status.state == ReplicaState::Failed;
            if let Some(reason) = desired.transfer.as_ref().filter(|_| awaits_restore) {
                // The restore waits for the other node, which stops its container when it sees this state.
                self.wait_in(ReplicaState::Transfering, reason);
            } else if is_retried || !self.replica.status.state.is_inactive() {
                self.enter(ReplicaState::Pending, access.cause().map(|cause| cause.reason()));
            }
        } else if let Access::MustStop(_) = access {
            // A kept container starts only on request, so its last start is pending again.
            if let Some(run) = &mut self.replica.status.run {
                run.starts = None;
            }
            self.stop(desired);
        }
    }

    /// Returns whether the replica may not start a container now, and then shows why.
    pub(super) fn waits_for_access(&mut self) -> bool {
        match self.replica.access(ContainerKind::Replica).cause() {
            // The other node stops its container when it sees this state.
            Some(Cause::Handover(reason)) => self.wait_in(ReplicaState::Transfering, &reason),
            Some(cause) => self.enter_pending(&cause.reason()),
            None => return false,
        }
        true
    }

    /// Returns whether only another node's container keeps the replica from starting. That one serves
    /// until all else is ready here.
    pub(super) fn awaits_only_handover(&self) -> bool {
        matches!(self.replica.access(ContainerKind::Replica), Access::NoStart(Cause::Handover(_)))
    }
}
