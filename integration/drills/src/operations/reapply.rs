//! A project is removed and deployed again.

use anyhow::Result;

use super::{Action, Impact, Operation};
use crate::{
    applications::Storage,
    drill::{Drill, Target},
    ways::Way,
};

pub(super) const REAPPLY: Operation = Operation {
    name: "reapply",
    action: Action::OnService { applies: |_, _| true, run },
    impact: Impact::Interrupts,
    may_overlap: false,
};

fn run(drill: &mut Drill, target: Target) -> Result<()> {
    let project = drill.project(target);
    // As with Docker, only a named volume is used again by a new container or service.
    if matches!(project.way, Way::Stack | Way::ComposeUp | Way::Run) {
        let unnamed =
            project.services.iter().filter(|it| it.application.storage != Storage::NamedVolume);
        unnamed.for_each(|service| drill.give_up_data(project, service));
    }
    drill.remove(target.project)?;
    drill.projects[target.project].services.iter_mut().for_each(|it| it.previous = None);
    drill.deploy(target.project)
}
