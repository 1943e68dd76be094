//! A service gets another name. One with a route cannot, because a route has one owner.

use anyhow::Result;

use super::{Action, Impact, Operation};
use crate::{
    applications::Storage,
    drill::{Drill, Target},
    ways::Way,
};

pub(super) const RENAME: Operation = Operation {
    name: "rename",
    action: Action::OnService { applies: |_, it| !it.is_served, run },
    impact: Impact::Replaces,
    may_overlap: true,
};

fn run(drill: &mut Drill, target: Target) -> Result<()> {
    let (object, version) = (drill.object(target), drill.new_version());
    let service = drill.service(target);
    let new = format!("{}-{version}", service.application.name);
    let old = std::mem::replace(&mut service.name, new.clone());
    service.may_resolve = true;
    // The services that depend on it change too.
    drill.projects[target.project].services.iter_mut().for_each(|it| it.previous = None);
    let (project, service) = drill.both(target);
    let loses_data = service.application.storage == Storage::ImageVolume;
    if loses_data {
        drill.give_up_data(project, service);
    }
    // A command that was interrupted may have done its work.
    let remove =
        format!("smrctl remove {object} || smrctl get {object} 2>&1 | grep -q 'not found'");
    match project.way {
        Way::Run => {
            return drill.must(&format!("docker rename {old} {new} || docker inspect -f '' {new}"));
        }
        Way::Definitions => drill.must(&remove)?,
        // The rename is refused until the old service is removed. Before the commit, a sync would recreate that.
        Way::Compose | Way::GitOps if loses_data => {
            drill.prepare(target.project)?;
            drill.must(&format!("! ({})", drill.project(target).deploy_line()))?;
            drill.must(&remove)?;
        }
        _ => {}
    }
    drill.deploy(target.project)
}
