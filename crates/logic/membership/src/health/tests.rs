//! Health decisions, simulated second by second.

use proptest::prelude::*;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A simulated cluster with node 1 as leader.
struct Story {
    seen: Observations,
    now: Duration,
    settings: Settings,
    /// Nodes that do not answer the leader.
    silent: Vec<u64>,
    /// Nodes that answer no other node.
    dead: Vec<u64>,
    /// Nodes that report an unresponsive engine.
    away: Vec<u64>,
}

impl Story {
    fn new(nodes: u64) -> Self {
        let leading_since = SECOND * 100;
        let nodes = (1..=nodes)
            .map(|id| (id, Observation { health: Some(Health::Ready), ..Default::default() }))
            .collect();
        let seen = Observations { me: 1, leading_since, nodes };
        let settings = Settings::default();
        Self {
            seen,
            now: leading_since,
            settings,
            silent: Vec::new(),
            dead: Vec::new(),
            away: Vec::new(),
        }
    }

    /// Simulates one second of pings, decisions and indirect pings. Returns the health changes.
    fn second(&mut self) -> Vec<Action> {
        self.now += SECOND;
        for (id, it) in &mut self.seen.nodes {
            let answered = !self.silent.contains(id) && !self.dead.contains(id);
            it.engine_down_since =
                self.away.contains(id).then(|| it.engine_down_since.unwrap_or(self.now));
            if *id != self.seen.me {
                it.record_ping(self.now, answered);
            }
        }
        let mut given = Vec::new();
        loop {
            let actions = decide(self.now, &self.settings, &self.seen);
            let mut asked = false;
            for action in actions {
                match &action {
                    Action::PingVia { target, via } => {
                        asked = true;
                        let result = if self.dead.contains(via) {
                            PingResult::NoAnswer
                        } else if self.dead.contains(target) {
                            PingResult::Unreachable
                        } else {
                            PingResult::Reached
                        };
                        let it = self.seen.nodes.get_mut(target).unwrap();
                        it.record_indirect_ping(self.now, *via);
                        it.record_result(self.now, *via, result);
                    }
                    Action::Down { node, cause, .. } => {
                        let it = self.seen.nodes.get_mut(node).unwrap();
                        it.health = Some(Health::Down);
                        it.down_by_engine = *cause == DownCause::Engine;
                        given.push(action);
                    }
                    Action::Ready { node } => {
                        self.seen.nodes.get_mut(node).unwrap().health = Some(Health::Ready);
                        given.push(action);
                    }
                }
            }
            if !asked {
                return given;
            }
        }
    }

    fn seconds(&mut self, count: u32) -> Vec<Action> {
        (0..count).flat_map(|_| self.second()).collect()
    }
}

fn down(actions: &[Action]) -> Vec<u64> {
    let node = |action: &Action| match action {
        Action::Down { node, .. } => Some(*node),
        _ => None,
    };
    actions.iter().filter_map(node).collect()
}

#[test]
fn a_silent_node_is_down_once_a_second_node_confirms() {
    let mut it = Story::new(3);
    assert_eq!(it.seconds(20), []);
    it.dead = vec![3];
    assert_eq!(it.seconds(4), []);
    let given = it.second();
    assert_eq!(
        given,
        [Action::Down {
            node: 3,
            cause: DownCause::Silence,
            message: "no response for 5 s; node 2 cannot reach it either".to_owned()
        }]
    );
    assert_eq!(it.seconds(60), []);
}

#[test]
fn a_node_that_others_reach_stays() {
    let mut it = Story::new(3);
    it.seconds(10);
    it.silent = vec![3];
    assert_eq!(it.seconds(120), []);
    it.dead = vec![3];
    assert_eq!(down(&it.seconds(12)), [3], "a result is good for a while only");
}

#[test]
fn nodes_that_reach_more_peers_become_leader_candidates() {
    let mut it = Story::new(4);
    it.seconds(10);
    let others = |it: &Story| leader_candidates(it.now, &it.settings, &it.seen);
    assert_eq!(others(&it), BTreeMap::new());
    it.silent = vec![3];
    it.seconds(4);
    assert_eq!(others(&it), BTreeMap::new(), "not yet");
    it.seconds(2);
    let both = BTreeMap::from([2, 4].map(|via| (via, BTreeSet::from([3]))));
    assert_eq!(others(&it), both);
    assert_eq!(responsive_nodes(it.now, &it.settings, &it.seen), BTreeSet::from([2, 4]));
    it.seconds(60);
    assert_eq!(others(&it), both, "as long as it lasts");
    it.silent.clear();
    it.second();
    assert_eq!(others(&it), BTreeMap::new());
    it.dead = vec![3];
    it.seconds(60);
    assert_eq!(others(&it), BTreeMap::new(), "nobody reaches it");
}

#[test]
fn an_isolated_leader_marks_no_node_down() {
    let mut it = Story::new(4);
    it.seconds(10);
    it.silent = vec![2, 3, 4];
    assert_eq!(it.seconds(120), []);
}

#[test]
fn a_new_leader_waits_before_marking_nodes_down() {
    let mut it = Story::new(3);
    it.dead = vec![3];
    assert_eq!(it.seconds(3), []);
    assert_eq!(down(&it.seconds(2)), [3], "it was silent before, or there were no new leader");
}

#[test]
fn the_only_other_node_gets_twice_the_time() {
    let mut it = Story::new(2);
    it.seconds(10);
    it.dead = vec![2];
    assert_eq!(it.seconds(9), []);
    assert_eq!(down(&it.second()), [2]);
}

#[test]
fn a_flapping_node_stays_down_until_it_is_steady() {
    let mut it = Story::new(3);
    it.seconds(10);
    it.dead = vec![3];
    assert_eq!(down(&it.seconds(5)), [3]);
    for round in 0..20 {
        it.dead = if round % 3 == 2 { vec![3] } else { Vec::new() };
        assert_eq!(it.second(), [], "round {round}");
    }
    it.dead.clear();
    assert_eq!(it.seconds(3), [Action::Ready { node: 3 }]);
}

#[test]
fn a_node_without_a_verdict_gets_one() {
    let mut it = Story::new(3);
    for node in it.seen.nodes.values_mut() {
        node.health = None;
    }
    let ready = |node| Action::Ready { node };
    assert_eq!(it.seconds(6), [ready(1), ready(2), ready(3)]);
    let mut it = Story::new(3);
    it.seen.nodes.get_mut(&3).unwrap().health = None;
    it.dead = vec![3];
    assert_eq!(down(&it.seconds(10)), [3]);
}

#[test]
fn a_witness_that_dies_is_replaced_by_another() {
    let mut it = Story::new(5);
    it.seconds(10);
    it.dead = vec![3, 4];
    assert_eq!(down(&it.seconds(6)), [3, 4]);
}

#[test]
fn a_probe_in_progress_is_not_repeated() {
    let mut it = Story::new(4);
    it.seconds(10);
    it.now += SECOND * 3;
    for id in [2, 3] {
        it.seen.nodes.get_mut(&id).unwrap().record_ping(it.now, true);
    }
    let ask = |via| Action::PingVia { target: 4, via };
    assert_eq!(decide(it.now, &it.settings, &it.seen), [ask(2), ask(3)]);
    let silent = it.seen.nodes.get_mut(&4).unwrap();
    silent.record_indirect_ping(it.now, 2);
    silent.record_indirect_ping(it.now, 3);
    assert_eq!(decide(it.now, &it.settings, &it.seen), []);
}

proptest! {
    /// A responding node is never marked down, and a dead one is whenever another node can confirm
    /// it.
    #[test]
    fn verdicts_are_eventually_correct(
        nodes in 3u64..8,
        dead in proptest::collection::btree_set(2u64..8, 0..4),
        before in 0u32..30,
    ) {
        let mut it = Story::new(nodes);
        let mut given = it.seconds(before);
        it.dead = dead.iter().copied().filter(|id| *id <= nodes).collect();
        given.extend(it.seconds(30));
        let mut called = down(&given);
        called.sort_unstable();
        let anybody = (it.dead.len() as u64) < nodes - 1;
        prop_assert_eq!(called, if anybody { it.dead.clone() } else { Vec::new() });
        it.dead.clear();
        let back = it.seconds(30);
        prop_assert!(it.seen.nodes.values().all(|it| it.health == Some(Health::Ready)), "{:?}", back);
    }

    /// Isolated ping losses do not change a node's health.
    #[test]
    fn single_losses_do_not_matter(lost in proptest::collection::vec(2u64..6, 100)) {
        let mut it = Story::new(5);
        it.seconds(6);
        for node in lost {
            it.silent = vec![node];
            prop_assert_eq!(it.second(), []);
            it.silent.clear();
            prop_assert_eq!(it.second(), []);
        }
    }
}

#[test]
fn a_node_long_without_its_engine_is_down_while_others_have_theirs() {
    let mut it = Story::new(3);
    it.seconds(10);
    it.away = vec![1, 3];
    assert_eq!(it.seconds(30), []);
    let message = "its container engine has not answered for 30 s".to_owned();
    let gone = |node| Action::Down { node, cause: DownCause::Engine, message: message.clone() };
    assert_eq!(it.second(), [gone(1), gone(3)]);
    assert_eq!(it.seconds(60), []);
    it.away = vec![3];
    assert_eq!(it.second(), [Action::Ready { node: 1 }]);
    // The cause changes to silence, then back to the engine.
    it.dead = vec![3];
    assert_eq!(down(&it.seconds(10)), [3]);
    assert!(!it.seen.nodes[&3].down_by_engine);
    it.dead.clear();
    assert_eq!(down(&it.seconds(3)), [3]);
    assert!(it.seen.nodes[&3].down_by_engine);
    it.away.clear();
    assert_eq!(it.second(), [Action::Ready { node: 3 }]);
    assert_eq!(it.seconds(60), []);
}

#[test]
fn no_node_is_marked_down_when_no_node_has_an_engine() {
    for nodes in 1..=3 {
        let mut it = Story::new(nodes);
        it.seconds(10);
        it.away = (1..=nodes).collect();
        assert_eq!(it.seconds(120), []);
    }
}

#[test]
fn a_node_with_a_stalled_disk_is_down_until_it_recovers() {
    let mut it = Story::new(3);
    it.seconds(10);
    let stall = |it: &mut Story, seconds| {
        it.seen.nodes.get_mut(&3).unwrap().disk_stalled = SECOND * seconds;
    };
    stall(&mut it, 4);
    assert_eq!(it.second(), [], "a slow disk is none that is gone");
    stall(&mut it, 5);
    let message = "its disk has not responded for 5 s".to_owned();
    assert_eq!(it.second(), [Action::Down { node: 3, cause: DownCause::Disk, message }]);
    assert_eq!(it.seconds(60), []);
    stall(&mut it, 0);
    assert_eq!(it.second(), [Action::Ready { node: 3 }]);
    assert_eq!(it.seconds(60), []);
}
