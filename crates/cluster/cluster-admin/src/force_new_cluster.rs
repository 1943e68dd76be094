//! Disaster recovery: one node continues as the only member.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_control::{
    Actor, Error,
    cluster::{MAX_ATTEMPTS, encode, prefix_unchanged},
    keyspace,
};
use smr_model::{Member, NodeRole, NodeStatus};
use smr_state::{Compare, Op, Txn};

use crate::{ClusterAdmin, MemberFacts};

impl ClusterAdmin<'_> {
    /// Makes this node the only member, after a restore from backup or a permanent loss of quorum.
    /// All other members are marked as removed: they are rejected if they return, and their ids are
    /// never reused. Their certificates are revoked. The cluster keeps its id, CAs and objects.
    pub async fn force_new_cluster(
        self,
        registration: &MemberFacts,
        actor: &Actor,
        now: Timestamp,
    ) -> Result<Member, Error> {
        let id = self.control.node_id();
        for _ in 0..MAX_ATTEMPTS {
            self.control.strict_barrier().await?;
            let seen = self.control.revision();
            let mut members: BTreeMap<u64, Member> =
                self.control.records_by_id(keyspace::MEMBERS)?;
            // A standalone node has a status before it has a member record.
            for (id, status) in self.control.records_by_id::<NodeStatus>(keyspace::NODES)? {
                members.entry(id).or_insert_with(|| placeholder_member(status, now));
            }
            let old = members.remove(&id);
            let member = registration.first_member(id, old.as_ref().map_or(now, |old| old.joined));
            let mut txn = Txn::new()
                .when(prefix_unchanged(keyspace::MEMBERS, seen))
                .when(prefix_unchanged(keyspace::CERTIFICATES, seen))
                .then(Op::delete(keyspace::removed(id)))
                .then(Op::delete(keyspace::health(id)))
                .then(Op::put(keyspace::CLUSTER_RECOVERED, now.to_string()))
                .then(Op::put(keyspace::member(id), encode(&member)))
                .then(Op::put(keyspace::instance(id), registration.instance.as_str()));
            if self.control.cluster_id()?.is_none() {
                txn = txn
                    .when(Compare::absent(keyspace::CLUSTER_ID))
                    .then(Op::put(keyspace::CLUSTER_ID, self.new_cluster_id()));
            }
            for lost in members.values() {
                txn.then.extend(self.plan_removal(lost, actor, None, now)?.1);
            }
            // Restored on another machine, the node takes over the id of a machine that is lost too.
            if let Some(old) = old.filter(|it| !it.key_id.is_empty() && it.key_id != member.key_id)
            {
                let mut certificates = self.machine_certificates(&old, None, now)?;
                // The id lives on, so its new key must not count as revoked.
                for record in &mut certificates.node {
                    record.node = None;
                }
                // The contexts of a cluster's only node may be all that its administrators have.
                if members.is_empty() {
                    certificates.local_admin.clear();
                }
                let reason = format!("node `{}` was restored with a new key", old.name);
                txn.then.extend(certificates.revoke(actor, &reason, now));
            }
            let event = self.control.cluster_event(
                "cluster_recovered",
                "node",
                &member.name,
                "recovered",
                actor,
            );
            if self.control.commit_with_event(txn, event).await?.is_some() {
                return Ok(member);
            }
        }
        Err(Error::Contended { key: "member list".to_owned() })
    }
}

/// Builds a member record for a node that never had one.
fn placeholder_member(status: NodeStatus, now: Timestamp) -> Member {
    Member {
        id: status.id,
        name: status.name,
        peer: status.peer,
        api: String::new(),
        role: NodeRole::Worker,
        key_id: String::new(),
        epoch: 0,
        joined: now,
    }
}
