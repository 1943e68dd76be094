//! Handling of forked members: those restored from a backup or recovered as sole survivor while the
//! rest of the cluster kept running.
//!
//! A forked member considers all others removed and tells them so. The cluster records the fork so
//! that no node believes these claims, even after all nodes have been off at the same time.

use smr_control::{Actor, Error};
use smr_keyspace::FORKED;
use smr_state::Txn;

use crate::{ClusterAdmin, MemberFacts, RegistrationRefused};

impl ClusterAdmin<'_> {
    /// Confirms this node's membership with a linearizable read. Returns the reason if it is not a
    /// member.
    ///
    /// # Errors
    /// Fails without a quorum.
    pub async fn confirm_membership(
        self,
        registration: &MemberFacts,
    ) -> Result<Option<RegistrationRefused>, Error> {
        self.control.strict_barrier().await?;
        if let Some(rejection) = self.check_registration(registration)? {
            return Ok(Some(rejection));
        }
        let id = self.control.node_id();
        if self.control.nodes().member(id)?.is_some() {
            return Ok(None);
        }
        let cluster = self.control.cluster_id()?.unwrap_or_default();
        Ok(Some(RegistrationRefused::NotAMember { id, cluster }))
    }

    /// Returns whether the local copy marks a member as forked.
    pub fn is_forked(self, id: u64) -> Result<bool, Error> {
        self.control.has_row(&FORKED.key(id))
    }

    /// Emits an event that lists the leftovers cleaned up from this machine's earlier membership
    /// under another id.
    pub async fn report_leftover_cleanup(self, former_id: &str, names: &str) -> Result<(), Error> {
        let actor = Actor::node(self.control.node_name());
        let mut event = self.control.cluster_event(
            "node_cleaned",
            "node",
            self.control.node_name(),
            "cleaned",
            &actor,
        );
        event.message = format!(
            "removed leftovers from when this machine was node {former_id}, except volumes: {names}"
        );
        self.control.commit_with_event(Txn::new(), event).await.map(drop)
    }

    /// Marks a member as forked and emits an event, at most once.
    pub async fn record_fork(self, id: u64) -> Result<(), Error> {
        let name =
            self.control.nodes().member(id)?.map_or_else(|| id.to_string(), |member| member.name);
        let actor = Actor::node(self.control.node_name());
        let mut event = self.control.cluster_event("node_forked", "node", &name, "noticed", &actor);
        event.message = format!(
            "the node now runs as a separate cluster after a backup restore or quorum recovery: stop it, run `smrctl \
             node rm {name}`, empty its data directory and join it again"
        );
        let key = FORKED.key(id);
        let put = Txn::new().when(key.absent()).then(key.put(&event.time));

        // The compare fails harmlessly if another member recorded it first.
        self.control.commit_with_event(put, event).await?;
        // Members that restart without this record refuse to vote, and so would never get it.
        Ok(self.control.store().persist_commit().await?)
    }
}
