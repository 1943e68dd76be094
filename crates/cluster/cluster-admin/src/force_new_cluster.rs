//! Disaster recovery: one node continues as the only member.

use jiff::Timestamp;
use smr_control::{Actor, Error};
use smr_keyspace::{
    CERTIFICATES, CLUSTER_ID, CLUSTER_RECOVERED, HEALTH, INSTANCES, MEMBERS, NODES, REMOVED,
};
use smr_model::{Member, NodeRole, NodeStatus};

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
        // One transaction cannot remove hundreds of members.
        let mut workers = self.control.members()?;
        workers.retain(|it| it.restricted && it.id != id);
        for worker in &workers {
            self.control.write(self.plan_removal(worker, actor, None, now)?.1).await?;
        }
        self.control
            .update("member list", async |tx| {
                let seen = tx.start_revision();
                let mut members = self.control.rows(&MEMBERS)?;
                // A standalone node has a status before it has a member record.
                for (id, status) in self.control.rows(&NODES)? {
                    members.entry(id).or_insert_with(|| placeholder_member(status, now));
                }
                let old = members.remove(&id);
                let member =
                    registration.first_member(id, old.as_ref().map_or(now, |old| old.joined));
                tx.require(MEMBERS.unchanged_since(seen));
                tx.require(CERTIFICATES.unchanged_since(seen));
                tx.extend([
                    REMOVED.key(id).delete(),
                    HEALTH.key(id).delete(),
                    CLUSTER_RECOVERED.put_raw(now.to_string()),
                    MEMBERS.key(id).put(&member),
                    INSTANCES.key(id).put_raw(registration.instance.as_str()),
                ]);
                if self.control.cluster_id()?.is_none() {
                    tx.require(CLUSTER_ID.absent());
                    tx.push(CLUSTER_ID.put_raw(self.new_cluster_id()));
                }
                for lost in members.values() {
                    tx.extend(self.plan_removal(lost, actor, None, now)?.1);
                }
                // Restored on another machine, the node takes over the id of a machine that is lost too.
                if let Some(old) =
                    old.filter(|it| !it.key_id.is_empty() && it.key_id != member.key_id)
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
                    tx.extend(certificates.revoke(actor, &reason, now));
                }
                tx.event(self.control.cluster_event(
                    "cluster_recovered",
                    "node",
                    &member.name,
                    "recovered",
                    actor,
                ));
                Ok(member)
            })
            .await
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
        restricted: false,
        key_id: String::new(),
        epoch: 0,
        joined: now,
    }
}
