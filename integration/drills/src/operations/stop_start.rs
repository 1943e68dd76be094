//! A service is stopped and started, or restarted.

use anyhow::Result;

use super::{Action, Impact, Operation};
use crate::{
    drill::{Drill, Target},
    ways::Way,
};

pub(super) const STOP_START: Operation = Operation {
    name: "stop-start",
    action: Action::OnService { applies: |_, _| true, run: stop_and_start },
    impact: Impact::Interrupts,
    may_overlap: false,
};

pub(super) const RESTART: Operation = Operation {
    name: "restart",
    action: Action::OnService { applies: |_, _| true, run: restart },
    impact: Impact::Replaces,
    may_overlap: true,
};

fn stop_and_start(drill: &mut Drill, target: Target) -> Result<()> {
    let (project, service) = drill.both(target);
    drill.operator.must(&project.lifecycle_line("stop", service))?;
    drill.judge.check_stopped(|it| it.service == drill.key(target))?;
    start(drill, target, "start")
}

fn restart(drill: &mut Drill, target: Target) -> Result<()> {
    let (way, service) = (drill.project(target).way, drill.service(target));
    service.is_previous_adjacent = false;
    // For Swarm, a forced update is a change like any other. Nor is it right after a rollback any more.
    service.previous.take_if(|it| way == Way::Stack || *it == service.release);
    start(drill, target, "restart")
}

fn start(drill: &Drill, target: Target, verb: &str) -> Result<()> {
    let (project, service) = drill.both(target);
    drill.must(&project.lifecycle_line(verb, service))?;
    // `docker start` does not wait for a health check.
    if project.way.has_rollouts() { drill.check_ready(target) } else { Ok(()) }
}
