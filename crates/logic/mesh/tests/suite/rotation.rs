//! Property tests of key rotation, with crashes at any step and peers that apply changes late.

use std::{collections::BTreeSet, time::Duration};

use proptest::prelude::*;
use smr_mesh::{
    PublicKey,
    rotation::{AnnouncedKeys, OLD_KEY_GRACE, OwnKeys, PeerProgress, Step, step},
};

fn key(number: u8) -> PublicKey {
    PublicKey([number; 32])
}

/// A rotating node, the keyspace, and one peer.
struct World {
    /// The keys on disk.
    keys: OwnKeys,
    /// The lease in the keyspace, with its revision.
    lease: (AnnouncedKeys, u64),
    /// The keys last set on the node's device; `None` while the node is down.
    device: Option<(PublicKey, Option<PublicKey>)>,
    /// The lease that the peer has applied.
    heard: (AnnouncedKeys, u64),
    made: u8,
    waited: Duration,
    finished: u32,
}

/// The next action.
#[derive(Debug, Clone, Copy)]
enum Act {
    /// The node performs its next step.
    Go,
    /// The node performs its next step and crashes before updating its device.
    GoAndCrash,
    Crash,
    Hear,
    Wait,
}

impl World {
    fn new() -> Self {
        let lease = (AnnouncedKeys::only(key(1)), 1);
        let mut world = Self {
            keys: OwnKeys { first: key(1), second: None },
            lease,
            device: None,
            heard: lease,
            made: 1,
            waited: Duration::ZERO,
            finished: 0,
        };
        world.start();
        world
    }

    /// Starts the node, which rewrites its lease as on every start.
    fn start(&mut self) {
        let kept = self.keys.announcement_to_keep(Some(&self.lease.0));
        self.announce(kept);
        self.waited = Duration::ZERO;
        self.device = Some(self.keys.device_keys(&self.lease.0));
    }

    fn announce(&mut self, announced: AnnouncedKeys) {
        if announced != self.lease.0 {
            self.lease = (announced, self.lease.1 + 1);
            self.waited = Duration::ZERO;
        }
    }

    fn go(&mut self, due: bool, crash: bool) {
        if self.device.is_none() {
            self.start();
            return;
        }
        let behind = usize::from(self.heard.1 < self.lease.1);
        let audience = PeerProgress { behind, foreign: false, waited: self.waited };
        match step(&self.keys, &self.lease.0, due, &audience) {
            Step::Wait => {}
            Step::GenerateKey => {
                self.made += 1;
                self.keys.second = Some(key(self.made));
            }
            Step::Announce(announced) => self.announce(announced),
            Step::Finish => {
                self.keys = OwnKeys { first: self.keys.second.unwrap(), second: None };
                self.finished += 1;
            }
        }
        self.device = (!crash).then(|| self.keys.device_keys(&self.lease.0));
    }

    fn act(&mut self, act: Act, due: bool) {
        match act {
            Act::Go => self.go(due, false),
            Act::GoAndCrash => self.go(due, true),
            Act::Crash => self.device = None,
            Act::Hear => self.heard = self.lease,
            Act::Wait => self.waited += OLD_KEY_GRACE,
        }
    }

    fn check(&self) {
        let disk: BTreeSet<PublicKey> =
            std::iter::once(self.keys.first).chain(self.keys.second).collect();
        let reported = |lease: &AnnouncedKeys| -> BTreeSet<PublicKey> {
            std::iter::once(lease.in_use).chain(lease.next).chain(lease.previous).collect()
        };
        assert!(reported(&self.lease.0).is_subset(&disk), "what is announced is on disk");
        let Some((current, other)) = self.device else { return };
        let accepted: BTreeSet<PublicKey> = std::iter::once(current).chain(other).collect();
        assert!(accepted.contains(&self.heard.0.in_use), "what the other one sends by is accepted");
        assert!(reported(&self.heard.0).contains(&current), "what the node sends by is accepted");
    }
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let act = prop_oneof![
        6 => Just(Act::Go),
        1 => Just(Act::GoAndCrash),
        1 => Just(Act::Crash),
        3 => Just(Act::Hear),
        2 => Just(Act::Wait),
    ];
    proptest::collection::vec(act, 0..80)
}

proptest! {
    #[test]
    fn both_sides_understand_each_other_at_every_instant(acts in acts()) {
        let mut world = World::new();
        for act in acts {
            world.act(act, true);
            world.check();
        }
        // A started rotation completes, and no trace of the previous key remains.
        for _ in 0..20 {
            for act in [Act::Go, Act::Hear, Act::Wait] {
                world.act(act, false);
                world.check();
            }
        }
        prop_assert_eq!(world.keys, OwnKeys { first: key(world.made), second: None });
        prop_assert_eq!(world.lease.0, AnnouncedKeys::only(key(world.made)));
        prop_assert_eq!(world.device, Some((key(world.made), None)));
        prop_assert_eq!(world.heard.0, world.lease.0);
    }
}

#[test]
fn a_key_changes_only_when_that_is_due() {
    let mut world = World::new();
    for _ in 0..9 {
        world.act(Act::Go, false);
    }
    assert_eq!((world.made, world.finished), (1, 0));
    for _ in 0..9 {
        world.act(Act::Go, world.finished == 0);
        world.act(Act::Hear, true);
        world.act(Act::Wait, true);
    }
    assert_eq!((world.made, world.finished), (2, 1));
}
