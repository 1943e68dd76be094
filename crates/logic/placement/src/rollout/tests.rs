//! Step-by-step tests of rollouts.

use proptest::prelude::*;
use smr_model::GoDuration;

use super::*;

mod random;

const NONE: [u32; 0] = [];

/// An object with its replicas, simulated nodes and a clock.
pub(super) struct Story {
    jobs: AwaitedJobs,
    is_unchecked: bool,
    is_rollback: bool,
    pub(super) now: Timestamp,
    pub(super) generation: u64,
    pub(super) policy: UpdatePolicy,
    rollback_policy: Option<UpdatePolicy>,
    pub(super) same: BTreeSet<u64>,
    pub(super) known: BTreeSet<u64>,
    pub(super) record: Option<Rollout>,
    pub(super) replicas: BTreeMap<u32, RolloutReplica>,
    /// Generations whose replicas crash.
    pub(super) bad: BTreeSet<u64>,
}

impl Story {
    /// Creates `count` long-ready replicas of generation 1 and a definition of generation 2.
    pub(super) fn new(count: u32) -> Self {
        let now: Timestamp = "2026-01-01T12:00:00Z".parse().unwrap();
        let long_ago = after_seconds(now, -1000);
        let replica = RolloutReplica {
            cannot_start: false,
            is_stateless: false,
            generation: 1,
            assigned: long_ago,
            reachable: true,
            turn: None,
            available_since: Timestamp::UNIX_EPOCH,
            status: Some(RolloutReplicaStatus {
                reason: None,
                generation: 1,
                state: ReplicaState::Running,
                since: long_ago,
                ready: true,
            }),
        };
        Self {
            now,
            generation: 2,
            policy: UpdatePolicy::default(),
            rollback_policy: None,
            same: BTreeSet::new(),
            known: (1..=2).collect(),
            record: None,
            replicas: (1..=count).map(|index| (index, replica.clone())).collect(),
            bad: BTreeSet::new(),
            jobs: AwaitedJobs::Done,
            is_unchecked: false,
            is_rollback: false,
        }
    }

    pub(super) fn apply(&mut self) {
        self.generation += 1;
        self.known.insert(self.generation);
    }

    /// Runs and applies one evaluation. Returns the indexes of the updated replicas.
    pub(super) fn step(&mut self) -> Vec<u32> {
        let mut statuses = self.replicas.values().filter_map(|replica| replica.status.as_ref());
        let it = RolloutInput {
            has_started: statuses
                .any(|status| status.ready && status.generation == self.generation),
            succession: None,
            uid: "uid",
            generation: self.generation,
            policy: &self.policy,
            rollback_policy: self.rollback_policy.as_ref().unwrap_or(&self.policy),
            is_rollback: self.is_rollback,
            is_unchecked: self.is_unchecked,
            ready_within: Duration::from_secs(60),
            equivalent_generations: &self.same,
            retained_generations: &self.known,
            jobs: &self.jobs,
            record: self.record.as_ref(),
            replicas: &self.replicas,
        };
        let step = rollout(self.now, &it);
        if let Some(record) = &step.record {
            assert_ne!(Some(record), self.record.as_ref());
            self.record = step.record;
        }
        for (index, generation) in &step.assign {
            let replica = self.replicas.get_mut(index).unwrap();
            assert_ne!(replica.generation, *generation);
            replica.generation = *generation;
            replica.assigned = self.now;
        }
        step.assign.keys().copied().collect()
    }

    /// Simulates nodes applying their assignments.
    pub(super) fn obey(&mut self) {
        for index in self.replicas.keys().copied().collect::<Vec<_>>() {
            let (generation, status) =
                (self.replicas[&index].generation, self.replicas[&index].status.as_ref());
            if status.is_none_or(|status| status.generation != generation) {
                let bad = self.bad.contains(&generation);
                let state = if bad { ReplicaState::Dead } else { ReplicaState::Running };
                self.set(index, generation, state);
            }
        }
    }

    pub(super) fn set(&mut self, index: u32, generation: u64, state: ReplicaState) {
        let ready = state == ReplicaState::Running;
        let status =
            RolloutReplicaStatus { generation, state, since: self.now, ready, reason: None };
        self.replicas.get_mut(&index).unwrap().status = Some(status);
    }

    /// Simulates a user resuming the rollout.
    pub(super) fn resume(&mut self) {
        let now = self.now;
        let paused = |record: &&mut Rollout| record.state == RolloutState::Paused;
        if let Some(record) = self.record.as_mut().filter(paused) {
            record.state = RolloutState::Updating;
            record.failed.clear();
            record.since = now;
        }
    }

    pub(super) fn pass(&mut self, seconds: i64) {
        self.now = after_seconds(self.now, seconds);
    }

    /// Evaluates, applies assignments and advances time until nothing changes. Returns the order of
    /// updates.
    fn run(&mut self) -> Vec<Vec<u32>> {
        let mut order = Vec::new();
        for _ in 0..500 {
            let changed = self.step();
            let over = self.state().is_some_and(|state| {
                state.is_terminal() || matches!(state, RolloutState::Paused | RolloutState::Canary)
            });
            if !changed.is_empty() {
                order.push(changed);
            } else if over || self.record.is_none() {
                assert_eq!(self.step(), NONE, "settled");
                return order;
            }
            self.obey();
            self.pass(1);
        }
        panic!("no end: {:?}", self.record);
    }

    pub(super) fn state(&self) -> Option<RolloutState> {
        self.record.as_ref().map(|record| record.state)
    }

    fn generations(&self) -> Vec<u64> {
        self.replicas.values().map(|replica| replica.generation).collect()
    }
}

fn after_seconds(moment: Timestamp, seconds: i64) -> Timestamp {
    moment + SignedDuration::from_secs(seconds)
}

#[test]
fn replicas_change_one_after_the_other() {
    let mut it = Story::new(3);
    assert_eq!(it.run(), [[1], [2], [3]]);
    assert_eq!(it.generations(), [2, 2, 2]);
    let record = it.record.unwrap();
    assert_eq!((record.from, record.to, record.state), (1, 2, RolloutState::Completed));
    assert_eq!(record.changed.len(), 3);
}

#[test]
fn without_a_change_there_is_no_rollout() {
    let mut it = Story::new(3);
    it.generation = 1;
    assert_eq!(it.run(), Vec::<Vec<u32>>::new());
    assert_eq!(it.record, None);
}

#[test]
fn without_monitor_time_the_next_follows_a_ready_one_and_the_last_is_watched() {
    let mut it = Story::new(2);
    assert_eq!(it.step(), [1]);
    it.pass(30);
    assert_eq!(it.step(), NONE, "not ready yet");
    it.obey();
    assert_eq!(it.step(), [2]);
    it.obey();
    it.pass(4);
    assert_eq!(it.step(), NONE);
    assert_eq!(it.record.as_ref().unwrap().state, RolloutState::Updating);
    it.pass(1);
    it.step();
    assert_eq!(it.record.as_ref().unwrap().state, RolloutState::Completed);
}

#[test]
fn the_next_waits_until_the_changed_one_was_ready_for_the_monitor_time() {
    let mut it = Story::new(2);
    it.policy.monitor = Some(GoDuration::from_secs(5));
    assert_eq!(it.step(), [1]);
    it.pass(30);
    assert_eq!(it.step(), NONE, "not ready yet");
    it.obey();
    it.pass(4);
    assert_eq!(it.step(), NONE);
    it.pass(1);
    assert_eq!(it.step(), [2]);
}

#[test]
fn parallelism_and_delay() {
    let mut it = Story::new(5);
    it.policy.parallelism = Some(2);
    assert_eq!(it.run(), [vec![1, 2], vec![3, 4], vec![5]]);
    let mut it = Story::new(5);
    it.policy.parallelism = Some(0);
    assert_eq!(it.run(), [[1, 2, 3, 4, 5]]);
    let mut it = Story::new(2);
    it.policy.delay = Some(GoDuration::from_secs(60));
    it.policy.monitor = Some(GoDuration::from_secs(0));
    assert_eq!(it.step(), [1]);
    it.obey();
    it.pass(59);
    assert_eq!(it.step(), NONE);
    it.pass(1);
    assert_eq!(it.step(), [2]);
}

#[test]
fn replicas_that_are_not_ready_go_first_and_cost_nothing() {
    let mut it = Story::new(4);
    it.set(3, 1, ReplicaState::Backoff);
    it.replicas.get_mut(&4).unwrap().reachable = false;
    assert_eq!(it.step(), [3, 4]);
    it.pass(1);
    assert_eq!(it.step(), NONE, "a ready one waits for the changed one");
    it.obey();
    it.pass(5);
    assert_eq!(it.step(), [1]);
    it.obey();
    it.pass(5);
    assert_eq!(it.step(), [2]);
}

#[test]
fn a_failure_pauses_and_resume_gives_another_chance() {
    let mut it = Story::new(3);
    it.bad.insert(2);
    assert_eq!(it.run(), [[1]]);
    assert_eq!(it.state(), Some(RolloutState::Paused));
    assert_eq!(it.record.as_ref().unwrap().message, "replica 1 is down");
    it.resume();
    assert_eq!(it.step(), NONE);
    assert_eq!(it.state(), Some(RolloutState::Updating));
    it.bad.clear();
    it.set(1, 2, ReplicaState::Running);
    assert_eq!(it.run(), [[2], [3]]);
    assert_eq!(it.state(), Some(RolloutState::Completed));
}

#[test]
fn a_replica_that_never_gets_ready_is_a_failure() {
    let mut it = Story::new(2);
    it.step();
    it.set(1, 2, ReplicaState::ReadinessCheck);
    it.pass(59);
    it.step();
    assert_eq!(it.state(), Some(RolloutState::Updating));
    it.pass(1);
    assert_eq!(it.step(), NONE);
    assert_eq!(it.state(), Some(RolloutState::Paused));
    assert_eq!(it.record.unwrap().message, "replica 1 was not ready within 60 s");
}

/// With a bad image every retry changes the state. It must count as failed even if no evaluation
/// ran at the deadline, for example during a leader change.
#[test]
fn a_replica_that_keeps_retrying_is_a_failure_whenever_it_is_observed() {
    let mut it = Story::new(2);
    it.step();
    it.pass(200);
    it.set(1, 2, ReplicaState::DaemonFailure);
    it.pass(1);
    assert_eq!(it.step(), NONE);
    assert_eq!(it.state(), Some(RolloutState::Paused));
}

#[test]
fn a_death_within_the_monitor_time_is_a_failure_and_later_only_a_wait() {
    let mut it = Story::new(3);
    it.step();
    it.obey();
    it.pass(3);
    it.set(1, 2, ReplicaState::Dead);
    assert_eq!(it.step(), NONE);
    assert_eq!(it.state(), Some(RolloutState::Paused));

    let mut it = Story::new(3);
    it.policy.delay = Some(GoDuration::from_secs(3600));
    it.step();
    it.obey();
    it.pass(100);
    it.set(1, 2, ReplicaState::Dead);
    it.pass(3600);
    assert_eq!(it.step(), NONE, "a ready one waits");
    assert_eq!(it.state(), Some(RolloutState::Updating));
}

#[test]
fn rollback_reverts_all_replicas_and_is_final() {
    let mut it = Story::new(4);
    it.policy.on_failure = Some(FailureAction::Rollback);
    it.step();
    it.obey();
    it.pass(5);
    it.step();
    it.bad.insert(2);
    assert_eq!(it.generations(), [2, 2, 1, 1]);
    let order = it.run();
    assert_eq!(order, [[2], [1]], "the dead one first");
    assert_eq!(it.state(), Some(RolloutState::RolledBack));
    assert_eq!(it.generations(), [1, 1, 1, 1]);
    assert_eq!(it.record.as_ref().unwrap().message, "replica 2 is down");
    it.set(1, 1, ReplicaState::Dead);
    assert_eq!(it.run(), Vec::<Vec<u32>>::new());

    it.apply();
    it.set(1, 1, ReplicaState::Running);
    it.pass(100);
    assert_eq!(it.run(), [[1], [2], [3], [4]], "a newer definition goes out");
    assert_eq!(it.generations(), [3, 3, 3, 3]);
}

#[test]
fn a_rollback_follows_its_own_policy() {
    let mut it = Story::new(4);
    it.policy.on_failure = Some(FailureAction::Rollback);
    it.rollback_policy = Some(UpdatePolicy { parallelism: Some(0), ..UpdatePolicy::default() });
    for _ in 0..2 {
        it.step();
        it.obey();
        it.pass(5);
    }
    it.bad.insert(2);
    assert_eq!(it.run(), [vec![3], vec![1, 2, 3]]);
}

#[test]
fn the_copy_of_a_rollback_is_assigned_once_the_rollback_has_ended() {
    let mut it = Story::new(3);
    it.policy.on_failure = Some(FailureAction::Rollback);
    it.bad.insert(2);
    it.step();
    it.obey();
    it.step();
    it.apply();
    it.same.insert(1);
    it.record.as_mut().unwrap().restored = Some(3);
    it.obey();
    assert_eq!(it.step(), NONE);
    assert_eq!((it.state(), it.generations()), (Some(RolloutState::RollingBack), vec![1, 1, 1]));
    assert_eq!(generation_of_new("uid", 3, &it.policy, &it.known, it.record.as_ref()), 1);
    it.run();
    assert_eq!((it.state(), it.generations()), (Some(RolloutState::RolledBack), vec![3, 3, 3]));
}

#[test]
fn a_rollback_is_not_rolled_back() {
    let mut it = Story::new(3);
    it.policy.on_failure = Some(FailureAction::Rollback);
    it.bad.extend([1, 2]);
    it.run();
    assert_eq!(it.state(), Some(RolloutState::RolledBack));
    assert_eq!(it.generations(), [1, 1, 1]);
}

#[test]
fn a_rollback_that_fails_too_leaves_ready_replicas_alone() {
    let mut it = Story::new(4);
    it.policy.on_failure = Some(FailureAction::Rollback);
    for _ in 0..2 {
        it.step();
        it.obey();
        it.pass(5);
    }
    assert_eq!(it.generations(), [2, 2, 1, 1]);
    // From now on, new containers fail with both definitions.
    it.bad.extend([1, 2]);
    let began = it.now;
    assert_eq!(it.run(), [[3], [3]]);
    assert_eq!(it.state(), Some(RolloutState::Paused));
    assert!(it.now >= after_seconds(began, 60), "it might have recovered");
    assert_eq!(it.generations(), [2, 2, 1, 1], "the first two serve on");
    assert_eq!(
        it.record.as_ref().unwrap().message,
        "replica 3 is down; the rollback to generation 1 also failed: replica 3 is down"
    );
    it.bad.clear();
    it.resume();
    it.run();
    assert_eq!(it.state(), Some(RolloutState::Completed));
}

#[test]
fn without_the_previous_definition_a_rollback_is_a_pause() {
    let mut it = Story::new(3);
    it.policy.on_failure = Some(FailureAction::Rollback);
    it.bad.insert(2);
    it.known.remove(&1);
    it.run();
    assert_eq!(it.state(), Some(RolloutState::Paused));
    assert!(
        it.record
            .unwrap()
            .message
            .contains("cannot roll back: generation 1 is no longer in the history")
    );
}

#[test]
fn some_failures_are_allowed() {
    let mut it = Story::new(4);
    it.policy.max_failure_ratio = Some(0.25);
    it.step();
    it.set(1, 2, ReplicaState::Dead);
    assert_eq!(it.run(), [[2], [3], [4]]);
    assert_eq!(it.state(), Some(RolloutState::Completed));
    assert_eq!(it.record.unwrap().message, "1 of 4 replicas failed");

    let mut it = Story::new(3);
    it.policy.on_failure = Some(FailureAction::Continue);
    it.bad.insert(2);
    assert_eq!(it.run(), [[1], [2], [3]]);
    assert_eq!(it.state(), Some(RolloutState::Completed));
}

#[test]
fn a_canary_waits_for_promotion() {
    let mut it = Story::new(5);
    it.policy.canary = Some(2);
    assert_eq!(it.run(), [[1], [2]]);
    assert_eq!(it.state(), Some(RolloutState::Canary));
    let known = it.known.clone();
    let new = |it: &Story| generation_of_new("uid", 2, &it.policy, &known, it.record.as_ref());
    assert_eq!(new(&it), 1);
    it.record.as_mut().unwrap().promoted = true;
    assert_eq!(it.run(), [[3], [4], [5]]);
    assert_eq!(it.state(), Some(RolloutState::Completed));
    assert_eq!(new(&it), 2);
}

#[test]
fn a_canary_that_dies_is_a_failure() {
    let mut it = Story::new(5);
    it.policy.canary = Some(1);
    it.policy.on_failure = Some(FailureAction::Rollback);
    it.run();
    assert_eq!(it.state(), Some(RolloutState::Canary));
    it.set(1, 2, ReplicaState::Dead);
    assert_eq!(it.run(), [[1]]);
    assert_eq!(it.state(), Some(RolloutState::RolledBack));
}

#[test]
fn a_newer_definition_continues_from_the_current_replica_states() {
    let mut it = Story::new(4);
    it.step();
    it.obey();
    it.pass(5);
    it.step();
    assert_eq!(it.generations(), [2, 2, 1, 1]);
    it.apply();
    it.pass(1);
    assert_eq!(it.step(), [2], "it was not ready yet, so it goes first");
    it.obey();
    it.pass(5);
    it.run();
    assert_eq!(it.generations(), [3, 3, 3, 3]);
    let record = it.record.unwrap();
    assert_eq!((record.from, record.to), (1, 3));
}

#[test]
fn a_release_that_is_only_being_monitored_is_the_target_of_the_next_rollback() {
    for (ready_replicas, target) in [(1, 1), (2, 2)] {
        let mut story = Story::new(2);
        story.policy.on_failure = Some(FailureAction::Rollback);
        for _ in 0..ready_replicas {
            story.step();
            story.obey();
        }
        story.step();
        assert_eq!(story.state(), Some(RolloutState::Updating));
        story.apply();
        story.bad.insert(3);
        story.run();
        assert_eq!(story.generations(), [target, target]);
    }
}

#[test]
fn only_a_rollback_goes_on_by_itself_once_its_failed_replica_works() {
    for (is_rollback, state) in [(true, RolloutState::Completed), (false, RolloutState::Paused)] {
        let mut it = Story { is_rollback, ..Story::new(2) };
        it.bad.insert(2);
        it.run();
        it.bad.clear();
        it.set(1, 2, ReplicaState::Running);
        it.step();
        assert_eq!(it.state(), Some(RolloutState::Paused), "it may crash again");

        it.pass(60);
        it.run();
        assert_eq!(it.state(), Some(state));
    }
}

#[test]
fn a_paused_rollout_stays_paused() {
    let mut it = Story::new(3);
    it.step();
    it.record.as_mut().unwrap().state = RolloutState::Paused;
    it.obey();
    it.pass(100);
    assert_eq!(it.run(), Vec::<Vec<u32>>::new());
    it.apply();
    assert_eq!(it.run(), Vec::<Vec<u32>>::new());
    assert_eq!(it.state(), Some(RolloutState::Paused));
    it.resume();
    assert_eq!(it.run(), [[1], [2], [3]]);
    assert_eq!(it.generations(), [3, 3, 3]);
}

#[test]
fn a_change_of_the_count_alone_needs_no_rollout() {
    let mut it = Story::new(3);
    it.same.insert(1);
    assert_eq!(it.step(), [1, 2, 3]);
    assert_eq!(it.record, None);

    let mut it = Story::new(3);
    it.step();
    it.obey();
    it.pass(3600);
    it.apply();
    it.same.insert(2);
    assert_eq!(it.step(), [1, 2], "one is lifted, one is changed");
    it.pass(1);
    assert_eq!(it.step(), NONE);
    assert_eq!(it.state(), Some(RolloutState::Updating));
    it.obey();
    it.pass(5);
    it.run();
    assert_eq!(it.generations(), [3, 3, 3]);
}

#[test]
fn a_move_long_after_the_change_is_no_failure() {
    let mut it = Story::new(3);
    it.policy.delay = Some(GoDuration::from_secs(3600));
    it.step();
    it.obey();
    it.pass(600);
    let moved = it.replicas.get_mut(&1).unwrap();
    moved.assigned = it.now;
    moved.status = None;
    it.pass(3600);
    it.step();
    assert_eq!(it.state(), Some(RolloutState::Updating));
}

#[test]
fn the_loss_of_the_only_node_completes_no_release() {
    let mut it = Story::new(1);
    assert_eq!(it.step(), [1]);
    it.replicas.get_mut(&1).unwrap().reachable = false;
    it.step();
    assert_eq!(it.state(), Some(RolloutState::Updating));
}

#[test]
fn an_unscheduled_replica_does_not_block_the_others() {
    let mut it = Story::new(2);
    it.replicas.get_mut(&1).unwrap().reachable = false;
    assert_eq!(it.step(), [1, 2]);
    it.obey();
    it.pass(5);
    it.step();
    assert_eq!(it.state(), Some(RolloutState::Completed));
}

#[test]
fn a_replica_moved_after_its_monitor_time_does_not_delay_completion() {
    let mut it = Story::new(1);
    assert_eq!(it.step(), [1]);
    // There was no leader for a while, and the new leader first moves the replica.
    it.pass(600);
    it.replicas.get_mut(&1).unwrap().assigned = it.now;
    it.pass(120);
    it.set(1, 2, ReplicaState::Backoff);
    it.step();
    assert_eq!(it.state(), Some(RolloutState::Completed));
}

#[test]
fn a_job_that_times_out_leaves_all_replicas_in_their_release() {
    let mut story = Story::new(2);
    story.jobs = AwaitedJobs::Waiting(Some(Duration::from_secs(30)), String::new());
    for state in [RolloutState::Updating, RolloutState::Paused, RolloutState::Paused] {
        assert_eq!((story.step(), story.state()), (vec![], Some(state)));
        story.pass(31);
    }
    story.jobs = AwaitedJobs::Done;
    assert_eq!(story.step(), [1]);
}

#[test]
fn without_a_check_only_the_first_replica_must_survive_before_the_next() {
    for crashes in [true, false] {
        let mut story = Story { is_unchecked: true, ..Story::new(3) };
        assert_eq!(story.step(), [1]);
        story.obey();
        story.pass(4);
        assert_eq!(story.step(), NONE);
        if crashes {
            story.set(1, 2, ReplicaState::Dead);
        }
        story.pass(1);
        for next in [2, 3] {
            assert_eq!(story.step(), Vec::from_iter((!crashes).then_some(next)));
            story.obey();
        }
    }
}
