//! A rolling upgrade from the previous release. It is the first step, and the cluster begins with that version.

use anyhow::Result;
use smr_integration::{RELEASES, ReleasedCommit};

use super::{Action, Impact, NodeStep, Operation};
use crate::{applications::Application, ways::Way};

pub(crate) const UPGRADE: Operation = Operation {
    name: "upgrade",
    action: Action::OnNode(run),
    impact: Impact::None,
    may_overlap: false,
};

/// The release that the cluster begins with. No older one works together with the current binary.
pub(crate) const PREVIOUS_RELEASE: ReleasedCommit = RELEASES[RELEASES.len() - 1];

/// Returns whether an application is deployed in this way before an upgrade.
pub(crate) fn was_deployable(way: Way, application: &Application) -> bool {
    let has_route_label = application.is_served && matches!(way, Way::Stack | Way::ComposeUp);
    !has_route_label
}

fn run(step: &mut NodeStep) -> Result<()> {
    for host in step.hosts.members() {
        step.hosts.operator.move_to(host % 3 + 1);
        step.hosts.operator.by_hand(&format!("Install the new binary on n{host}, and restart smr"));
        step.hosts.upgrade(host)?;
        step.hosts.wait_ready()?;
    }
    step.hosts.restrict_workers()?;

    // The workers of that release had the CA's key, so `status` asks for a new one.
    if step.hosts.has_workers() {
        step.hosts.operator.must("smrctl cert rotate-ca")?;
    }
    Ok(())
}
