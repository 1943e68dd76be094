//! Reconciles Raft membership with the member records.

use std::{collections::BTreeSet, time::Duration};

use jiff::Timestamp;
use smr_membership::{Change, voters};
use smr_placement::{Nodes, RaftMembers};
use smr_store::{Error, Member, MemberStatus};
use tokio::time::MissedTickBehavior;

use crate::{disk_space, error::ControllerError, term::Term};

/// Maximum log lag, in entries, for a learner to be promoted.
const MAX_PROMOTION_LAG: u64 = 1000;
/// Maximum back-off after a failed change.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// The next change to make.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Task {
    /// Update a member's peer address.
    Address(Member),
    Change(Change),
}

/// Runs until the term is over.
pub(crate) async fn run(term: Term) -> Result<(), ControllerError> {
    let Some(mut nodes) = term.wait_for_nodes().await else { return Ok(()) };
    let period = term.options.settings.voters_interval;
    let mut tick = tokio::time::interval(period);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // A previous leader may have left a membership change half done; setting the same voters again
    // completes it.
    let status = term.store().status();
    if status.voters.len() > 1 {
        let known = term.store().set_voters(status.voters.into_iter().collect());
        if let Err(error) = known.await {
            tracing::debug!(%error, "failed to confirm the voters");
        }
    }
    let mut delay = period;
    loop {
        tokio::select! {
            changed = nodes.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
            }
            _ = tick.tick() => disk_space::transfer_if_disk_full(&term).await,
        }
        loop {
            let known = nodes.borrow_and_update().clone();
            let Some(task) = next(&term, &known) else { break };
            match execute(&term, &task, &known).await {
                Ok(()) => delay = period,
                Err(Error::Stopped) => return Ok(()),
                Err(error) => {
                    tracing::warn!(?task, %error, "failed to change Raft membership");
                    // Retry immediately if the records change.
                    let _ = tokio::time::timeout(delay, nodes.changed()).await;
                    delay = (delay * 2).min(MAX_RETRY_DELAY);
                }
            }
        }
    }
}

fn next(term: &Term, nodes: &Nodes) -> Option<Task> {
    let known = term.store().members_status();
    let address_changed = |status: &&MemberStatus| {
        nodes
            .members
            .get(&status.id)
            .is_some_and(|member| !member.peer.is_empty() && member.peer != status.address)
    };
    if let Some(status) = known.iter().find(address_changed) {
        let address = nodes.members[&status.id].peer.clone();
        return Some(Task::Address(Member { id: status.id, address }));
    }
    let mut raft = RaftMembers::default();
    for status in known {
        if status.voter { &mut raft.voters } else { &mut raft.learners }.insert(status.id);
        if status.matched.is_some() && status.lag.is_some_and(|lag| lag <= MAX_PROMOTION_LAG) {
            raft.caught_up.insert(status.id);
        }
    }
    let it = nodes.membership_state(term.control().node_id(), raft)?;
    let settings = term.options.settings.membership_of(nodes);
    voters(Timestamp::now(), &settings, &it).map(Task::Change)
}

async fn execute(term: &Term, task: &Task, nodes: &Nodes) -> Result<(), Error> {
    let store = term.store();
    match task {
        Task::Address(member) => store.set_address(member.clone()).await,
        Task::Change(Change::AddLearner(id)) => {
            let address = nodes.members.get(id).map(|it| it.peer.clone()).unwrap_or_default();
            tracing::info!(node.id = id, %address, "adding node as a Raft learner");
            store.begin_learner(Member { id: *id, address }).await
        }
        Task::Change(Change::SetVoters(voters)) => {
            tracing::info!(voters = ?voters, "changing voters");
            store.set_voters(voters.clone()).await?;
            record_voters(term, voters).await;
            Ok(())
        }
        Task::Change(Change::Remove(id)) => {
            tracing::info!(node.id = id, "removing node from Raft membership");
            store.remove_member(*id).await
        }
        Task::Change(Change::Transfer(id)) => {
            tracing::info!(node.id = id, "transferring leadership before this node is demoted");
            store.transfer(*id).await
        }
    }
}

async fn record_voters(term: &Term, voters: &BTreeSet<u64>) {
    let names: Vec<String> = voters.iter().map(|id| term.name_of(*id)).collect();
    let me = term.control().node_name().to_owned();
    term.record_event("voters_changed", &me, format!("voters are {}", names.join(", "))).await;
}
