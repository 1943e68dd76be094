//! Releases that work: a new version, or a new secret, config or route.

use anyhow::Result;

use super::{Action, Impact, Operation};
use crate::{
    drill::{Drill, Target},
    project::Release,
    ways::{WAIT, Way, secret_definition},
};

pub(super) const GOOD: Operation = Operation {
    name: "release",
    action: Action::OnService { applies: |way, _| way != Way::Run, run: release },
    impact: Impact::Replaces,
    may_overlap: true,
};

pub(super) const SECRET: Operation = Operation {
    name: "new-secret",
    action: Action::OnService { applies: |_, it| it.has_secret, run: change_secret },
    impact: Impact::Replaces,
    may_overlap: true,
};

pub(super) const CONFIG: Operation = Operation {
    name: "new-config",
    action: Action::OnService { applies: |_, it| it.has_config, run: change_config },
    impact: Impact::Replaces,
    may_overlap: true,
};

pub(super) const ROUTE: Operation = Operation {
    name: "new-route",
    action: Action::OnService { applies: |_, it| it.is_served, run: change_route },
    impact: Impact::Replaces,
    may_overlap: true,
};

/// Changes the image, a variable and the config together.
pub(super) fn release(drill: &mut Drill, target: Target) -> Result<()> {
    let (new, old) = (drill.new_version(), drill.service(target).release);
    drill.advance(target, Release { tag: new, image: new, variable: new, config: new, ..old });
    drill.publish(target, new, "good")?;
    drill.deploy(target.project)
}

fn change_secret(drill: &mut Drill, target: Target) -> Result<()> {
    let (secret, old) = (drill.new_version(), drill.service(target).release);
    drill.advance(target, Release { secret, ..old });
    if drill.project(target).way != Way::Definitions {
        return drill.deploy(target.project);
    }
    // Only the secret is applied, so it reaches whatever the cluster has stored for the service.
    drill.prepare(target.project)?;
    let (project, service) = drill.both(target);
    drill.operator.write("secret.yaml", &secret_definition(project, service))?;
    drill.must(&format!("smrctl apply secret.yaml {WAIT}"))?;
    drill.check_ready(target)
}

fn change_config(drill: &mut Drill, target: Target) -> Result<()> {
    let (config, old) = (drill.new_version(), drill.service(target).release);
    drill.advance(target, Release { config, ..old });
    drill.deploy(target.project)
}

fn change_route(drill: &mut Drill, target: Target) -> Result<()> {
    let (route, old) = (drill.new_version(), drill.service(target).release);
    drill.advance(target, Release { route, ..old });
    drill.deploy(target.project)
}
