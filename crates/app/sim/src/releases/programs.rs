//! What the project's containers do, and the invariants on when they may run.

use std::collections::{BTreeMap, BTreeSet};

use super::file::STEP;
use crate::{Check, time::Ms, world::World};

const STEP_DURATION: Ms = 1500;
const CRASH_AFTER: Ms = 100;

/// A container that runs.
#[derive(Debug)]
pub(super) struct Running {
    node: u64,
    id: String,
    pub(super) service: String,
    pub(super) image: String,
    pub(super) has_volume: bool,
}

pub(super) fn running(world: &World) -> Vec<Running> {
    let containers = world.nodes.values().flat_map(|node| node.engine.containers.values());

    let running = containers.filter(|it| it.observed.is_running()).filter_map(|container| {
        let labels = container.labels.as_ref()?;
        Some(Running {
            node: labels.node,
            id: container.observed.id.clone(),
            service: labels.replica.name.clone(),
            image: container.image.clone(),
            has_volume: !container.observed.mounts.is_empty(),
        })
    });
    running.collect()
}

#[derive(Default)]
pub(super) struct Programs {
    /// The images whose step has succeeded.
    migrated: BTreeSet<String>,
    /// When each container will exit.
    exits: BTreeMap<String, Ms>,
}

impl Programs {
    /// Checks the running containers, and ends those whose time has come.
    pub(super) fn advance(&mut self, world: &mut World) {
        let running = running(world);
        self.check(world, &running);

        for container in running {
            let (duration, code) = match &container.image {
                image if container.service == STEP => {
                    (STEP_DURATION, i64::from(image.contains(":bad")))
                }
                image if image.starts_with("crashing") => (CRASH_AFTER, 1),
                _ => continue,
            };
            if world.now < *self.exits.entry(container.id.clone()).or_insert(world.now + duration) {
                continue;
            }

            self.exits.remove(&container.id);
            self.migrated.extend((code == 0).then_some(container.image));
            world.with_node(container.node, |node, cx| {
                let clock = node.clock(cx.now);
                node.engine.exit(clock, &container.id, code);
            });
        }
    }

    fn check(&self, world: &mut World, running: &[Running]) {
        let mut code =
            running.iter().filter(|it| it.service != STEP && it.image.starts_with("code"));
        if let Some(early) = code.find(|it| !self.migrated.contains(&it.image)) {
            world
                .checker
                .fail(Check::StepsFirst, format!("{early:?} runs before its step has succeeded"));
        }

        let writers: Vec<_> = running.iter().filter(|it| it.has_volume).collect();
        if writers.len() > 1 {
            world.checker.fail(Check::OneWriter, format!("{writers:?} share the volume"));
        }
    }
}
