//! Runs the steps of updates against a model of a project, a registry and a leader that may fail.

use std::{collections::BTreeMap, time::Duration};

use smr_model::GoDuration;

use super::*;

const IMAGE: &str = "wiki:2";
const GOOD: &str = "good";
const BAD: &str = "bad";
/// It fails in the pull.
const MISSING: &str = "bad-pull";

/// A project whose services all use [`IMAGE`]. A digest that starts with [`BAD`] fails.
#[derive(Default)]
struct World {
    now: Timestamp,
    settings: AutoUpdate,
    run: JobRun,
    check: ImageCheck,
    users: Vec<ImageUser>,
    /// The digest of each generation, by name and number.
    history: BTreeMap<(String, u64), String>,
    backup: BackupProgress,
    attempt: Attempt,
    tag: String,
    is_registry_down: bool,
    is_target_down: bool,
    /// The verdict on a rollout of `web` that a user has started.
    rollout: Option<ReleaseState>,
    releases: Vec<String>,
}

impl World {
    fn new(has_data: bool) -> Self {
        let settings = AutoUpdate { cron: "@daily".to_owned(), ..AutoUpdate::default() };
        let mut world = Self { settings, tag: "first".to_owned(), ..Self::default() };
        for name in ["web", "worker"] {
            world.users.push(ImageUser {
                name: name.to_owned(),
                has_data,
                has_backup: has_data,
                ..ImageUser::default()
            });
            world.store_generation(name, "first");
        }
        world
    }

    fn store_generation(&mut self, name: &str, digest: &str) -> &mut ImageUser {
        let user = self.users.iter_mut().find(|it| it.name == name).unwrap();
        // Only the previous generation is kept, so the row has to remember the rest.
        user.earlier = std::mem::replace(&mut user.running, [digest.to_owned()].into());
        user.generation += 1;
        self.history.insert((name.to_owned(), user.generation), digest.to_owned());
        user
    }

    fn start_run(&mut self) {
        self.now += SignedDuration::from_hours(24);
        self.run = JobRun { due: self.now, ..JobRun::default() };
        (self.backup, self.attempt) = (BackupProgress::Wanted, Attempt::None);
        self.users.iter_mut().for_each(|user| user.released = None);
    }

    /// Lets the backup and the rollouts go on.
    fn pass_time(&mut self) {
        self.now += SignedDuration::from_secs(1);
        if self.backup == BackupProgress::Running {
            let failed =
                self.is_target_down.then(|| BackupProgress::Failed("no target".to_owned()));
            self.backup = failed.unwrap_or(BackupProgress::Complete(self.now));
        }
        let is_bad = self.releases.last().is_some_and(|it| it.starts_with(BAD));
        for released in self.users.iter_mut().filter_map(|user| user.released.as_mut()) {
            if released.status.state == ReleaseState::Progressing {
                released.status.state =
                    if is_bad { ReleaseState::Failed } else { ReleaseState::Ready };
            }
        }
    }

    /// Takes one step. Returns the end of the run, if that is the step.
    fn step(&mut self) -> Option<Ending> {
        let attempt = std::mem::take(&mut self.attempt);
        let Self { now, settings, run, check, users, backup, .. } = &*self;
        let (now, attempt) = (*now, &attempt);
        let facts = UpdateFacts {
            now,
            group: "wiki",
            is_project: true,
            settings,
            run,
            check,
            users,
            obstacle: None,
            unsettled: self.rollout.map(|state| ("web", state)),
            backup,
            attempt,
        };

        match next_step(&facts) {
            UpdateStep::Ask => {
                let answer = TagAnswer { digest: self.tag.clone(), ..TagAnswer::default() };
                let answer = if self.is_registry_down { Err("429".to_owned()) } else { Ok(answer) };
                self.check =
                    record_answer(self.check.clone(), IMAGE, answer, Some(&self.settings), now);
                self.attempt = Attempt::Asked;
            }
            UpdateStep::Store(update) => self.check.update = Some(update),
            UpdateStep::BackUp(update) => {
                assert_eq!(self.backup, BackupProgress::Wanted, "a run has one backup");
                self.check.update = Some(ImageUpdate { backup: "B".to_owned(), ..update });
                self.backup = BackupProgress::Running;
            }
            UpdateStep::Release(_) if self.is_registry_down => {
                self.attempt = Attempt::Refused("429".to_owned())
            }
            UpdateStep::Release(update) => self.release(update),
            UpdateStep::RollBack(name, generation) => {
                let digest = self.history[&(name.clone(), generation)].clone();
                let has_never_run = self.releases.last().is_some_and(|it| it == MISSING);
                let user = self.store_generation(&name, &digest);
                assert!(!user.has_data || has_never_run, "data may have been converted");
                user.released.as_mut().unwrap().status.state = ReleaseState::Superseded;
            }
            UpdateStep::Wait => self.pass_time(),
            UpdateStep::End(ending) => {
                self.check = ending.check.clone();
                return Some(*ending);
            }
        }
        None
    }

    fn release(&mut self, update: ImageUpdate) {
        let BackupProgress::Complete(saved) = self.backup else {
            panic!("released without a backup")
        };
        assert!(self.now.duration_since(saved) <= MAX_BACKUP_AGE);
        let is_repeated =
            self.releases.contains(&update.digest) && update.generations.contains_key("web");
        assert!(!is_repeated, "{} is released twice", update.digest);

        let (time, has_never_run) = (self.now, update.digest == MISSING);
        for (name, checked) in &update.generations {
            let user = self.store_generation(name, &update.digest);
            assert_eq!(user.generation, checked + 1, "the release follows what was checked");
            user.released = Some(Released {
                generation: user.generation,
                time,
                has_never_run,
                ..Released::default()
            });
        }
        self.releases.push(update.digest);
    }

    /// Carries out a whole run while the tag has this digest.
    fn run_with(&mut self, tag: &str) -> Ending {
        tag.clone_into(&mut self.tag);
        self.start_run();
        (0..100).find_map(|_| self.step()).expect("a run ends")
    }

    fn running(&self) -> Vec<&str> {
        self.users.iter().flat_map(|user| &user.running).map(String::as_str).collect()
    }
}

#[test]
fn a_good_image_is_released_once_for_all_its_services() {
    let mut world = World::new(true);
    assert_eq!(world.run_with("first").message, "`wiki:2` is up to date");

    let message = world.run_with(GOOD).check.news.unwrap().message;
    assert_eq!(message, "released good of `wiki:2` for `web`, `worker`, after the backup B");
    assert_eq!(world.run_with(GOOD).message, "`wiki:2` is up to date");
    assert_eq!(world.running(), [GOOD; 2]);
}

#[test]
fn a_failure_names_the_way_back_and_rolls_back_only_without_data() {
    let restore = "smrctl volume restore wiki --snapshot B --yes --wait";
    let rollback = |name| format!("smrctl rollback wiki/{name} --to 1 --yes");
    for (has_data, running, help) in [
        (false, "first", restore.to_owned()),
        (true, BAD, format!("{} && {} && {restore}", rollback("web"), rollback("worker"))),
    ] {
        let mut world = World::new(has_data);
        let ending = world.run_with(BAD);
        assert_eq!((ending.state, ending.check.news.unwrap().help), (Failed, help));
        assert_eq!(world.running(), [running; 2]);
    }
}

#[test]
fn an_image_that_never_ran_is_rolled_back_and_needs_no_restore() {
    let mut world = World::new(true);
    let ending = world.run_with(MISSING);

    assert_eq!(ending.check.news.unwrap().help, "smrctl rollout history wiki");
    assert_eq!(world.running(), ["first"; 2]);
}

#[test]
fn nothing_is_released_without_a_backup_and_the_next_run_tries_again() {
    let mut world = World::new(true);
    world.users[1].has_backup = false;
    assert!(world.run_with(GOOD).message.contains("`wiki/worker` writes to a volume"));

    (world.users[1].has_backup, world.is_target_down) = (true, true);
    assert_eq!(world.run_with(GOOD).state, Failed);
    assert!(world.releases.is_empty());

    world.is_target_down = false;
    world.run_with(GOOD);
    assert_eq!(world.releases, [GOOD]);
}

#[test]
fn a_run_waits_a_while_for_a_rollout_unless_that_has_stopped() {
    let mut world = World::new(false);
    world.rollout = Some(ReleaseState::Failed);
    assert_eq!((world.run_with(GOOD).state, world.now), (Skipped, world.run.due));

    world.rollout = Some(ReleaseState::Monitoring);
    world.start_run();
    assert_eq!(world.step(), None);
    world.now += ROLLOUT_PATIENCE;
    assert_eq!(world.step().map(|it| it.state), Some(Skipped));
}

#[test]
fn an_image_waits_for_its_age_and_a_restless_tag_is_counted() {
    let mut world = World::new(false);
    world.settings.after = Some(GoDuration(Duration::from_hours(48) + Duration::from_secs(2)));
    for tag in ["a", "b", "c", "c"] {
        world.run_with(tag);
    }
    assert_eq!((world.releases.len(), world.check.too_young), (0, 2));

    world.run_with("c");
    assert_eq!((world.running(), world.check.too_young), (vec!["c"; 2], 0));
}

#[test]
fn notify_tells_once_of_each_image_and_releases_nothing() {
    let mut world = World::new(true);
    world.settings.notify = true;
    let is_news = |tag| {
        let news = world.run_with(tag).check.news;
        news.is_some_and(|it| it.time == world.now)
    };
    assert_eq!(["first", "a", "a", "b", "b"].map(is_news), [false, true, false, true, false]);
    assert!(world.releases.is_empty());
}

#[test]
fn a_newer_tag_has_the_form_of_the_present_one() {
    let tags = "latest 9 17 18 20240101 17.6 18.1 18-alpine 19beta1 v1.9.0 v1.10.0 99999999999999999999999";
    let tags: Vec<String> = tags.split(' ').map(str::to_owned).collect();
    for (own, expected) in [
        ("17", Some("18")),
        ("9", Some("18")),
        ("18", None),
        ("17.5", Some("18.1")),
        ("17-alpine", Some("18-alpine")),
        ("v1.2.3", Some("v1.10.0")),
        ("latest", None),
    ] {
        assert_eq!(newer_tag(own, &tags), expected, "{own}");
    }
}

/// [`World::release`] and [`World::step`] assert the invariants.
#[test]
fn no_fault_releases_an_image_twice_or_without_a_recent_backup() {
    let mut releases = 0;
    for seed in (smr_testkit::seed()..).take(smr_testkit::size(300, 20_000)) {
        let mut random = fastrand::Rng::with_seed(seed);
        let has_data = random.bool();
        let mut world = World::new(has_data);

        for _ in 0..12 {
            world.start_run();
            let ending = (0..1000).find_map(|_| {
                match random.u8(..24) {
                    0..4 => {
                        world.tag = format!("{}{}", [GOOD, BAD][random.usize(..2)], random.u8(..3))
                    }
                    // The leader changes, at once or after an outage.
                    4..8 => world.attempt = Attempt::None,
                    8 => {
                        (world.attempt, world.now) = (Attempt::None, world.now + MAX_BACKUP_AGE * 2)
                    }
                    9 => world.is_registry_down = random.u8(..3) == 0,
                    10 => world.is_target_down = random.u8(..3) == 0,
                    11 => {
                        let digest = world.running()[1].to_owned();
                        world.store_generation("worker", &digest);
                    }
                    12 => world.run.cancelled |= random.u8(..4) == 0,
                    _ => world.pass_time(),
                }
                world.step()
            });

            let ending = ending.unwrap_or_else(|| panic!("seed {seed}: the run does not end"));
            assert_eq!(ending.check.update, None, "seed {seed}");
            let is_remembered = |digest| ending.check.released.contains(digest);
            assert!(world.releases.iter().all(is_remembered), "seed {seed}");
        }
        releases += world.releases.len();
    }
    assert!(releases > 300, "only {releases} releases were tried");
}

#[test]
fn after_a_rollback_only_the_previous_container_shows_that_an_image_never_ran() {
    let at = |second| Timestamp::from_second(second).unwrap();
    let new = ReplicaStatus::new(smr_model::ReplicaKey::new("wiki", "web", 1), "n", 1, at(0));
    let kept = ReplicaStatus { generation: 3, started_at: Some(at(1)), ..new };
    let failed = smr_model::PastContainer { generation: 2, ..Default::default() };

    assert!(has_never_run(&kept, 2, at(5)));
    for other in [
        ReplicaStatus { started_at: Some(at(6)), ..kept.clone() },
        ReplicaStatus { past: vec![failed], ..kept.clone() },
        ReplicaStatus { node_down: true, ..kept.clone() },
    ] {
        assert!(!has_never_run(&other, 2, at(5)), "{other:?}");
    }
}
