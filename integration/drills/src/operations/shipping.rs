//! Two projects are built from one Compose file with a step. They stay for the rest of the sequence.

use std::time::Duration;

use anyhow::Result;
use smr_integration::wait;

use super::{Action, Impact, Operation};
use crate::{
    drill::{Drill, Target},
    judge::{Rule, Violation, require},
    ways::WAIT,
};

pub(crate) const SHIP: Operation = Operation {
    name: "ship",
    action: Action::OnService { applies: |_, _| true, run },
    impact: Impact::None,
    may_overlap: false,
};

pub(crate) const GROUPS: [&str; 2] = ["built", "preview"];

const COMPOSE: &str = "services:
  app: {build: ., image: built, command: sleep 9999, stop_signal: SIGKILL, pre_start: [{command: cat /version}]}
";

fn run(drill: &mut Drill, target: Target) -> Result<()> {
    let (operator, [group, other]) = (drill.operator, GROUPS);
    operator.write("built/compose.yaml", COMPOSE)?;
    operator.write("built/Dockerfile", "FROM busybox\nCOPY version /\n")?;
    let engine = operator.rig[operator.entry()].docker().socket().display();
    let versions = [(); 3].map(|()| drill.new_version());
    for (name, version) in [group, group, other].into_iter().zip(versions) {
        operator.write("built/version", &version.to_string())?;
        operator.must(&format!(
            "DOCKER_HOST=unix://{engine} smrctl apply built -p {name} --build {WAIT}"
        ))?;
        drill.builds.insert(name, version);
    }
    if target.variant.is_multiple_of(2) {
        let since = jiff::Timestamp::now();
        operator.must(&format!("smrctl rollback {group} --yes {WAIT}"))?;
        drill.builds.insert(group, versions[0]);
        for host in &drill.expectation.members {
            let filter = format!(
                "--since {since} --until 0s -f event=start -f container={group}-app-pre-1-1"
            );
            let events =
                operator.rig[*host].docker_cli().arg("events").args(filter.split(' ')).output()?;
            require(
                events.status.success() && events.stdout.is_empty(),
                Rule::StepInRollback,
                || format!("n{host}: {events:?}"),
            )?;
        }
    }
    operator.must(&format!("smrctl restart {group}/app {WAIT}"))
}

/// Checks that each project runs, also while a node is away, and that it runs its own build.
pub(crate) fn check(drill: &Drill) -> Result<()> {
    let expect = |rule, line: &str, is_right: &dyn Fn(&str) -> bool| {
        let look = || match drill.operator.look(line) {
            Ok(output) if output.code == 0 && is_right(output.stdout.trim()) => Ok(()),
            other => Err(format!("{other:?}")),
        };
        wait(line, Duration::from_mins(1), look)
            .map_err(|error| Violation::new(rule, error.to_string()))
    };
    for (group, version) in &drill.builds {
        let line = format!("smrctl exec {group}/app -- cat /version");
        expect(Rule::LostImage, &line, &|_| true)?;
        expect(Rule::ForeignBuild, &line, &|it| it == version.to_string())?;
    }
    Ok(())
}
