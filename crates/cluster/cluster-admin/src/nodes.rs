//! Configuring and removing nodes.

use std::{io, time::Duration};

use jiff::Timestamp;
use smr_control::{Actor, ClusterError, Error};
use smr_keyspace::{
    AUTHORITIES, CERTIFICATES, DATA_KEY_REPORTS, HEALTH, HOST_RESERVATIONS, INSTANCES, INVENTORIES,
    MEMBERS, NODE_SETTINGS, NODES, RemovedMember, TRUST, VOLUMES,
};
use smr_model::{
    Availability, Health, Member, NodeHealth, NodeRole, NodeSettings, ShutdownStep, TrustedFor,
};
use smr_pki::Identity;
use smr_state::{Op, Revision};
use smr_wire::{CertificateInfo, NodePatch, NodeView};
use tokio::net::TcpStream;

use crate::{
    ClusterAdmin,
    certificates::CertificateRecord,
    credentials::{REMOVED, Tombstone},
};

/// Maximum number of labels that administrators can set on a node.
const MAX_LABELS: usize = 64;
/// How long the leader gets to take a vote away, which may include a transfer of leadership.
const ROLE_CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval for checking the voters; the store has no event for their changes.
const VOTERS_POLL_INTERVAL: Duration = Duration::from_millis(25);

/// How long a worker's address gets to answer before its promotion.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of removing a node.
#[derive(Debug, Clone, PartialEq)]
pub struct RemovedNode {
    /// Its tombstone.
    pub member: RemovedMember,
    /// Its local admin certificates that were revoked.
    pub revoked: Vec<CertificateInfo>,
    /// The local admin certificate that was spared.
    pub kept: Option<CertificateInfo>,
}

impl ClusterAdmin<'_> {
    /// Updates a node's settings and role.
    ///
    /// # Errors
    /// [`ClusterError::NoNode`]; [`ClusterError::LastVoter`] if the new role would leave no voter;
    /// [`Error::Parameter`] for invalid labels.
    pub async fn patch_node(
        self,
        id_or_name: &str,
        patch: &NodePatch,
        actor: &Actor,
    ) -> Result<NodeView, Error> {
        self.patch_node_at(id_or_name, patch, None, actor).await
    }

    /// Like [`patch_node`](Self::patch_node). Fails with [`Error::Contended`] if the node's member
    /// record or settings were written after revision `based_on`.
    pub async fn patch_node_at(
        self,
        id_or_name: &str,
        patch: &NodePatch,
        based_on: Option<Revision>,
        actor: &Actor,
    ) -> Result<NodeView, Error> {
        self.change_node(id_or_name, patch, based_on, None, actor).await
    }

    /// Takes the vote from this node, but leaves it a manager's rights, with which it removes itself.
    ///
    /// # Errors
    /// [`ClusterError::LastVoter`].
    pub async fn begin_leaving(self, actor: &Actor) -> Result<NodeView, Error> {
        let patch = NodePatch { role: Some(NodeRole::Worker), ..NodePatch::default() };
        let name = self.control.node_name();
        self.change_node(name, &patch, None, Some(TrustedFor::Leaving), actor).await
    }

    async fn change_node(
        self,
        id_or_name: &str,
        patch: &NodePatch,
        based_on: Option<Revision>,
        trusted_for: Option<TrustedFor>,
        actor: &Actor,
    ) -> Result<NodeView, Error> {
        check_labels(patch)?;
        patch.machine.as_ref().map_or(Ok(()), crate::machine_access::check)?;
        if patch.role == Some(NodeRole::Voter) {
            self.check_reachable(id_or_name).await?;
        }

        let subject = format!("node {id_or_name}");
        self.control
            .update(&subject, async |tx| {
                let status = self.control.nodes().node_view(id_or_name)?.status;
                let (id, name) = (status.id, status.name);
                let (settings_key, member_key) = (NODE_SETTINGS.key(id), MEMBERS.key(id));
                let (old, seen) =
                    self.control.row_with_revision(&settings_key)?.unwrap_or_default();
                let mut new = patched(&old, patch)?;
                new.trusted_for = trusted_for.or(new.trusted_for);
                new.availability_since = match new.availability {
                    Availability::Active => None,
                    same if same == old.availability => old.availability_since,
                    _ => Some(jiff::Timestamp::now()),
                };
                let member = self.control.row_with_revision(&member_key)?;

                if let Some(based_on) = based_on {
                    let joined = member.as_ref().map_or(0, |(_, revision)| *revision);
                    if seen.max(joined) > based_on {
                        return Err(Error::Contended { key: subject.clone() });
                    }
                    tx.require(settings_key.unchanged(seen));
                    tx.require(member_key.unchanged(joined));
                }

                if new != old {
                    tx.require(settings_key.unchanged(seen));
                    tx.put(&settings_key, &new);
                }
                if let (Some(role), Some((member, seen))) = (patch.role, member)
                    && member.role != role
                {
                    if role == NodeRole::Worker {
                        self.check_successor(id, &name)?;
                    }
                    // The other voter must still be there.
                    tx.require(MEMBERS.unchanged_since(tx.start_revision()));
                    tx.require(member_key.unchanged(seen));
                    tx.put(&member_key, &Member { role, ..member });
                }

                if tx.has_writes() {
                    let verb = if new.availability == old.availability {
                        "changed".to_owned()
                    } else {
                        format!("changed to `{}`", new.availability.as_str())
                    };
                    tx.event(self.control.cluster_event(
                        "node_changed",
                        "node",
                        &name,
                        &verb,
                        actor,
                    ));
                }
                Ok(())
            })
            .await?;
        self.control.nodes().node_view(id_or_name)
    }

    /// A promoted restricted worker restarts without state, and so without the overlay that leads through its
    /// router. It would then wait for the leader for ever.
    async fn check_reachable(self, id_or_name: &str) -> Result<(), Error> {
        let member = self.control.nodes().node_view(id_or_name).ok().and_then(|node| node.member);
        let Some(Member { name, peer, .. }) = member.filter(|it| it.restricted) else {
            return Ok(());
        };

        match tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(&peer)).await {
            Ok(Ok(_)) => Ok(()),
            // The host has answered, and only its node is stopped.
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(()),
            Ok(Err(_)) | Err(_) => Err(ClusterError::NotReachable { name, peer }.into()),
        }
    }

    /// Waits until a worker has lost its vote. Returns `false` if it still has one after a timeout.
    pub async fn wait_until_not_voter(self, id: u64) -> bool {
        self.wait_for_raft(|raft| !raft.voters.contains(&id)).await
    }

    /// Waits until a promoted worker gets the whole state. Returns `false` if it does not after a timeout.
    pub async fn wait_until_manager(self, id: u64) -> bool {
        self.wait_for_raft(|raft| raft.voters.contains(&id) || raft.learners.contains(&id)).await
    }

    async fn wait_for_raft(self, is_done: impl Fn(&smr_store::StoreStatus) -> bool) -> bool {
        let done = async {
            while !is_done(&self.control.store().status()) {
                tokio::time::sleep(VOTERS_POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(ROLE_CHANGE_TIMEOUT, done).await.is_ok()
    }

    /// Permanently removes a node and deletes its records. Its id is never reused. Its certificates
    /// are revoked, as are the local admin certificates it issued, except that of
    /// `caller`, so that callers do not lock themselves out. The leader then reschedules its
    /// replicas and removes it from Raft.
    ///
    /// # Errors
    /// [`ClusterError::NoNode`]; [`ClusterError::NodeReady`] unless `force`;
    /// [`ClusterError::LastVoter`] even with `force`.
    pub async fn remove_node(
        self,
        id_or_name: &str,
        force: bool,
        actor: &Actor,
        now: Timestamp,
        caller: Option<&Identity>,
    ) -> Result<RemovedNode, Error> {
        self.control
            .update(&format!("node {id_or_name}"), async |tx| {
                let seen = tx.start_revision();
                let member = self.control.nodes().find_member(id_or_name)?;
                self.check_other_voter(member.id, &member.name)?;
                self.check_quorum_without(member.id, &member.name)?;
                let health = self.control.row(&HEALTH.key(member.id))?;
                // Without a health record, a node counts as ready if it has ever started.
                let is_ready =
                    health.map_or(member.epoch > 0, |health| health.state == Health::Ready);
                self.control.data().data_plan().refuse_last_copies(member.id)?;
                if is_ready && !force {
                    return Err(ClusterError::NodeReady { name: member.name }.into());
                }
                tx.require(MEMBERS.unchanged_since(seen));
                tx.require(MEMBERS.key(member.id).exists());
                tx.require(CERTIFICATES.unchanged_since(seen));
                // The tombstone lists the CAs.
                tx.get_raw(&AUTHORITIES)?;
                let (removed, ops) = self.plan_removal(&member, actor, caller, now)?;
                tx.extend(ops);
                tx.event(self.control.cluster_event(
                    "node_removed",
                    "node",
                    &member.name,
                    "removed",
                    actor,
                ));
                Ok(removed)
            })
            .await
    }

    /// Returns the outcome of removing a member, and the operations that do it.
    pub(crate) fn plan_removal(
        self,
        member: &Member,
        actor: &Actor,
        caller: Option<&Identity>,
        now: Timestamp,
    ) -> Result<(RemovedNode, Vec<Op>), Error> {
        let id = member.id;
        let removed = RemovedMember {
            id,
            name: member.name.clone(),
            key_id: member.key_id.clone(),
            at: now,
            by: actor.name.clone(),
        };
        let held = self.trusted_authorities()?.filter(|_| !member.restricted);
        let authorities = held.map(|it| it.hashes()).unwrap_or_default();
        let tombstone = Tombstone { member: removed, authorities };
        let mut ops = vec![
            REMOVED.key(id).put(&tombstone),
            MEMBERS.key(id).delete(),
            HEALTH.key(id).delete(),
            NODE_SETTINGS.key(id).delete(),
            NODES.key(id).delete(),
            TRUST.key(id).delete(),
            INSTANCES.key(id).delete(),
            HOST_RESERVATIONS.key(id).delete(),
            INVENTORIES.key(id).delete(),
            VOLUMES.key(id).delete(),
            smr_keyspace::VOLUME_REMOVALS.under(id).delete(),
            smr_keyspace::ASIDE_COPIES.under(id).delete(),
            DATA_KEY_REPORTS.key(id).delete(),
            smr_keyspace::REJOINING.key(id).delete(),
            smr_keyspace::TROUBLES.key(id).delete(),
        ];
        let reason = format!("node `{}` was removed", member.name);
        let certificates = self.machine_certificates(member, caller, now)?;
        ops.extend(certificates.revoke(actor, &reason, now));
        let info = |record: CertificateRecord| record.info(None, now);
        let removed = RemovedNode {
            member: tombstone.member,
            revoked: certificates.local_admin.into_iter().map(info).collect(),
            kept: certificates.kept.map(info),
        };
        Ok((removed, ops))
    }

    /// Fails unless another member can vote in place of this one. It may be a learner: of two members
    /// with role voter only one votes, and the leader passes the vote on before it gives up its own.
    fn check_successor(self, id: u64, name: &str) -> Result<(), Error> {
        let (raft, health) = (self.control.store().status(), self.control.nodes().node_health()?);
        let is_reachable = |it: &NodeHealth| it.state == Health::Ready || it.is_down_by_engine();
        let can_vote = |other: &Member| {
            other.id != id
                && other.role == NodeRole::Voter
                && (raft.voters.contains(&other.id)
                    || (raft.learners.contains(&other.id) && other.epoch > 0))
                && health.get(&other.id).is_none_or(is_reachable)
        };
        if self.control.nodes().members()?.iter().any(can_vote) {
            return Ok(());
        }
        Err(ClusterError::LastVoter { name: name.to_owned() }.into())
    }

    /// Fails if no other member is a voter or eligible to become one.
    fn check_other_voter(self, id: u64, name: &str) -> Result<(), Error> {
        let voters = self.control.store().status().voters;
        let others = self.control.nodes().members()?.into_iter().filter(|member| member.id != id);
        let may_vote = others.filter(|member| member.role == NodeRole::Voter).count();
        if may_vote == 0 || voters == [id] {
            return Err(ClusterError::LastVoter { name: name.to_owned() }.into());
        }
        Ok(())
    }

    /// Fails if the remaining voters would lack the quorum to change the membership. A node's vote
    /// is lost as soon as it is removed.
    fn check_quorum_without(self, id: u64, name: &str) -> Result<(), Error> {
        let voters = self.control.store().status().voters;
        let (members, health) = (self.control.rows(&MEMBERS)?, self.control.nodes().node_health()?);
        let is_live = |voter: &u64| {
            let down = health.get(voter).is_some_and(|health| health.state == Health::Down);
            members.contains_key(voter) && !down
        };
        match voters_left(&voters, id, is_live) {
            Some(left) if left <= voters.len() / 2 => {
                let (name, voters) = (name.to_owned(), voters.len());
                Err(ClusterError::VoterNeeded { name, left, voters }.into())
            }
            _ => Ok(()),
        }
    }
}

pub(crate) fn patched(old: &NodeSettings, patch: &NodePatch) -> Result<NodeSettings, Error> {
    // A user's availability replaces that of a shutdown, so the next start of the node does not undo it.
    let old =
        &if patch.availability.is_some() { old.after(ShutdownStep::End) } else { old.clone() };
    let mut new = old.clone();
    new.availability = patch.availability.unwrap_or(old.availability);
    let is_drained = new.availability == Availability::Drain;
    let options =
        [("stop", patch.stop), ("moveVolumes", patch.move_volumes), ("force", patch.force)];
    if let Some((name, _)) = options.into_iter().find(|(_, is_set)| *is_set && !is_drained) {
        let (value, allowed) = ("true".to_owned(), "only with `drain`".to_owned());
        return Err(Error::Parameter { name, value, allowed });
    }
    new.moves_volumes = is_drained && (patch.move_volumes || old.moves_volumes);
    new.forced =
        is_drained && (patch.force || (old.forced && old.availability == Availability::Drain));
    new.drained_itself &= patch.availability.is_none();
    new.set_stops_all(is_drained && (patch.stop || old.stops_all));
    for label in &patch.remove_labels {
        new.labels.remove(label);
    }
    new.labels.extend(patch.labels.clone());
    // Docker's clients send the present role with every change, which must not end a worker's wait.
    new.trusted_for = old.trusted_for.filter(|reason| match (reason, patch.role) {
        (_, None) | (TrustedFor::Upgrade, Some(NodeRole::Worker)) => true,
        (_, Some(_)) => false,
    });
    new.machine = patch.machine.clone().or(new.machine);
    if new.labels.len() > MAX_LABELS {
        let value = format!("{} labels", new.labels.len());
        return Err(Error::Parameter {
            name: "labels",
            value,
            allowed: format!("at most {MAX_LABELS}"),
        });
    }
    Ok(new)
}

/// Validates labels by the same rules as `node.labels` in the configuration.
pub(crate) fn check_labels(patch: &NodePatch) -> Result<(), Error> {
    let invalid = |value: &str, allowed: &str| {
        let (value, allowed) = (value.chars().take(80).collect(), allowed.to_owned());
        Err(Error::Parameter { name: "labels", value, allowed })
    };
    for (name, value) in &patch.labels {
        let is_valid = (1..=63).contains(&name.len())
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-/".contains(c));
        if !is_valid {
            return invalid(
                name,
                "names of 1 to 63 letters, digits, `.`, `_`, `-` or `/`, starting with a letter \
                 or digit",
            );
        }
        if value.len() > 253 {
            return invalid(value, "values of at most 253 characters");
        }
        if name == smr_model::PUBLIC_ADDRESS_LABEL
            && smr_model::parse_public_addresses(value).is_none()
        {
            return invalid(value, "IP addresses separated by commas, or `none`, in this label");
        }
    }
    Ok(())
}

/// Counts the live voters other than `id`. Returns `None` if `id` is not a voter.
fn voters_left(voters: &[u64], id: u64, is_live: impl Fn(&u64) -> bool) -> Option<usize> {
    voters.contains(&id).then(|| voters.iter().filter(|it| **it != id && is_live(it)).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn required_voters_are_distinguished_from_spare_ones() {
        let all = |_: &u64| true;
        assert_eq!(voters_left(&[1, 2, 3], 3, all), Some(2));
        assert_eq!(voters_left(&[1, 2, 3], 3, |it| *it != 2), Some(1), "too few of three");
        assert_eq!(voters_left(&[1, 2, 3], 4, |it| *it != 2), None, "a learner is in nobody's way");
    }
}
