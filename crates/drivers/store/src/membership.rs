//! Cluster membership: members, voters and replication progress. Only the leader makes changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::{
    BasicNode, ChangeMembers,
    error::{ClientWriteError, ForwardToLeader, RaftError},
};
use tokio::time::{Instant, timeout};

use crate::{Error, Member, MemberStatus, NodeId, Store};

/// Maximum lag, in entries, at which a member counts as caught up.
const MAX_CAUGHT_UP_LAG: u64 = 1000;
/// Multiplier of the progress timeout for a member that still responds.
const INSTALL_TIMEOUT_FACTOR: u32 = 6;

impl Store {
    /// Returns the members known to this node with their addresses, sorted by ID.
    pub fn members(&self) -> Vec<Member> {
        let Ok(inner) = self.inner() else { return Vec::new() };
        let membership = inner.raft.server_metrics().borrow().membership_config.clone();
        let nodes = membership.membership().nodes();
        nodes.map(|(id, node)| Member { id: *id, address: node.addr.clone() }).collect()
    }

    /// Returns the status of all members. Replication progress is available only on the leader; the
    /// last contact is as observed by this node.
    pub fn members_status(&self) -> Vec<MemberStatus> {
        let Ok(inner) = self.inner() else { return Vec::new() };
        let metrics = inner.raft.metrics().borrow().clone();
        let last = metrics.last_log_index;
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let status = |(id, node): (&NodeId, &BasicNode)| {
            let me = *id == inner.cluster.node_id;
            let contact = inner.cluster.contact(*id);
            let progress = metrics.replication.as_ref();
            let matched = progress.and_then(|all| *all.get(id)?).map(|id| id.index);
            let matched = if me { last } else { matched };
            MemberStatus {
                id: *id,
                address: node.addr.clone(),
                voter: voters.contains(id),
                matched,
                lag: progress.map(|_| {
                    let entries = |index: Option<u64>| index.map_or(0, |index| index + 1);
                    entries(last).saturating_sub(entries(matched))
                }),
                last_contact: match contact.last_ack {
                    _ if me => Some(Duration::ZERO),
                    at => at.map(|at| at.elapsed()),
                },
                snapshot: contact.snapshot,
            }
        };
        membership.nodes().map(status).collect()
    }

    /// Adds a learner and waits until it has nearly caught up. If the member already exists,
    /// updates its address. Idempotent.
    ///
    /// # Errors
    ///
    /// [`Error::NotLeader`], [`Error::NoQuorum`], [`Error::Membership`] while another change is in
    /// progress, [`Error::Unknown`] if the change itself timed out, and [`Error::Unreachable`] if
    /// the member does not respond for [`Options::propose_timeout`](crate::Options). In the last
    /// case it remains a member and catches up once it responds.
    pub async fn add_learner(&self, member: Member) -> Result<(), Error> {
        let id = member.id;
        self.begin_learner(member).await?;
        if id == self.inner()?.cluster.node_id {
            return Ok(());
        }
        let inner = self.inner()?;
        let mut silent_since = Instant::now();
        let mut best = None;
        loop {
            self.leader_term()?;
            let all = self.members_status();
            let Some(status) = all.into_iter().find(|status| status.id == id) else {
                return Err(Error::Membership);
            };
            if status.matched.is_some() && status.lag.is_some_and(|lag| lag <= MAX_CAUGHT_UP_LAG) {
                return Ok(());
            }
            let progress = (status.matched, status.snapshot.map(|snapshot| snapshot.sent));
            let alive =
                status.last_contact.is_some_and(|age| age <= inner.cluster.leader_timeout());
            if best != Some(progress) {
                best = Some(progress);
                silent_since = Instant::now();
            }
            // Installing a snapshot is slow and reports no progress.
            let limit =
                inner.cluster.propose_timeout * if alive { INSTALL_TIMEOUT_FACTOR } else { 1 };
            if silent_since.elapsed() > limit {
                return Err(Error::Unreachable { id });
            }
            let mut metrics = inner.raft.data_metrics();
            metrics.mark_unchanged();
            let _ = timeout(inner.cluster.heartbeat, metrics.changed()).await;
        }
    }

    /// Adds a learner and returns once the change is committed, without waiting for it to catch up.
    /// [`members_status`](Self::members_status) reports its progress. Errors as for
    /// [`add_learner`](Self::add_learner).
    pub async fn begin_learner(&self, member: Member) -> Result<(), Error> {
        let _alone = self.inner()?.membership_lock.lock().await;
        self.leader_term()?;
        let known = self.members().into_iter().find(|known| known.id == member.id);
        let nodes = BTreeMap::from([(member.id, BasicNode { addr: member.address.clone() })]);
        match known {
            Some(known) if known.address == member.address => Ok(()),
            Some(_) => self.change(ChangeMembers::SetNodes(nodes)).await,
            None => self.change(ChangeMembers::AddNodes(nodes)).await,
        }
    }

    /// Changes the address of a member. The leader uses the new address from then on.
    ///
    /// # Errors
    ///
    /// As for [`begin_learner`](Self::begin_learner); [`Error::Membership`] if there is no such
    /// member.
    pub async fn set_address(&self, member: Member) -> Result<(), Error> {
        self.leader_term()?;
        if self.members().iter().all(|known| known.id != member.id) {
            return Err(Error::Membership);
        }
        self.begin_learner(member).await
    }

    /// Sets the voters, which must already be members. Other former voters become learners. Also
    /// completes a change that a previous leader left unfinished.
    ///
    /// # Errors
    ///
    /// As for [`begin_learner`](Self::begin_learner); [`Error::Membership`] if one of them is not a
    /// member.
    pub async fn set_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), Error> {
        let _alone = self.inner()?.membership_lock.lock().await;
        self.leader_term()?;
        self.change_voters(voters).await
    }

    /// Removes a voter or learner, whether or not it is running. Idempotent. If the member is this
    /// leader, it transfers leadership and returns [`Error::NotLeader`]; retry on the new leader.
    ///
    /// # Errors
    ///
    /// As for [`begin_learner`](Self::begin_learner); [`Error::Membership`] for the last voter.
    pub async fn remove_member(&self, id: NodeId) -> Result<(), Error> {
        self.leader_term()?;
        if id == self.inner()?.cluster.node_id {
            self.step_down().await?;
            self.leader_term()?;
            return Err(Error::Membership);
        }
        let _alone = self.inner()?.membership_lock.lock().await;
        self.leader_term()?;
        let membership = self.inner()?.raft.server_metrics().borrow().membership_config.clone();
        let membership = membership.membership();
        let mut voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        if voters.remove(&id) {
            if voters.is_empty() {
                return Err(Error::Membership);
            }
            self.change_voters(voters).await?;
        }
        if membership.get_node(&id).is_none() {
            return Ok(());
        }
        self.change(ChangeMembers::RemoveNodes([id].into())).await?;
        self.inner()?.cluster.forget(id);
        Ok(())
    }

    async fn change_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), Error> {
        let membership = self.inner()?.raft.server_metrics().borrow().membership_config.clone();
        let configs = membership.membership().get_joint_config();
        if configs.len() == 1 && configs[0] == voters {
            return Ok(());
        }
        self.change(ChangeMembers::ReplaceAllVoters(voters)).await
    }

    async fn change(&self, changes: ChangeMembers<NodeId, BasicNode>) -> Result<(), Error> {
        let inner = self.inner()?;
        let after = inner.cluster.propose_timeout;
        let changed = async {
            let changed = inner.raft.change_membership(changes, true).await;
            let log_id = Some(changed.map_err(|error| write_error(&error))?.log_id);
            // Wait for the metrics, so that later calls see this change.
            let mut metrics = inner.raft.metrics();
            let seen = metrics.wait_for(|metrics| *metrics.membership_config.log_id() >= log_id);
            seen.await.map(|_| ()).map_err(|_| Error::Stopped)
        };
        timeout(after, changed).await.unwrap_or(Err(Error::Unknown { after }))
    }
}

fn write_error(error: &RaftError<u64, ClientWriteError<u64, BasicNode>>) -> Error {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(ForwardToLeader {
            leader_id,
            ..
        })) => Error::NotLeader { leader: *leader_id },
        RaftError::APIError(ClientWriteError::ChangeMembershipError(_)) => Error::Membership,
        RaftError::Fatal(_) => Error::Stopped,
    }
}
