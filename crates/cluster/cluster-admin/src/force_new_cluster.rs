//! Disaster recovery: one node continues as the only manager.

use jiff::Timestamp;
use smr_control::{Actor, Error};
use smr_keyspace::{
    CERTIFICATES, CLUSTER_ID, CLUSTER_RECOVERED, HEALTH, INSTANCES, MEMBERS, NODES, REJOINING,
    REMOVED,
};
use smr_model::{Member, NodeFeatures, NodeRole, NodeStatus};

use crate::{ClusterAdmin, MemberFacts};

impl ClusterAdmin<'_> {
    /// Makes this node the only manager, after a restore from backup or a permanent loss of quorum.
    /// Restricted workers have no log that could diverge, so they stay, except those in `without`.
    /// All other members are marked as removed: they are rejected if they return, and their ids are
    /// never reused. Their certificates are revoked. The cluster keeps its id, CAs and objects.
    pub async fn force_new_cluster(
        self,
        registration: &MemberFacts,
        without: &[u64],
        actor: &Actor,
        now: Timestamp,
    ) -> Result<Member, Error> {
        let id = self.control.node_id();
        self.keep_or_remove_workers(without, actor, now).await?;

        self.control
            .update("member list", async |tx| {
                let seen = tx.start_revision();
                let mut members = self.control.rows(&MEMBERS)?;
                // A standalone node has a status before it has a member record.
                for (id, status) in self.control.rows(&NODES)? {
                    members.entry(id).or_insert_with(|| placeholder_member(status, now));
                }
                let old = members.remove(&id);
                members.retain(|_, member| !member.restricted);
                let is_other_machine =
                    |old: &Member| !old.key_id.is_empty() && old.key_id != registration.key_id;
                let joined =
                    old.as_ref().filter(|old| !is_other_machine(old)).map_or(now, |old| old.joined);
                let member = registration.first_member(id, joined);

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
                if let Some(old) = old.filter(is_other_machine) {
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

    async fn keep_or_remove_workers(
        self,
        without: &[u64],
        actor: &Actor,
        now: Timestamp,
    ) -> Result<(), Error> {
        let id = self.control.node_id();
        let features = self.control.rows(&NODES.view::<NodeFeatures>())?;
        // One transaction cannot hold hundreds of members.
        for worker in
            self.control.nodes().members()?.iter().filter(|it| it.restricted && it.id != id)
        {
            let ops = if worker.outlives_managers(features.get(&worker.id))
                && !without.contains(&worker.id)
            {
                vec![REJOINING.key(worker.id).put_raw("")]
            } else {
                self.plan_removal(worker, actor, None, now)?.1
            };
            self.control.write(ops).await?;
        }
        Ok(())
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
