//! Another number of replicas.

use anyhow::Result;

use super::{Action, Impact, Operation};
use crate::{
    applications::Replicas,
    drill::{Drill, Target},
    ways::{WAIT, Way},
};

pub(super) const SCALE: Operation = Operation {
    name: "scale",
    action: Action::OnService {
        applies: |_, it| matches!(it.replicas, Replicas::Scalable(_)),
        run,
    },
    impact: Impact::Replaces,
    may_overlap: true,
};

fn run(drill: &mut Drill, target: Target) -> Result<()> {
    let (way, service) = (drill.project(target).way, drill.service(target));
    let Replicas::Scalable(least) = service.application.replicas else { return Ok(()) };
    // One of the two other counts from `least` to `least + 2`.
    let count = least + (service.release.replicas + 4 - least + target.variant % 2) % 3;
    // After a scale, a rollback looks for an earlier release, also where one has just happened.
    service.previous.take_if(|previous| *previous == service.release);
    service.release.replicas = count;
    service.is_previous_adjacent = false;
    // A rollback keeps a count that was set with `scale`.
    service.previous.take_if(|_| !matches!(way, Way::Definitions | Way::Compose));
    service.previous.iter_mut().for_each(|previous| previous.replicas = count);
    let (project, service) = drill.both(target);
    match way {
        Way::GitOps | Way::ComposeUp => return drill.deploy(target.project),
        Way::Stack => drill.must(&format!(
            "docker service scale {}_{}={count} >/dev/null",
            project.name, service.name
        ))?,
        _ => drill.must(&format!("smrctl scale {} {count} {WAIT}", drill.object(target)))?,
    }
    drill.check_ready(target)
}
