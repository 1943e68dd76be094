//! What an operator does, and what happens to a machine. Each file adds its operations to [`OPERATIONS`].

mod accidents;
mod broken_release;
pub(crate) mod data;
mod drain;
pub(crate) mod guard;
mod membership;
mod moved_tag;
mod node_loss;
pub(crate) mod outage;
mod process_restart;
mod reapply;
mod release;
mod rename;
mod rollback;
mod scale;
pub(crate) mod shipping;
mod staging;
mod stop_start;
mod upgrade;

use anyhow::Result;

pub(crate) use self::broken_release::BROKEN_RELEASES;
pub(crate) use self::upgrade::{PREVIOUS_RELEASE, UPGRADE, was_deployable};
use crate::{
    applications::Application,
    drill::{Drill, Target},
    hosts::Hosts,
    ways::Way,
};

pub(crate) const OPERATIONS: &[&Operation] = &[
    &release::GOOD,
    &release::SECRET,
    &release::CONFIG,
    &release::ROUTE,
    &broken_release::CRASHING,
    &broken_release::UNHEALTHY,
    &broken_release::UNPULLABLE,
    &broken_release::LOOPBACK,
    &moved_tag::MOVED_TAG,
    &rollback::ROLLBACK,
    &rollback::UNDO,
    &scale::SCALE,
    &rename::RENAME,
    &staging::STAGING,
    &reapply::REAPPLY,
    &stop_start::STOP_START,
    &stop_start::RESTART,
    &drain::DRAIN,
    &drain::REBOOT,
    &node_loss::POWER_CUT,
    &node_loss::PARTITION,
    &process_restart::SMR,
    &process_restart::ENGINE,
    &membership::JOIN,
    &membership::REMOVAL,
    &UPGRADE,
];

#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) name: &'static str,
    pub(crate) action: Action,
    pub(crate) impact: Impact,
    /// Whether it may run at the same time as an operation of the other kind. One on a service is
    /// then repeated if it fails.
    pub(crate) may_overlap: bool,
}

#[derive(Debug)]
pub(crate) enum Action {
    OnService { applies: fn(Way, &Application) -> bool, run: fn(&mut Drill, Target) -> Result<()> },
    OnNode(fn(&mut NodeStep) -> Result<()>),
}

/// What an operation may do to its project, or to all projects if it is one on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Impact {
    /// Every container keeps running.
    None,
    /// Containers are replaced, but no request is lost.
    Replaces,
    /// Requests may be lost.
    Interrupts,
    /// A container that was started by hand may also start anew on another node.
    LosesNode,
}

/// What an operation on a node works with.
pub(crate) struct NodeStep<'step, 'rig> {
    pub(crate) hosts: &'step mut Hosts<'rig>,
    /// The host of a member, never the one that the operator uses.
    pub(crate) host: u32,
    /// The hosts that have pinned containers.
    pub(crate) pinned: Vec<u32>,
    /// Called while the node is away. It returns once the cluster has had time to do without it.
    pub(crate) while_absent: &'step mut dyn FnMut() -> Result<()>,
}

impl Operation {
    pub(crate) fn is_on_node(&self) -> bool {
        matches!(self.action, Action::OnNode(_))
    }

    /// Returns whether it begins with a drain, which lets an only voter hand its vote over.
    pub(crate) fn is_planned(&self) -> bool {
        [&drain::DRAIN, &drain::REBOOT, &membership::REMOVAL].contains(&self)
    }

    /// Returns whether it can leave a release that has failed or was rolled back.
    pub(crate) fn may_fail_release(&self) -> bool {
        BROKEN_RELEASES.contains(&self) || [&rollback::ROLLBACK, &rollback::UNDO].contains(&self)
    }

    /// Returns whether it is routine work, for which nobody may be woken.
    pub(crate) fn is_harmless(&self) -> bool {
        let releases =
            [&release::GOOD, &release::SECRET, &release::CONFIG, &release::ROUTE, &scale::SCALE];
        let others = [
            &stop_start::STOP_START,
            &stop_start::RESTART,
            &drain::DRAIN,
            &data::BACKUP,
            &outage::CALM,
        ];
        releases.contains(&self) || others.contains(&self)
    }

    pub(crate) fn applies_to(&self, way: Way, application: &Application) -> bool {
        way.can_deploy(application)
            && match self.action {
                Action::OnService { applies, .. } => applies(way, application),
                Action::OnNode(_) => true,
            }
    }
}

impl PartialEq for Operation {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}
