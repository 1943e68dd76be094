//! The failure detector with broken links between nodes.

use proptest::prelude::*;

use super::*;

const LEADER: u64 = 1;
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// A simulated cluster around a leader.
struct World {
    detector: FailureDetector,
    nodes: BTreeMap<u64, MemberState>,
    now: Duration,
    settings: Settings,
    /// Pairs without a link, the smaller id first.
    cut: BTreeSet<(u64, u64)>,
    dead: BTreeSet<u64>,
    /// Nodes that answer everything but pings.
    mute: BTreeSet<u64>,
    /// How many of the leader's next reachability checks fail although the link works.
    stalled_checks: u32,
    /// Targets of all leadership transfers, in order.
    heirs: Vec<u64>,
}

impl World {
    fn new(nodes: u64) -> Self {
        let ready = MemberState { health: Some(Health::Ready), ..MemberState::default() };
        let nodes: BTreeMap<_, _> = (1..=nodes).map(|id| (id, ready)).collect();
        let now = Duration::from_secs(100);
        let mut detector = FailureDetector::new(LEADER, now);
        detector.set_members(now, &nodes);
        let settings = Settings::default();
        let (cut, dead, mute) = Default::default();
        Self {
            detector,
            nodes,
            now,
            settings,
            cut,
            dead,
            mute,
            stalled_checks: 0,
            heirs: Vec::new(),
        }
    }

    fn reaches(&self, from: u64, to: u64) -> bool {
        let lives = |id| !self.dead.contains(&id);
        lives(from) && lives(to) && !self.cut.contains(&(from.min(to), from.max(to)))
    }

    /// Returns the nodes that `from` reaches, including itself.
    fn reached_by(&self, from: u64) -> BTreeSet<u64> {
        self.nodes.keys().copied().filter(|to| self.reaches(from, *to)).collect()
    }

    fn answer(&mut self, question: Check) -> CheckResult {
        let probed = |is_reached| {
            let result = if is_reached { PingResult::Reached } else { PingResult::Unreachable };
            CheckResult::Probed(result)
        };
        match question {
            Check::Ping(node) if self.reaches(LEADER, node) && !self.mute.contains(&node) => {
                CheckResult::Pong { disk_stalled: Duration::ZERO }
            }
            Check::Reach(_) if self.stalled_checks > 0 => {
                self.stalled_checks -= 1;
                probed(false)
            }
            Check::Reach(node) => probed(self.reaches(LEADER, node)),
            Check::IndirectPing { via, target } if self.reaches(LEADER, via) => {
                probed(self.reaches(via, target))
            }
            Check::Ping(_) | Check::IndirectPing { .. } => CheckResult::None,
        }
    }

    fn second(&mut self) {
        let pings = self.detector.ping().into_iter().map(Step::Send);
        self.carry_out(pings.collect());
        for _ in 0..10 {
            self.now += LOOK_EVERY;
            self.detector.set_members(self.now, &self.nodes);
            let is_settled = self.detector.is_settled();
            let steps = self.detector.evaluate(self.now, &self.settings, |_| true);
            assert!(!is_settled || steps.is_empty(), "the driver would have skipped {steps:?}");
            self.carry_out(steps);
        }
    }

    fn carry_out(&mut self, mut steps: Vec<Step>) {
        while let Some(step) = steps.pop() {
            match step {
                Step::Send(Request { id, check: question }) => {
                    let answer = self.answer(question);
                    steps.extend(self.detector.record_response(self.now, id, answer));
                }
                Step::Down { node, cause, .. } => self.write(node, Health::Down, Some(cause)),
                Step::Ready { node } => self.write(node, Health::Ready, None),
                Step::TransferLeadership { to } => {
                    self.heirs.push(to);
                    self.detector.transfer_finished(self.now, false);
                }
            }
        }
    }

    fn write(&mut self, node: u64, verdict: Health, cause: Option<DownCause>) {
        self.detector.health_written(node, verdict, cause);
        let down_by_engine = cause == Some(DownCause::Engine);
        let standing = MemberState { health: Some(verdict), down_by_engine, ..self.nodes[&node] };
        self.nodes.insert(node, standing);
    }

    fn seconds(&mut self, count: u32) {
        (0..count).for_each(|_| self.second());
    }

    fn down(&self) -> Vec<u64> {
        let is_down =
            |(id, it): (&u64, &MemberState)| (it.health == Some(Health::Down)).then_some(*id);
        self.nodes.iter().filter_map(is_down).collect()
    }
}

#[test]
fn a_joining_node_is_not_silent_since_the_start_of_the_term() {
    // With one node, nobody can confirm the silence. With three, the others do.
    for size in [1, 3] {
        let (mut it, new) = (World::new(size), size + 1);
        it.seconds(60);
        it.nodes.insert(new, MemberState::default());
        it.dead.insert(new);
        it.seconds(4);
        assert!(it.down().is_empty(), "it is still starting");
        it.seconds(7);
        assert_eq!(it.down(), [new]);
    }
}

#[test]
fn a_restart_ends_the_silence_of_a_node_but_a_crash_loop_does_not() {
    let mut world = World::new(3);
    world.seconds(10);
    world.dead.insert(3);
    world.seconds(3);
    let mut restart_every_second = |count| {
        for _ in 0..count {
            world.nodes.get_mut(&3).unwrap().epoch += 1;
            world.second();
        }
        world.down()
    };
    assert!(restart_every_second(4).is_empty());
    assert_eq!(restart_every_second(2), [3]);
}

#[test]
fn a_leader_missing_a_link_transfers_leadership_to_a_node_that_has_it() {
    let mut it = World::new(3);
    it.seconds(10);
    assert!(it.heirs.is_empty());
    it.cut.insert((1, 3));
    it.seconds(7);
    assert_eq!((&*it.heirs, &*it.down()), (&[2][..], &[][..]));
    // The transfer failed and there is no other candidate, so it is retried after a delay.
    it.seconds(5);
    assert_eq!(it.heirs, [2]);
    it.seconds(10);
    assert_eq!(it.heirs, [2, 2]);
}

#[test]
fn an_unresponsive_node_does_not_trigger_a_leadership_transfer() {
    let mut it = World::new(3);
    it.mute.insert(3);
    it.stalled_checks = 2;
    it.seconds(60);
    assert_eq!(it.stalled_checks, 0);
    assert!(it.heirs.is_empty() && it.down().is_empty());
}

#[test]
fn a_dead_node_is_down_until_it_answers() {
    let mut it = World::new(3);
    it.dead.insert(3);
    it.seconds(7);
    assert_eq!(it.down(), [3]);
    it.dead.clear();
    it.seconds(4);
    assert!(it.heirs.is_empty() && it.down().is_empty());
}

#[test]
fn a_late_response_is_ignored() {
    let mut it = World::new(3);
    let pings = it.detector.ping();
    assert_eq!((pings.len(), it.detector.ping()), (2, vec![]));
    let late = pings[0].id;
    it.detector.record_response(it.now, late, CheckResult::None);
    let before = it.detector.observations.clone();
    it.detector.record_response(it.now, late, CheckResult::Pong { disk_stalled: Duration::ZERO });
    assert_eq!(it.detector.observations, before);
}

#[test]
fn silence_while_no_node_was_reachable_does_not_count() {
    let mut it = World::new(3);
    it.dead.insert(3);
    it.seconds(3);
    it.now += Duration::from_secs(60);
    it.seconds(2);
    assert!(it.down().is_empty());
    it.seconds(5);
    assert_eq!(it.down(), [3]);
}

proptest! {
    /// For any set of broken links, the transfer target reaches strictly more nodes than the
    /// leader.
    #[test]
    fn the_transfer_target_reaches_more_nodes_than_the_leader(
        nodes in 3_u64..7,
        cut in proptest::collection::btree_set((1_u64..7, 1_u64..7), 0..8),
        dead in proptest::option::of(2_u64..7),
    ) {
        let mut it = World::new(nodes);
        it.seconds(5);
        it.cut = cut.into_iter().filter(|(one, two)| one < two).collect();
        it.dead = dead.into_iter().collect();
        it.seconds(30);
        let own = it.reached_by(LEADER);
        for heir in &it.heirs {
            let reached = it.reached_by(*heir);
            prop_assert!(reached.is_superset(&own) && reached != own, "{heir}: {reached:?}, {own:?}");
        }
    }
}
