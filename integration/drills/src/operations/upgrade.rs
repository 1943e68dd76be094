//! A rolling upgrade from a released version. It is the first step, and the cluster begins with that version.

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

/// The index of the first release that has routes, Compose files, GitOps and Docker's API.
pub(crate) const FIRST_WITH_ALL_WAYS: usize = 2;

/// Returns the release that a step with this variant starts from. Higher ones mean the latest.
pub(crate) fn release_of(variant: u32) -> ReleasedCommit {
    RELEASES[(variant as usize).min(RELEASES.len() - 1)]
}

/// Returns whether a release could deploy an application in this way.
pub(crate) fn was_deployable(release: ReleasedCommit, way: Way, application: &Application) -> bool {
    let is_plain = !application.is_served && !application.has_secret;
    // Not every release reads routes from a label.
    let has_label = application.is_served && matches!(way, Way::Stack | Way::ComposeUp);
    (RELEASES[FIRST_WITH_ALL_WAYS..].contains(&release) && !has_label)
        || (way == Way::Definitions && is_plain)
}

fn run(step: &mut NodeStep) -> Result<()> {
    for host in step.hosts.members() {
        step.hosts.operator.move_to(host % 3 + 1);
        step.hosts.operator.by_hand(&format!("Install the new binary on n{host}, and restart smr"));
        step.hosts.upgrade(host)?;
        step.hosts.wait_ready()?;
    }
    step.hosts.restrict_workers()
}
