//! Releases that never become ready. They also change the config and the route, and drop its password.

use anyhow::{Result, ensure};

use super::{Action, Impact, Operation};
use crate::{
    drill::{Drill, Target},
    judge::{Rule, Violation},
    project::Release,
    setup::Setup,
    ways::Way,
};

pub(super) const CRASHING: Operation = Operation {
    name: "crashing-release",
    action: Action::OnService {
        applies: |way, _| way != Way::Run,
        run: |drill, target| release(drill, target, Some("crashing")),
    },
    impact: Impact::Replaces,
    may_overlap: false,
};

pub(super) const UNHEALTHY: Operation = Operation {
    name: "unhealthy-release",
    action: Action::OnService {
        applies: |_, it| it.has_health_check,
        run: |drill, target| release(drill, target, Some("unhealthy")),
    },
    impact: Impact::Replaces,
    may_overlap: false,
};

pub(super) const UNPULLABLE: Operation = Operation {
    name: "unpullable-release",
    action: Action::OnService {
        applies: |way, _| way != Way::Run,
        run: |drill, target| release(drill, target, None),
    },
    impact: Impact::Replaces,
    may_overlap: false,
};

pub(super) const LOOPBACK: Operation = Operation {
    name: "loopback-release",
    action: Action::OnService {
        applies: |way, it| it.is_served && way.has_rollouts(),
        run: |drill, target| {
            // Without a real server behind a route, only its health check can fail.
            let behaviour = if drill.judge.sees_traffic() { "loopback" } else { "unhealthy" };
            release(drill, target, Some(behaviour))
        },
    },
    impact: Impact::Replaces,
    may_overlap: false,
};

pub(crate) const BROKEN_RELEASES: [&Operation; 4] = [&CRASHING, &UNHEALTHY, &UNPULLABLE, &LOOPBACK];

/// Releases an image with this behaviour, or a tag that nobody has pushed.
fn release(drill: &mut Drill, target: Target, behaviour: Option<&str>) -> Result<()> {
    let (new, good, way) =
        (drill.new_version(), drill.service(target).release, drill.project(target).way);
    // Without rollouts, a container gets requests as soon as it runs.
    let has_password = !way.has_rollouts();
    drill.service(target).release = Release {
        tag: new,
        image: new,
        variable: new,
        config: new,
        route: new,
        has_password,
        ..good
    };
    if let Some(behaviour) = behaviour {
        drill.publish(target, new, behaviour)?;
    }
    let mut before = drill.judge.containers();
    before.retain(|it| it.is_running && it.service == drill.key(target));
    drill.prepare(target.project)?;
    let line = drill.project(target).deploy_line();
    let succeeded = drill.operator.run(&line)?.code == 0;
    // As with Docker, a stack that is rolled back has been deployed, and Compose sees no late crash.
    let is_noticed = match way {
        Way::Stack => false,
        Way::ComposeUp => behaviour.is_none() || drill.service(target).application.has_health_check,
        _ => true,
    };
    ensure!(
        !(succeeded && is_noticed),
        Violation::new(Rule::ExitCode, format!("`{line}` succeeded"))
    );
    if behaviour.is_none() {
        drill.judge.check_untouched(&before)?;
    }
    let is_paused = drill.project(target).omits(Setup::NoUpdate);
    // The operator reverts the files, and applies them only where nothing rolls back.
    let service = drill.service(target);
    service.release = good;
    if is_paused {
        service.previous = None;
        service.has_failed_release = true;
        return if service.application.is_served { Ok(()) } else { drill.deploy(target.project) };
    }
    // Directly after an automatic rollback, `smrctl` has nothing to roll back.
    (service.previous, service.is_previous_adjacent) = ((way != Way::Stack).then_some(good), true);
    if way.has_rollouts() { Ok(()) } else { drill.deploy(target.project) }
}
