//! The three commands that return to an earlier release.

use anyhow::{Context as _, Result};

use super::{Action, Impact, Operation, release::release};
use crate::{
    drill::{Drill, Target},
    ways::{WAIT, Way},
};

pub(super) const ROLLBACK: Operation = Operation {
    name: "rollback",
    action: Action::OnService { applies: |way, _| way.has_rollouts(), run: rollback },
    impact: Impact::Replaces,
    may_overlap: false,
};

pub(super) const UNDO: Operation = Operation {
    name: "undo",
    action: Action::OnService { applies: |way, _| way.has_rollouts(), run: undo },
    impact: Impact::Replaces,
    may_overlap: false,
};

fn rollback(drill: &mut Drill, target: Target) -> Result<()> {
    let (project, service) = drill.both(target);
    if project.way == Way::Stack {
        let line = format!("docker service rollback -q {}_{}", project.name, service.name);
        return go_back(drill, target, &line, true);
    }
    go_back(drill, target, &format!("smrctl rollback {} {WAIT}", drill.object(target)), false)
}

fn undo(drill: &mut Drill, target: Target) -> Result<()> {
    go_back(drill, target, &format!("smrctl rollout undo {} {WAIT}", drill.object(target)), true)?;
    // Until the reverted files are applied, a restart would pick up the newer config and secret.
    drill.settle()?;
    drill.deploy(target.project)
}

/// Runs a rollback command, after a new release if there is none to return from. `is_single_step`
/// says that it goes back one generation, even if that was only a scale or a restart.
fn go_back(drill: &mut Drill, target: Target, line: &str, is_single_step: bool) -> Result<()> {
    let service = drill.service(target);
    if service.previous.is_none() || (is_single_step && !service.is_previous_adjacent) {
        release(drill, target)?;
        drill.settle()?;
    }
    let service = drill.service(target);
    service.release = service.previous.take().context("a release has a predecessor")?;
    drill.operator.must(line)?;
    drill.check_ready(target)
}
