//! Listing, configuring and removing nodes.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{
    Assignment, Availability, Health, Kind, Member, NodeHealth, NodeRole, NodeSettings, NodeStatus,
    ObjectKey, ReplicaKey, Spec,
};
use smr_state::{Op, RangeQuery, Revision, Txn};
use smr_wire::{CertificateInfo, NodeList, NodePatch, NodeView};

use crate::{
    Actor, ClusterError, Control, Error, RemovedMember,
    certificates::CertificateRecord,
    cluster::{Consensus, MAX_ATTEMPTS, encode, parse, prefix_unchanged, unchanged},
    keyspace,
    record::StoredRecord,
};

/// Maximum number of labels that administrators can set on a node.
const MAX_LABELS: usize = 64;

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

/// Replica counts and resource reservations on a node.
#[derive(Debug, Clone, Copy, Default)]
struct NodeLoad {
    replicas: u64,
    staying: u64,
    cpu_millis: u64,
    memory: u64,
}

impl Control {
    /// Lists the known nodes in id order.
    pub async fn nodes(&self) -> Result<NodeList, Error> {
        self.barrier().await?;
        Ok(NodeList { items: self.node_views()? })
    }

    /// Returns a node by id or name.
    ///
    /// # Errors
    /// [`ClusterError::NoNode`].
    pub async fn node(&self, id_or_name: &str) -> Result<NodeView, Error> {
        self.barrier().await?;
        self.node_view(id_or_name)
    }

    /// Updates a node's settings and role.
    ///
    /// # Errors
    /// [`ClusterError::NoNode`]; [`ClusterError::LastVoter`] if the new role would leave no voter;
    /// [`Error::Parameter`] for invalid labels.
    pub async fn patch_node(
        &self,
        id_or_name: &str,
        patch: &NodePatch,
        actor: &Actor,
    ) -> Result<NodeView, Error> {
        check_labels(patch)?;
        for _ in 0..MAX_ATTEMPTS {
            self.linearizable().await?;
            let revision = self.revision();
            let view = self.node_view(id_or_name)?;
            let (id, name) = (view.status.id, view.status.name);
            let path = keyspace::node_settings(id);
            let found = self.record::<NodeSettings>(&path)?;
            let (old, seen) = found.unwrap_or_default();
            let new = patched(&old, patch)?;
            let (member_path, mut txn) = (keyspace::member(id), Txn::new());
            if new != old {
                txn = txn.when(unchanged(path.as_str(), seen)).then(Op::put(path, encode(&new)));
            }
            if let (Some(role), Some((member, seen))) =
                (patch.role, self.record::<Member>(&member_path)?)
                && member.role != role
            {
                if role == NodeRole::Worker {
                    self.check_other_voter(id, &name)?;
                }
                txn = txn
                    // The other voter must still be there.
                    .when(prefix_unchanged(keyspace::MEMBERS, revision))
                    .when(unchanged(member_path.as_str(), seen))
                    .then(Op::put(member_path, encode(&Member { role, ..member })));
            }
            if txn.then.is_empty() {
                return self.node_view(id_or_name);
            }
            let event = self.cluster_event("node_changed", "node", &name, "changed", actor);
            if self.commit_with_event(txn, event).await?.is_some() {
                return self.node_view(id_or_name);
            }
        }
        Err(Error::Contended { key: format!("node {id_or_name}") })
    }

    /// Permanently removes a node and deletes its records. Its id is never reused. Its certificates
    /// are revoked, as are the local admin certificates it issued, except the one with serial
    /// `keep_serial`, so that callers do not lock themselves out. The leader then reschedules its
    /// replicas and removes it from Raft.
    ///
    /// # Errors
    /// [`ClusterError::NoNode`]; [`ClusterError::NodeReady`] unless `force`;
    /// [`ClusterError::LastVoter`] even with `force`.
    pub async fn remove_node(
        &self,
        id_or_name: &str,
        force: bool,
        actor: &Actor,
        now: Timestamp,
        keep_serial: Option<&str>,
    ) -> Result<RemovedNode, Error> {
        for _ in 0..MAX_ATTEMPTS {
            self.linearizable().await?;
            let seen = self.revision();
            let member = self.find_member(id_or_name)?;
            self.check_other_voter(member.id, &member.name)?;
            self.check_quorum_without(member.id, &member.name)?;
            let health = self.record::<NodeHealth>(&keyspace::health(member.id))?;
            // Without a health record, a node counts as ready if it has ever started.
            let is_ready =
                health.map_or(member.epoch > 0, |(health, _)| health.state == Health::Ready);
            if is_ready && !force {
                return Err(ClusterError::NodeReady { name: member.name }.into());
            }
            let (removed, mut ops) = self.plan_removal(&member, actor, now)?;
            let (revoked, kept) = self.local_admin_certificates(member.id, keep_serial, now)?;
            let reason = format!("node `{}` was removed", member.name);
            ops.extend(revoked.iter().map(|record| record.revoke(&actor.name, &reason, now)));
            let mut txn = Txn::new()
                .when(prefix_unchanged(keyspace::MEMBERS, seen))
                .when(smr_state::Compare::exists(keyspace::member(member.id)))
                .when(prefix_unchanged(keyspace::CERTIFICATES, seen));
            txn.then = ops;
            let event = self.cluster_event("node_removed", "node", &member.name, "removed", actor);
            if self.commit_with_event(txn, event).await?.is_some() {
                let info = |record: CertificateRecord| record.info(None, now);
                return Ok(RemovedNode {
                    member: removed,
                    revoked: revoked.into_iter().map(info).collect(),
                    kept: kept.map(info),
                });
            }
        }
        Err(Error::Contended { key: format!("node {id_or_name}") })
    }

    /// Stores a node's status. Writes nothing if it is unchanged.
    pub async fn put_node(&self, node: &NodeStatus) -> Result<Revision, Error> {
        let key = keyspace::node(node.id);
        let value = serde_json::to_vec(node).expect("a node status is plain data");
        if self.inner.store.get(&key)?.is_some_and(|kv| kv.value == value) {
            return Ok(self.revision());
        }
        Ok(self.inner.store.txn(Txn::new().then(Op::put(key, value))).await?.revision)
    }

    /// Returns the tombstone and the operations that remove a member.
    pub(crate) fn plan_removal(
        &self,
        member: &Member,
        actor: &Actor,
        now: Timestamp,
    ) -> Result<(RemovedMember, Vec<Op>), Error> {
        let id = member.id;
        let removed = RemovedMember {
            id,
            name: member.name.clone(),
            key_id: member.key_id.clone(),
            at: now,
            by: actor.name.clone(),
        };
        let mut ops = vec![Op::put(keyspace::removed(id), encode(&removed))];
        let keys: [fn(u64) -> String; 9] = [
            keyspace::member,
            keyspace::health,
            keyspace::node_settings,
            keyspace::node,
            keyspace::trust,
            keyspace::instance,
            keyspace::host_reservations,
            keyspace::inventory,
            keyspace::volumes,
        ];
        ops.extend(keys.map(|key| Op::delete(key(id))));
        let reason = format!("node `{}` was removed", member.name);
        let records = self.certificate_records()?.into_iter();
        ops.extend(
            records
                .filter(|record| record.node == Some(id) && record.not_after >= now)
                .map(|record| record.revoke(&actor.name, &reason, now)),
        );
        Ok((removed, ops))
    }

    /// Returns a node's valid local admin certificates, with the spared one separate.
    fn local_admin_certificates(
        &self,
        id: u64,
        keep_serial: Option<&str>,
        now: Timestamp,
    ) -> Result<(Vec<CertificateRecord>, Option<CertificateRecord>), Error> {
        let revoked = self.revoked_serials()?;
        let mut records = self.certificate_records()?;
        records.retain(|record| {
            record.local == Some(id) && record.not_after >= now && !revoked.contains(&record.serial)
        });
        let kept = records.iter().position(|record| Some(record.serial.as_str()) == keep_serial);
        let kept = kept.map(|index| records.remove(index));
        Ok((records, kept))
    }

    /// Fails if no other member is a voter or eligible to become one.
    fn check_other_voter(&self, id: u64, name: &str) -> Result<(), Error> {
        let voters = self.consensus().voters;
        let others = self.members()?.into_iter().filter(|member| member.id != id);
        let may_vote = others.filter(|member| member.role == NodeRole::Voter).count();
        if may_vote == 0 || voters == [id] {
            return Err(ClusterError::LastVoter { name: name.to_owned() }.into());
        }
        Ok(())
    }

    /// Fails if the remaining voters would lack the quorum to change the membership. A node's vote
    /// is lost as soon as it is removed.
    fn check_quorum_without(&self, id: u64, name: &str) -> Result<(), Error> {
        let voters = self.consensus().voters;
        let members: BTreeMap<u64, Member> = self.records_by_id(keyspace::MEMBERS)?;
        let health: BTreeMap<u64, NodeHealth> = self.records_by_id(keyspace::HEALTH)?;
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

    fn node_view(&self, id_or_name: &str) -> Result<NodeView, Error> {
        let mut views = self.node_views()?;
        let by_name = views.iter().position(|view| view.status.name == id_or_name);
        let by_id = || views.iter().position(|view| view.status.id.to_string() == id_or_name);
        let Some(index) = by_name.or_else(by_id) else {
            let known = views.into_iter().map(|view| view.status.name).collect();
            return Err(ClusterError::NoNode { node: id_or_name.to_owned(), known }.into());
        };
        Ok(views.swap_remove(index))
    }

    pub(crate) fn node_views(&self) -> Result<Vec<NodeView>, Error> {
        let mut members: BTreeMap<u64, Member> = self.records_by_id(keyspace::MEMBERS)?;
        let mut health: BTreeMap<u64, NodeHealth> = self.records_by_id(keyspace::HEALTH)?;
        let mut settings: BTreeMap<u64, NodeSettings> =
            self.records_by_id(keyspace::NODE_SETTINGS)?;
        let requested = self.node_loads()?;
        let mut inventories = self.records_by_id(keyspace::INVENTORIES)?;
        let consensus = self.consensus();
        let mut statuses: BTreeMap<u64, NodeStatus> = self.records_by_id(keyspace::NODES)?;
        for (id, member) in &members {
            statuses.entry(*id).or_insert_with(|| placeholder_status(member));
        }
        let view = |(id, mut status): (u64, NodeStatus)| {
            let member = members.remove(&id);
            if let Some(member) = &member {
                status.name.clone_from(&member.name);
                status.peer.clone_from(&member.peer);
            }
            let settings = settings.remove(&id).unwrap_or_default();
            let mut view = NodeView::new(status);
            view.member = member;
            view.health = health.remove(&id);
            view.availability = settings.availability;
            view.effective_labels.extend(settings.labels);
            view.set_load(requested.get(&id).copied().unwrap_or_default());
            view.set_raft_state(&consensus);
            view.inventory = inventories.remove(&id);
            view
        };
        Ok(statuses.into_iter().map(view).collect())
    }

    /// Returns the replica counts and resource reservations of each node.
    fn node_loads(&self) -> Result<BTreeMap<u64, NodeLoad>, Error> {
        let mut objects: BTreeMap<ObjectKey, (u64, u64)> = BTreeMap::new();
        let mut nodes: BTreeMap<u64, NodeLoad> = BTreeMap::new();
        let mut placed: BTreeSet<(ReplicaKey, u64)> = BTreeSet::new();
        let mut staying: BTreeSet<(ReplicaKey, u64)> = BTreeSet::new();
        let settings: BTreeMap<u64, NodeSettings> = self.records_by_id(keyspace::NODE_SETTINGS)?;
        for kv in &self.scan(RangeQuery::prefix(keyspace::ASSIGNMENTS))?.kvs {
            let Some(replica) = keyspace::parse_assignment(&kv.key) else { continue };
            let assignment = parse::<Assignment>(kv)?;
            let Some(node) = assignment.node else { continue };
            if settings.get(&node).is_some_and(|it| assignment.stays_on_drained(it)) {
                staying.insert((replica.clone(), node));
            }
            let key = ObjectKey::new(Kind::Containers, &replica.group, &replica.name);
            let (cpu, memory) = match objects.get(&key) {
                Some(known) => *known,
                None => {
                    let reserved = self.reserved_per_replica(&key)?;
                    objects.insert(key, reserved);
                    reserved
                }
            };
            let requested = nodes.entry(node).or_default();
            requested.cpu_millis += cpu;
            requested.memory += memory;
            placed.insert((replica, node));
        }
        // Also count replicas that were reassigned but still exist here, so that a node is empty
        // only when all are gone.
        let statuses = self.scan(RangeQuery::prefix(keyspace::STATUSES).keys_only())?;
        placed.extend(statuses.kvs.iter().filter_map(|kv| keyspace::parse_status(&kv.key)));
        let is_drained = |node: &u64| {
            settings.get(node).is_some_and(|it| it.availability == Availability::Drain)
        };
        for (replica, node) in placed {
            // Finished replicas do not block a drain.
            if is_drained(&node) && self.has_finished_on(&replica, node)? {
                continue;
            }
            let stays = staying.contains(&(replica, node));
            let requested = nodes.entry(node).or_default();
            *(if stays { &mut requested.staying } else { &mut requested.replicas }) += 1;
        }
        Ok(nodes)
    }

    /// Returns the CPU (millicores) and memory (bytes) reserved per replica of an object.
    fn reserved_per_replica(&self, key: &ObjectKey) -> Result<(u64, u64), Error> {
        let Some(kv) = self.inner.store.get(&keyspace::object(key))? else { return Ok((0, 0)) };
        let spec = StoredRecord::decode(&kv)
            .ok()
            .and_then(|record| serde_json::from_value(record.definition).ok())
            .map(|definition: smr_model::Definition| definition.spec);
        Ok(match spec {
            Some(Spec::Containers(spec, _)) => (
                spec.cpu_reservation.map_or(0, |cpus| cpus.0),
                spec.memory_reservation.map_or(0, |bytes| bytes.0),
            ),
            _ => (0, 0),
        })
    }
}

/// Helpers for filling in a [`NodeView`].
trait NodeViewExt {
    fn set_load(&mut self, requested: NodeLoad);
    fn set_raft_state(&mut self, consensus: &Consensus);
}

impl NodeViewExt for NodeView {
    fn set_load(&mut self, requested: NodeLoad) {
        self.replicas = requested.replicas;
        self.staying = requested.staying;
        self.requested_cpu_millis = requested.cpu_millis;
        self.requested_memory = requested.memory;
    }

    fn set_raft_state(&mut self, consensus: &Consensus) {
        let id = self.status.id;
        self.raft = consensus.role(id);
        self.leader = consensus.leader == Some(id);
        self.lag = consensus.lag(id);
    }
}

/// Returns a placeholder status for a member that has not reported one yet.
fn placeholder_status(member: &Member) -> NodeStatus {
    NodeStatus {
        id: member.id,
        name: member.name.clone(),
        addresses: Vec::new(),
        version: String::new(),
        engine: String::new(),
        engine_ready: false,
        engine_message: "the node has not started yet".to_owned(),
        os: String::new(),
        kernel: String::new(),
        arch: String::new(),
        cpus: 0,
        memory: 0,
        reserved_cpu_millis: 0,
        reserved_memory: 0,
        driver: String::new(),
        peer: member.peer.clone(),
        labels: BTreeMap::new(),
        started_at: member.joined,
        rolls_restarts: false,
        encrypts_variables: false,
        lists_volumes: false,
        external_networks: std::collections::BTreeSet::new(),
        definitions: 0,
        pack_keys: Vec::new(),
        dashboard: String::new(),
    }
}

fn patched(old: &NodeSettings, patch: &NodePatch) -> Result<NodeSettings, Error> {
    let mut new = old.clone();
    new.availability = patch.availability.unwrap_or(old.availability);
    let is_drained = new.availability == Availability::Drain;
    if patch.stop && !is_drained {
        let (value, allowed) = ("true".to_owned(), "only with `drain`".to_owned());
        return Err(Error::Parameter { name: "stop", value, allowed });
    }
    new.stops_all = is_drained && (patch.stop || old.stops_all);
    for label in &patch.remove_labels {
        new.labels.remove(label);
    }
    new.labels.extend(patch.labels.clone());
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
fn check_labels(patch: &NodePatch) -> Result<(), Error> {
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
    fn a_vote_that_is_needed_is_told_from_one_that_is_not() {
        let all = |_: &u64| true;
        assert_eq!(voters_left(&[1, 2, 3], 3, all), Some(2));
        assert_eq!(voters_left(&[1, 2, 3], 3, |it| *it != 2), Some(1), "too few of three");
        assert_eq!(voters_left(&[1, 2, 3], 4, |it| *it != 2), None, "a learner is in nobody's way");
    }
}
