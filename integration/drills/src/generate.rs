//! Turns a seed into a sequence.

use smr_integration::Random;

use crate::{
    applications::{APPLICATIONS, Application},
    coverage::{Combination, combinations},
    hosts::HOSTS,
    operations::{
        BROKEN_RELEASES, OPERATIONS, Operation, UPGRADE,
        data::{self, DATA_OPERATIONS},
        guard::GUARD,
        outage::{CALM, OUTAGE},
        shipping::SHIP,
        was_deployable,
    },
    sequence::{ProjectPlan, Sequence, Step},
    setup::Setup,
    ways::Way,
};

/// The number of steps, without an upgrade.
const STEPS: u64 = 6;
/// One of this many seeds begins with an upgrade.
const UPGRADE_EVERY: u64 = 5;
/// One of this many seeds has restricted workers.
const WORKERS_EVERY: u64 = 4;
/// One of this many seeds for real hosts begins with builds, the next with guards, and so on.
const BUILDS_EVERY: u64 = 4;
/// The number of variants of a step.
const VARIANTS: u64 = 8;

impl Sequence {
    /// Returns the sequence of a seed.
    ///
    /// Chance alone would take long to reach every operation on every service. Each seed therefore
    /// features one combination, in turn, and most of its other steps concern the same service.
    pub fn generate(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let featured: Vec<Combination> = combinations().filter(|it| !it.0.is_on_node()).collect();
        // The stride is a large prime, so that adjacent seeds differ and all combinations occur.
        let count = featured.len() as u64;
        let (operation, way, application) = featured[(seed % count * 7919 % count) as usize];
        let mut projects = vec![project(&mut random, "shop", way, Some(application))];
        if random.chance(60) {
            let ways: Vec<Way> = Way::ALL.into_iter().filter(|it| *it != Way::Run).collect();
            let way = *random.pick(&ways);
            projects.push(project(&mut random, "blog", way, None));
        }
        if way != Way::Run && random.chance(35) {
            projects.push(project(&mut random, "misc", Way::Run, None));
        }
        let mut sequence = Self {
            seed: Some(seed),
            setup: Vec::from_iter((seed % WORKERS_EVERY == 1).then_some(Setup::Workers)),
            projects,
            steps: Vec::new(),
        };
        if seed.is_multiple_of(UPGRADE_EVERY) {
            sequence.begin_with_upgrade(&mut random);
        }
        let place = random.below(STEPS);
        for index in 0..STEPS {
            let wanted = (index == place).then_some(operation);
            let mut step = sequence.step(&mut random, wanted, application);
            // Chance alone would also miss some overlaps, so every third featured step gets one in turn.
            if wanted.is_some_and(|it| it.may_overlap) && seed.is_multiple_of(3) {
                let others = disturbances();
                step.during.get_or_insert(others[(seed / 3 % others.len() as u64) as usize]);
            }
            sequence.steps.push(step);
        }
        // Earlier releases fail with some of these.
        if sequence.release().is_none() {
            sequence.vary_setup(&mut random);
        }
        sequence
    }

    fn vary_setup(&mut self, random: &mut Random) {
        // Neither the only voter nor the machine of `docker compose` may be lost, which leaves no other.
        let needs_three =
            !self.setup.is_empty() || self.projects.iter().any(|it| it.way == Way::ComposeUp);
        let is_possible =
            |it: &Setup| *it != Setup::Workers && !(*it == Setup::TwoServers && needs_three);
        // Distance makes every step slower, so only a written sequence has it.
        let all = Setup::ALL.into_iter().filter(|it| *it != Setup::Distant);
        self.setup.extend(all.filter(is_possible).filter(|_| random.chance(45)));
        // Chance alone would rarely leave a failed release for a step on a node.
        let mut projects = self.projects.iter().filter(|it| it.way.is_native());
        let target = projects.find_map(|it| {
            Some((it.name.clone(), *it.applications.iter().find(|own| own.is_served)?))
        });
        let place = self.steps.iter().position(|it| it.target.is_none());
        if let Some(place) =
            place.filter(|_| target.is_some() && self.setup.contains(&Setup::NoUpdate))
        {
            let operation = *random.pick(&BROKEN_RELEASES);
            let step = Step { operation, target, ..self.steps[place].clone() };
            self.steps.insert(place, step);
        }
    }

    /// Returns the sequence of a seed for real hosts, where two of its steps work on a database's data.
    pub fn generate_with_data(seed: u64) -> Self {
        let (mut sequence, mut random) = (Self::generate(seed), Random::new(!seed));
        let Some(database) = APPLICATIONS.iter().find(|it| data::applies(Way::Definitions, it))
        else {
            return sequence;
        };
        // An old release has none of it.
        if sequence.release().is_some() {
            return sequence;
        }
        if !sequence
            .projects
            .iter()
            .any(|it| it.applications.contains(&database) && data::applies(it.way, database))
        {
            let ways: Vec<Way> =
                Way::ALL.into_iter().filter(|it| data::applies(*it, database)).collect();
            sequence.projects.push(ProjectPlan {
                name: "data".to_owned(),
                way: *random.pick(&ways),
                applications: vec![database],
            });
        }
        for turn in [seed, seed.wrapping_add(2)] {
            let step = sequence.step(
                &mut random,
                Some(DATA_OPERATIONS[turn as usize % DATA_OPERATIONS.len()]),
                database,
            );
            sequence.steps.insert(random.below(STEPS) as usize + 1, step);
        }
        if let Some(first) =
            [&SHIP, &GUARD, &OUTAGE, &CALM].get((BUILDS_EVERY - 1 - seed % BUILDS_EVERY) as usize)
        {
            let step = sequence.step(&mut random, Some(first), database);
            sequence.steps.insert(0, step);
        }
        sequence
    }

    fn begin_with_upgrade(&mut self, random: &mut Random) {
        if !self
            .projects
            .iter()
            .any(|it| it.applications.iter().all(|own| was_deployable(it.way, own)))
        {
            let mut old = project(random, "old", Way::Definitions, APPLICATIONS.get(1));
            old.applications.retain(|it| was_deployable(Way::Definitions, it));
            self.projects.push(old);
        }
        self.steps.push(Step {
            operation: &UPGRADE,
            target: None,
            during: None,
            node: 1,
            variant: 0,
        });
    }

    /// Returns a random step, with the wanted operation if there is one.
    pub(crate) fn step(
        &self,
        random: &mut Random,
        wanted: Option<&'static Operation>,
        featured: &Application,
    ) -> Step {
        loop {
            let operation = wanted.unwrap_or_else(|| *random.pick(OPERATIONS));
            let services = self
                .projects
                .iter()
                .flat_map(|it| it.applications.iter().map(move |own| (it, *own)));
            let mut targets: Vec<_> =
                services.filter(|(it, own)| operation.applies_to(it.way, own)).collect();
            if targets.is_empty() || *operation == UPGRADE {
                continue;
            }
            let is_featured = |(it, own): &(&ProjectPlan, &Application)| {
                **it == self.projects[0] && *own == featured
            };
            if targets.iter().any(is_featured) && (wanted.is_some() || random.chance(75)) {
                targets.retain(is_featured);
            }
            let (project, application) = *random.pick(&targets);
            let target = (!operation.is_on_node()).then(|| (project.name.clone(), application));
            let overlaps = target.is_some() && operation.may_overlap && random.chance(30);
            let during = overlaps.then(|| *random.pick(&disturbances()));
            let (node, variant) =
                (random.below(HOSTS.into()) as u32 + 1, random.below(VARIANTS) as u32);
            return Step { operation, target, during, node, variant };
        }
    }
}

/// Returns a project with at least one application.
fn project(
    random: &mut Random,
    name: &str,
    way: Way,
    needed: Option<&'static Application>,
) -> ProjectPlan {
    let mut applications: Vec<_> = APPLICATIONS.iter().filter(|it| way.can_deploy(it)).collect();
    let needed = needed.unwrap_or_else(|| *random.pick(&applications));
    applications.retain(|it| *it == needed || random.chance(40));
    ProjectPlan { name: name.to_owned(), way, applications }
}

/// Returns the operations on nodes that may run during one on a service.
fn disturbances() -> Vec<&'static Operation> {
    OPERATIONS.iter().copied().filter(|it| it.is_on_node() && it.may_overlap).collect()
}
