//! Restricts the members that have become workers, and lifts that for those that were promoted.
//!
//! This changes only their records. The leader then changes Raft's membership, and each node
//! exchanges its own state when it learns of it.

mod exposure;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_control::{Actor, Error, Transaction};
use smr_keyspace::{
    CLUSTER_SETTINGS, DATA_KEY_REPORTS, HOST_RESERVATIONS, MEMBERS, NODE_SETTINGS, NODES,
};
use smr_model::{Feature, Member, NodeRole, NodeSettings, TrustedFor};
use smr_wire::{ClusterSettings, WorkerTrust};

pub use self::exposure::{Exposure, Obstacle};
use crate::ClusterAdmin;

/// The most unexpired certificates of one restricted worker. Each is a row.
const MAX_CERTIFICATES: usize = 64;

/// How far [`ClusterAdmin::convert_workers`] has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conversion {
    /// Every worker is restricted.
    Done,
    /// The managers are copying images that only workers have.
    WaitsForImages,
    /// A worker has an [`Obstacle`].
    Obstructed,
}

impl ClusterAdmin<'_> {
    /// Stores that workers are restricted, unless that is stored already. A leader of 0.6 would
    /// otherwise give every worker the whole state.
    ///
    /// # Errors
    /// [`Error::OlderMember`] while a member would convert workers in the way of 0.6.
    pub async fn end_trust_in_workers(self) -> Result<(), Error> {
        if self.control.nodes().settings()?.workers == WorkerTrust::Restricted {
            return Ok(());
        }
        self.control.nodes().require_feature(Feature::SafeDefaults)?;

        // One transaction cannot hold hundreds of members.
        for worker in self.control.nodes().members()?.iter().filter(|it| it.is_trusted_worker()) {
            let key = NODE_SETTINGS.key(worker.id);
            let mark = async |tx: &mut Transaction| -> Result<(), Error> {
                let settings = tx.get(&key)?.unwrap_or_default();
                let trusted_for = settings.trusted_for.or(Some(TrustedFor::Upgrade));
                tx.require(MEMBERS.key(worker.id).exists());
                tx.put(&key, &NodeSettings { trusted_for, ..settings });
                Ok(())
            };
            self.control.update(&worker.name, mark).await?;
        }

        let store = async |tx: &mut Transaction| -> Result<(), Error> {
            let settings = tx.get(&CLUSTER_SETTINGS)?.unwrap_or_default();
            let workers = WorkerTrust::Restricted;
            tx.put(&CLUSTER_SETTINGS, &ClusterSettings { workers, ..settings });
            Ok(())
        };
        self.control.update("cluster settings", store).await
    }

    /// Brings the record of each member in line with its role. With `waits_for_images`, workers wait
    /// until the managers have copied their images, because no node takes one from a restricted worker.
    pub async fn convert_workers(self, waits_for_images: bool) -> Result<Conversion, Error> {
        self.end_trust_in_workers().await?;

        let mut members = self.control.nodes().members()?;
        members.retain(|it| it.restricted != (it.role == NodeRole::Worker));
        let (promoted, trusted): (Vec<_>, Vec<_>) = members.iter().partition(|it| it.restricted);
        for Member { id, name, .. } in promoted {
            self.control.update(name, async |tx| self.convert(*id, tx)).await?;
        }

        let mut ready = Vec::new();
        for worker in &trusted {
            if self.obstacle(worker)?.is_none() {
                ready.push(*worker);
            }
        }
        if waits_for_images
            && !ready.is_empty()
            && self.control.images().has_images_to_copy().await?
        {
            return Ok(Conversion::WaitsForImages);
        }
        for Member { id, name, .. } in &ready {
            self.control.update(name, async |tx| self.convert(*id, tx)).await?;
        }
        Ok(if ready.len() == trusted.len() { Conversion::Done } else { Conversion::Obstructed })
    }

    fn convert(self, id: u64, tx: &mut Transaction) -> Result<(), Error> {
        let member = tx.get(&MEMBERS.key(id))?;
        let Some(member) = member.filter(|it| it.restricted != (it.role == NodeRole::Worker))
        else {
            return Ok(());
        };
        let (restricted, actor) = (!member.restricted, Actor::node(self.control.node_name()));
        if restricted {
            self.withdraw_trust(&member, tx)?;
        }
        let verb = if restricted { "restricted" } else { "trusted" };
        tx.event(self.control.cluster_event("node_changed", "node", &member.name, verb, &actor));
        tx.put(&MEMBERS.key(id), &Member { restricted, ..member });
        Ok(())
    }

    /// Takes a manager's part from a node, and records that it has had the keys.
    ///
    /// It revokes nothing. With the CA's key the node could have made any certificate or token, so
    /// only a rotation helps, and a revocation would lock out the laptops that were set up there.
    fn withdraw_trust(self, member: &Member, tx: &mut Transaction) -> Result<(), Error> {
        let id = member.id;
        let settings = tx.get(&NODE_SETTINGS.key(id))?.unwrap_or_default();
        let status = tx.get(&NODES.key(id))?;
        let own_labels = status.as_ref().map(|it| it.labels.clone()).unwrap_or_default();
        let targets = self.control.nodes().backup_targets_used_on(id)?;
        tx.put(&NODE_SETTINGS.key(id), &restricted_settings(settings, own_labels, targets));

        if let Some(mut status) = status {
            status.labels.remove(NodeSettings::EDGE_LABEL);
            tx.put(&NODES.key(id), &status.of_restricted_worker());
        }
        tx.extend([HOST_RESERVATIONS.key(id).delete(), DATA_KEY_REPORTS.key(id).delete()]);
        self.record_former_manager(&member.name, tx)
    }

    /// Returns what an administrator should know about the cluster's keys, from the local copy.
    pub fn notes(self) -> Vec<String> {
        if self.control.is_restricted_worker() {
            return Vec::new();
        }
        // Only notes are lost, and other checks report an unreadable keyspace.
        Vec::from_iter(self.data_key_note().unwrap_or_default())
    }

    /// Keeps a restricted worker from filling the keyspace with certificates.
    pub(crate) fn check_renewal_rate(self, id: u64, now: Timestamp) -> Result<(), Error> {
        let records = self.certificate_records()?;
        let valid = records.iter().filter(|it| it.node == Some(id) && it.not_after >= now).count();
        if valid < MAX_CERTIFICATES {
            return Ok(());
        }
        let allowed = format!("at most {MAX_CERTIFICATES} unexpired certificates of a worker");
        Err(Error::Parameter {
            name: "request",
            value: format!("certificate {}", valid + 1),
            allowed,
        })
    }
}

/// Returns the settings with which a node keeps its replicas and their backups once it is restricted.
/// `own_labels` are those of its configuration, which will no longer count.
fn restricted_settings(
    mut settings: NodeSettings,
    mut own_labels: BTreeMap<String, String>,
    mut backup_targets: BTreeSet<String>,
) -> NodeSettings {
    // These grant secrets, so they must come from an administrator.
    own_labels.remove(NodeSettings::EDGE_LABEL);
    own_labels.remove(NodeSettings::BACKUP_TARGETS_LABEL);
    backup_targets.extend(settings.backup_targets().map(str::to_owned));

    let mut labels = own_labels;
    // Visitors may reach the worker while no manager is up. A demotion is meant to end that.
    if settings.trusted_for.take() == Some(TrustedFor::Upgrade) {
        labels.insert(NodeSettings::EDGE_LABEL.to_owned(), "true".to_owned());
    }
    labels.append(&mut settings.labels);
    if !backup_targets.is_empty() {
        let list = Vec::from_iter(backup_targets).join(",");
        labels.insert(NodeSettings::BACKUP_TARGETS_LABEL.to_owned(), list);
    }
    NodeSettings { labels, ..settings }
}

/// Lists the first few names, if there are any.
pub(crate) fn some_of<'a>(names: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let mut names = names.into_iter();
    let first: Vec<String> = names.by_ref().take(3).map(|it| format!("`{it}`")).collect();
    match names.count() {
        0 => (!first.is_empty()).then(|| first.join(", ")),
        more => Some(format!("{} and {more} more", first.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn only_an_upgrade_makes_an_edge_worker_and_no_node_grants_itself_anything() {
        let own =
            labels(&[("disk", "ssd"), ("io.smr.edge", "true"), ("io.smr.backup-targets", "a/all")]);
        let restricted = |trusted_for| {
            let settings = NodeSettings { trusted_for, ..NodeSettings::default() };
            restricted_settings(settings, own.clone(), ["shop/s3".to_owned()].into())
        };

        let kept = [("disk", "ssd"), ("io.smr.backup-targets", "shop/s3")];
        assert_eq!(restricted(None).labels, labels(&kept));

        let upgraded = restricted(Some(TrustedFor::Upgrade));
        assert!(upgraded.is_edge() && upgraded.trusted_for.is_none());
        assert_eq!(upgraded.backup_targets().collect::<Vec<_>>(), ["shop/s3"]);
    }
}
