//! A set of three members under applies, drains, moves, restarts and rebalancing, with the real placement
//! controller and the real plans.
//!
//! The leader, the users and the nodes all act late, so each may decide without knowing what another has
//! just decided. A seed chooses between one service and three, and whether the members have data.

mod leader;
mod nodes;
mod users;

use smr_keyspace::OBJECTS;
use smr_model::ReplicaKey;
use smr_state::Txn;

use self::{leader::Leader, nodes::Nodes, users::Users};
use crate::{Check, Failure, Options, plain_keyspace::Keyspace, random::Random};

const GROUP: &str = "shop";
/// How many seconds a decision may take to commit, and a node to act on it.
const MAX_DELAY: u64 = 2;
/// More than enough for a rollout, and the deadline of a broken one before it.
const CALM_SECONDS: u64 = 300;

/// How often working members were stopped on purpose.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemberStops {
    /// By rollouts.
    pub rollouts: u32,
    /// By drains.
    pub drains: u32,
    /// By moves of their data.
    pub moves: u32,
    /// By restarts.
    pub restarts: u32,
    /// By rebalancing.
    pub rebalancing: u32,
}

struct Model {
    keyspace: Keyspace,
    random: Random,
    members: Vec<ReplicaKey>,
    /// The transactions that were decided, each with the second of its commit.
    proposals: Vec<(u64, Txn)>,
}

impl Model {
    fn propose(&mut self, txn: Txn) -> u64 {
        let due = self.keyspace.second + self.random.between(0, MAX_DELAY);
        self.proposals.push((due, txn));
        due
    }

    fn commit_due(&mut self) {
        let now = self.keyspace.second;
        for (_, txn) in self.proposals.extract_if(.., |(due, _)| *due <= now) {
            self.keyspace.commit(txn);
        }
    }
}

/// Runs one seed for `steps` seconds, and then repairs and removes the set.
///
/// # Errors
/// Fails if two members are stopped at once, or if the rule blocks the repair or the removal.
pub fn members(options: &Options) -> Result<MemberStops, Failure> {
    let mut random = Random::new(options.seed);
    let is_one_service = random.chance(500);
    let member = |index: u32| {
        if is_one_service {
            ReplicaKey::new(GROUP, "etcd", index)
        } else {
            ReplicaKey::new(GROUP, format!("etcd{index}"), 1)
        }
    };
    let members = (1..=3).map(member).collect();
    let mut model = Model { keyspace: Keyspace::default(), random, members, proposals: Vec::new() };

    let mut users = Users::new(&mut model, options.bug);
    let (mut leader, mut nodes) = (Leader::new(&model), Nodes::default());
    let mut run =
        |model: &mut Model, nodes: &mut Nodes, users: &mut Users, seconds: u64, is_calm: bool| {
            (0..seconds).try_for_each(|_| {
                model.keyspace.second += 1;
                if !is_calm {
                    users.act(model);
                }
                if model.random.chance(5) {
                    leader.lose_memory(model);
                }
                leader.decide(model, users);
                model.commit_due();
                nodes.act(model, users)
            })
        };
    let stuck =
        |message: &str| Err(Failure { check: Check::MembersUnblocked, message: message.into() });

    run(&mut model, &mut nodes, &mut users, options.steps, false)?;

    users.repair(&mut model);
    run(&mut model, &mut nodes, &mut users, CALM_SECONDS, true)?;
    if !nodes.all_serve(&model, users.generation()) {
        return stuck("a good generation has not replaced all members");
    }

    users.apply(&mut model, true);
    run(&mut model, &mut nodes, &mut users, CALM_SECONDS, true)?;
    for member in model.members.clone() {
        model.keyspace.commit(Txn::new().then(OBJECTS.key(member.object()).delete()));
    }
    run(&mut model, &mut nodes, &mut users, 4 * MAX_DELAY, true)?;
    if !nodes.is_empty() {
        return stuck("a set with a broken member cannot be removed");
    }
    Ok(nodes.stops)
}
