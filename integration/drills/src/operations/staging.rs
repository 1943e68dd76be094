//! The same files are deployed under another name, with other secrets and configs, and removed again.

use anyhow::Result;

use super::{Action, Impact, Operation};
use crate::{
    drill::{Drill, Target},
    ways::Way,
};

pub(super) const STAGING: Operation = Operation {
    name: "staging",
    action: Action::OnService { applies: |way, _| way != Way::Run, run },
    impact: Impact::None,
    may_overlap: false,
};

fn run(drill: &mut Drill, target: Target) -> Result<()> {
    let (original, service) = drill.both(target);
    let (way, application, secret_name) =
        (original.way, service.application, original.secret_name.clone());
    let name = format!("staging{}", drill.new_version());
    let copy = drill.add_project(&name, way, &[application])?;
    if application.has_secret && secret_name.is_some() {
        // The first attempt forgets the `name:` of the secret. Whether or not that is refused, the
        // original must keep its value.
        let own = std::mem::replace(&mut drill.projects[copy].secret_name, secret_name);
        drill.prepare(copy)?;
        drill.operator.run(&drill.projects[copy].deploy_line())?;
        drill.projects[copy].secret_name = own;
    }
    drill.deploy(copy)?;
    drill.settle()?;
    drill.remove(copy)
}
