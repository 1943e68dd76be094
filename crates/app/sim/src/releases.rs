//! Releases of a Compose project. Applies, automatic rollbacks and the removal of orphans are the
//! real operations of `smr-control`, and the real leader opens the gates and judges the result.

mod file;
mod programs;

use std::{collections::BTreeMap, task::Poll};

use smr_control::{Actor, is_rollback_unstored};
use smr_keyspace::RELEASES;
use smr_model::{ProjectRelease, ReleaseState};
use smr_pki::Role;
use smr_wire::ApplyQuery;

use self::{
    file::{Edit, File, GROUP, STEP},
    programs::{Programs, running},
};
use crate::{
    Check, Options, Report,
    call::Call,
    node::Node,
    report,
    scenarios::{leader, leader_with_voters, run_until},
    time::Ms,
    world::World,
};

/// How long a release may take to end.
const RELEASE_TIMEOUT: Ms = 300_000;
/// How many steps of [`Options`] a pair of applies counts as.
const STEPS_PER_ROUND: u64 = 100;

/// Has two users apply random edits, at once or within seconds, while nodes crash.
pub fn random_releases(options: Options) -> Report {
    let rounds = options.steps / STEPS_PER_ROUND;
    let mut project = Project::deployed(options);

    for _ in 0..rounds {
        let random = &mut project.world.random;
        let mut edit = || Edit::ALL[random.below(Edit::ALL.len() as u64) as usize];
        let edits = [[edit(), edit()], [edit(), edit()]];
        let gap = if random.chance(400) { 0 } else { random.between(0, 8000) };

        let commits = random.between(1, 60);
        let node = random.between(1, 3);
        project.crash =
            (!project.world.options.calm).then(|| (project.commits() + commits, Some(node)));
        project.round([&edits[0], &edits[1]], gap);
    }
    project.finish()
}

/// Kills the leader after this many commits of a fixed series of applies. Also returns whether it had that many.
pub fn interrupted_releases(options: Options, commits: u64) -> (Report, bool) {
    let mut project = Project::deployed(options);
    project.crash = Some((project.commits() + commits, None));

    let renamed = [Edit::NewCode, Edit::RenameDatabase("store")];
    project.round([&[Edit::RenameWorker], &[Edit::RenameWorker]], 0);
    project.round([&[Edit::FailingStep], &renamed], 3000);

    let was_interrupted = project.crash.is_none();
    (report(project.world), was_interrupted)
}

/// An apply of the current round.
struct Apply {
    file: File,
    call: Option<Call<Option<u64>>>,
    /// The number of its release, once that is acknowledged.
    number: Option<u64>,
}

struct Project {
    world: World,
    programs: Programs,
    /// The last file that became ready, which users edit.
    good: File,
    /// The file of the current release.
    stored: File,
    serial: u64,
    applies: Vec<Apply>,
    /// What the leader does beside placement.
    chore: Option<Call<()>>,
    /// The commit after which a node is killed, by default the leader.
    crash: Option<(u64, Option<u64>)>,
}

impl Project {
    fn deployed(options: Options) -> Self {
        let mut world = World::new(Options { nodes: Some(3), steps: 0, ..options });
        run_until(&mut world, 60_000, leader_with_voters);

        let mut project = Self {
            world,
            programs: Programs::default(),
            good: File::new(),
            stored: File::new(),
            serial: 0,
            applies: Vec::new(),
            chore: None,
            crash: None,
        };
        project.round([&[], &[]], 0);
        project
    }

    /// Whatever has failed, the last good file must work again.
    fn finish(mut self) -> Report {
        self.crash = None;
        self.round([&[], &[]], 0);
        report(self.world)
    }

    fn commits(&self) -> u64 {
        self.world.checker.committed_count()
    }

    fn round(&mut self, edits: [&[Edit]; 2], gap: Ms) {
        if self.world.checker.failure().is_some() {
            return;
        }
        self.world.steps_taken += STEPS_PER_ROUND;

        let first = leader(&self.world).unwrap_or(1);
        self.apply(first, edits[0]);
        self.run(gap);
        self.apply(first % 3 + 1, edits[1]);

        let deadline = self.world.now + RELEASE_TIMEOUT;
        while self.run(1000) {
            let Err((check, message)) = self.check_result() else { break };
            if check == Check::AppliesInOrder || self.world.now > deadline {
                self.world.checker.fail(check, message);
            }
        }
        self.applies.clear();
    }

    fn apply(&mut self, node: u64, edits: &[Edit]) {
        self.serial += 1;
        let file = self.good.edited(edits, self.serial);
        self.world.log(|| format!("a user applies {file:?} at n{node}"));

        let query = ApplyQuery {
            project: true,
            projects: GROUP.to_owned(),
            remove_orphans: true,
            ..ApplyQuery::default()
        };
        let request = smr_control::decode_apply(&file.text(), "compose.yaml", &query)
            .expect("the file is valid");

        let call = Call::new(&self.world, node, async |control| {
            let user = Actor { name: "user".to_owned(), role: Role::Admin };
            Some(
                control
                    .objects()
                    .apply_request(request, &user)
                    .await
                    .ok()?
                    .releases
                    .first()?
                    .number,
            )
        });
        self.applies.push(Apply { file, call: Some(call), number: None });
    }

    /// Returns `false` once an invariant is violated.
    fn run(&mut self, duration: Ms) -> bool {
        let end = self.world.now + duration;

        while self.world.now < end && self.world.advance() {
            let commits = self.commits();
            if let Some((_, node)) = self.crash.take_if(|(after, _)| *after <= commits) {
                let node = node.or(leader(&self.world)).unwrap_or(1);
                let outage = self.world.random.between(500, 12_000);
                self.world.crash(node, false, outage);
            }

            self.programs.advance(&mut self.world);
            for apply in &mut self.applies {
                if let Some(Poll::Ready(number)) =
                    apply.call.as_mut().map(|it| it.poll(&mut self.world))
                {
                    apply.number = number.flatten();
                    apply.call = None;
                }
            }
            self.chore.take_if(|chore| chore.poll(&mut self.world).is_ready());
        }

        self.chore = self.chore.take().or_else(|| self.next_chore());
        self.world.checker.failure().is_none()
    }

    /// Stands in for the leader's two loops that call `smr-control`. Like them, it retries after an error.
    fn next_chore(&self) -> Option<Call<()>> {
        let node = &self.world.nodes[&leader(&self.world)?];

        let mut rollouts = node.mirror.rollouts.iter();
        if let Some((service, _)) = rollouts.find(|(_, (rollout, _))| is_rollback_unstored(rollout))
        {
            let key = service.object();
            return Some(Call::new(&self.world, node.id, async move |control| {
                drop(control.releases().store_automatic_rollback(&key).await)
            }));
        }

        let release = release(node);
        let is_due = release.status.state == ReleaseState::Ready && !release.orphans.is_empty();
        is_due.then(|| {
            Call::new(&self.world, node.id, async |control| {
                drop(control.projects().remove_orphans(GROUP).await)
            })
        })
    }

    /// Returns what keeps the round from being over.
    fn check_result(&mut self) -> Result<(), (Check, String)> {
        // An apply without an answer may still be in a log.
        let is_current = |node: &Node| {
            node.up
                && node.raft.last().0 == node.state.applied
                && node.state.applied == self.commits()
        };
        if self.applies.iter().any(|it| it.call.is_some())
            || !self.world.nodes.values().all(is_current)
        {
            return Err((Check::ClusterConverges, "a node or an apply is not done".to_owned()));
        }

        let release = release(&self.world.nodes[&1]);
        let file = self.last_file(&release).map_err(|why| (Check::AppliesInOrder, why))?;
        if !self.has_ended(&file, &release) {
            return Err((
                Check::ReleasesEnd,
                format!("{file:?} has {release:?}, and runs {:?}", running(&self.world)),
            ));
        }

        if file.is_good() {
            self.good = file.clone();
        }
        self.stored = file;
        Ok(())
    }

    /// Returns the file that is stored whole, if it can have been applied last.
    fn last_file(&self, release: &ProjectRelease) -> Result<File, String> {
        let mirror = &self.world.nodes[&1].mirror;
        let members = mirror
            .objects
            .iter()
            .filter(|(key, _)| release.orphans.iter().all(|it| it.key != **key));
        let images: BTreeMap<String, String> = members
            .map(|(key, object)| {
                let generation = release.services.get(&key.name);
                let released =
                    generation.and_then(|it| mirror.object_at(key, &object.uid, *it)?.spec());
                (key.name.clone(), released.map(|spec| spec.image_reference()).unwrap_or_default())
            })
            .collect();

        let newest = self.applies.iter().filter_map(|apply| apply.number).max();
        let candidates =
            self.applies.iter().filter(|it| it.number.is_none() || it.number == newest);
        let mut files =
            candidates.map(|it| &it.file).chain(newest.is_none().then_some(&self.stored));

        let found = files.find(|file| file.images() == images).cloned();
        found.ok_or_else(|| format!("{images:?} is not the file of the last apply: {release:?}"))
    }

    fn has_ended(&self, file: &File, release: &ProjectRelease) -> bool {
        let running = running(&self.world);

        if file.is_good() {
            let mut wanted = file.images();
            wanted.remove(STEP);
            let is_exact = running.iter().all(|it| wanted.get(&it.service) == Some(&it.image))
                && wanted.keys().all(|name| running.iter().any(|it| it.service == *name));
            return is_exact
                && release.status.state == ReleaseState::Ready
                && !release.is_pending();
        }

        let working =
            || running.iter().filter(|it| it.service != STEP && !it.image.starts_with("crashing"));
        matches!(release.status.state, ReleaseState::Failed | ReleaseState::RolledBack)
            && working().any(|it| it.has_volume)
            && ["web", "worker", "cache"]
                .iter()
                .all(|role| working().any(|it| it.service.starts_with(role)))
    }
}

fn release(node: &Node) -> ProjectRelease {
    let row = smr_state::get(&node.state.view, &RELEASES.key(GROUP)).ok().flatten();
    row.and_then(|row| smr_keyspace::decode(&row).ok()).unwrap_or_default()
}
