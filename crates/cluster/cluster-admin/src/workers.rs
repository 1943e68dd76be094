//! Turns trusted workers into restricted ones and back, as the setting and their roles say.
//!
//! This changes only their records. The leader then changes Raft's membership, and each node
//! exchanges its own state when it learns of it.

use std::collections::BTreeSet;

use jiff::Timestamp;
use smr_control::{Actor, Error, Transaction};
use smr_keyspace::{
    CLUSTER_SETTINGS, DATA_KEY_REPORTS, HOST_RESERVATIONS, MEMBERS, NODE_SETTINGS, NODES,
};
use smr_model::{Feature, Member, NodeRole};
use smr_wire::WorkerTrust;

use crate::{ClusterAdmin, tokens::TOKENS};

/// The most unexpired certificates of one restricted worker. Each is a row.
const MAX_CERTIFICATES: usize = 64;

impl ClusterAdmin<'_> {
    /// Brings the record of each member in line with the setting. A worker that still has a vote is
    /// left for a later call, and makes this return `true`.
    pub async fn convert_workers(self, now: Timestamp) -> Result<bool, Error> {
        let (settings, mut has_voter) = (self.control.settings()?, false);
        let mut members = self.control.members()?;
        members.retain(|it| it.restricted != settings.restricts(it.role));
        for Member { id, name, .. } in members {
            if self.control.store().status().voters.contains(&id) {
                has_voter = true;
                continue;
            }
            self.control.update(&name, async |tx| self.convert(id, now, tx)).await?;
        }
        Ok(has_voter)
    }

    fn convert(self, id: u64, now: Timestamp, tx: &mut Transaction) -> Result<(), Error> {
        let settings = tx.get(&CLUSTER_SETTINGS)?.unwrap_or_default();
        let member = tx.get(&MEMBERS.key(id))?;
        let Some(member) = member.filter(|it| it.restricted != settings.restricts(it.role)) else {
            return Ok(());
        };
        let (restricted, actor) = (!member.restricted, Actor::node(self.control.node_name()));
        if restricted {
            self.withdraw_trust(&member, &actor, now, tx)?;
        }
        let verb = if restricted { "restricted" } else { "trusted" };
        tx.event(self.control.cluster_event("node_changed", "node", &member.name, verb, &actor));
        tx.put(&MEMBERS.key(id), &Member { restricted, ..member });
        Ok(())
    }

    /// Revokes what a node could use of a manager's credentials, and notes what it cannot revoke.
    fn withdraw_trust(
        self,
        member: &Member,
        actor: &Actor,
        now: Timestamp,
        tx: &mut Transaction,
    ) -> Result<(), Error> {
        let id = member.id;
        // Its replicas must keep matching their constraints.
        if let Some(mut status) = tx.get(&NODES.key(id))? {
            let mut settings = tx.get(&NODE_SETTINGS.key(id))?.unwrap_or_default();
            let mut labels = status.labels.clone();
            labels.append(&mut settings.labels);
            // This one must come from an administrator.
            if status.labels.remove(smr_model::NodeSettings::EDGE_LABEL).is_some() {
                labels.remove(smr_model::NodeSettings::EDGE_LABEL);
            }
            tx.put(&NODE_SETTINGS.key(id), &smr_model::NodeSettings { labels, ..settings });
            tx.put(&NODES.key(id), &status.of_restricted_worker());
        }
        tx.extend([HOST_RESERVATIONS.key(id).delete(), DATA_KEY_REPORTS.key(id).delete()]);
        // It keeps its node certificate until it has a new one; its record limits that.
        let mut certificates = self.machine_certificates(member, None, now)?;
        certificates.node.clear();
        let reason = format!("node `{}` became a restricted worker", member.name);
        tx.extend(certificates.revoke(actor, &reason, now));
        let tokens = self.control.rows(&TOKENS)?.into_iter();
        let for_managers = tokens.filter(|(_, token)| token.role == NodeRole::Voter);
        tx.extend(for_managers.take(500).map(|(id, _)| TOKENS.key(&id).delete()));
        self.record_former_manager(&member.name, tx)
    }

    /// Fails if the cluster cannot change to this setting now.
    pub(crate) fn check_worker_trust(
        self,
        wanted: WorkerTrust,
        tx: &mut Transaction,
    ) -> Result<(), Error> {
        tx.require(MEMBERS.unchanged_since(tx.start_revision()));
        if wanted == WorkerTrust::Restricted {
            return self.control.require_feature(Feature::RestrictedWorkers);
        }
        let statuses = self.control.scan(NODES.query())?.kvs;
        let Some((_, node, _)) = NODES.readable(&statuses).find(|(_, it, _)| it.restricts_workers)
        else {
            return Ok(());
        };
        let allowed = format!(
            "`restricted`, as long as node `{}` has `cluster.workers = \"restricted\"` in its configuration",
            node.name
        );
        Err(Error::Parameter { name: "workers", value: wanted.as_str().to_owned(), allowed })
    }

    /// Returns what an administrator should know about the trust in workers, from the local copy.
    pub fn notes(self) -> Vec<String> {
        // Only notes are lost, and other checks report an unreadable keyspace.
        self.read_notes().unwrap_or_default()
    }

    fn read_notes(self) -> Result<Vec<String>, Error> {
        let mut notes = Vec::new();
        if self.control.is_restricted_worker() {
            return Ok(notes);
        }
        let (settings, members) = (self.control.settings()?, self.control.members()?);
        let is_trusted = |it: &&Member| it.role == NodeRole::Worker && !it.restricted;
        let trusted = some_of(members.iter().filter(is_trusted).map(|it| &it.name));
        if let Some(names) = trusted {
            notes.push(match settings.workers {
                WorkerTrust::Restricted => format!("workers that are still being restricted: {names}"),
                WorkerTrust::Trusted => format!(
                    "root on a worker ({names}) can read every secret and control the cluster; to change that, \
                     run `smrctl cluster settings workers=restricted`"
                ),
            });
        }
        notes.extend(self.data_key_note()?);
        let signing = self.trusted_authorities()?.map(|it| it.hashes()).unwrap_or_default();
        let former = self.data_key_record()?.former_managers;
        let holders: BTreeSet<&String> =
            signing.iter().filter_map(|it| former.get(it)).flatten().collect();
        if let Some(names) = some_of(holders) {
            notes.push(format!(
                "the key of the cluster's CA was on nodes that are now restricted ({names}): run `smrctl cert \
                 rotate-ca` and `smrctl cert rotate-ca routes`, and change the secrets that existed then"
            ));
        }
        Ok(notes)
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

/// Lists the first few names, if there are any.
pub(crate) fn some_of<'a>(names: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let mut names = names.into_iter();
    let first: Vec<String> = names.by_ref().take(3).map(|it| format!("`{it}`")).collect();
    match names.count() {
        0 => (!first.is_empty()).then(|| first.join(", ")),
        more => Some(format!("{} and {more} more", first.join(", "))),
    }
}
