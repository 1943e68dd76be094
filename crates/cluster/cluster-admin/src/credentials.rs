//! What removal and CA rotation do to each [`MemberCredential`]. `smr-certificates` replaces the keys
//! of routes.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_control::{Actor, Error};
use smr_keyspace::{DASHBOARD_LINKS, MEMBERS, RemovedMember, Table};
use smr_model::Member;
use smr_pki::{AuthoritySet, Identity, MemberCredential, Remedy, RevocationList, issuing_node};
use smr_state::Op;

use crate::{
    ClusterAdmin,
    certificates::{CERTIFICATES, CertificateRecord, REVOKED, Revocation},
    tokens::TOKENS,
};

/// A transaction has at most 1,024 operations. Further tokens of the old CA are rejected all the
/// same, and stay listed until they expire.
const MAX_DELETED_TOKENS: usize = 500;

pub(crate) const REMOVED: Table<u64, Tombstone> = smr_keyspace::REMOVED.view();

/// The record of a removed member.
#[derive(Serialize, Deserialize)]
pub(crate) struct Tombstone {
    #[serde(flatten)]
    pub(crate) member: RemovedMember,
    /// Hex SHA-256 of the CAs whose keys the node had.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) authorities: Vec<String>,
}

/// The certificates that end with a machine's membership.
#[derive(Default)]
pub(crate) struct MachineCertificates {
    pub(crate) node: Vec<CertificateRecord>,
    pub(crate) local_admin: Vec<CertificateRecord>,
    /// The caller's local admin certificate, which stays valid.
    pub(crate) kept: Option<CertificateRecord>,
}

impl MachineCertificates {
    /// Returns the operations that revoke them.
    pub(crate) fn revoke(&self, actor: &Actor, reason: &str, now: Timestamp) -> Vec<Op> {
        let revoked = self.node.iter().chain(&self.local_admin).map(|record| {
            let revocation = record.revocation(&actor.name, reason, now);
            Revocation { with_machine: true, ..revocation }.put(&record.serial)
        });
        // Without a record, the tombstone would reject the caller's certificate.
        revoked.chain(self.kept.iter().map(CertificateRecord::put)).collect()
    }
}

impl ClusterAdmin<'_> {
    /// Returns the valid certificates of a member's machine.
    pub(crate) fn machine_certificates(
        self,
        member: &Member,
        caller: Option<&Identity>,
        now: Timestamp,
    ) -> Result<MachineCertificates, Error> {
        let (id, revoked) = (Some(member.id), self.revoked_serials()?);
        let mut records = self.certificate_records()?;
        if let Some(caller) = caller.filter(|it| issuing_node(&it.serial) == id)
            && !records.iter().any(|record| record.serial == caller.serial)
        {
            let record = CertificateRecord::from_identity(caller, String::new(), now);
            records.push(CertificateRecord { local: id, ..record });
        }
        records.retain(|record| record.not_after >= now && !revoked.contains(&record.serial));
        let mut found = MachineCertificates::default();
        for credential in Remedy::Removal.credentials() {
            match credential {
                MemberCredential::NodeCertificate => {
                    found.node.extend(records.extract_if(.., |it| it.node == id));
                }
                MemberCredential::LocalAdmin => {
                    found.local_admin.extend(records.extract_if(.., |it| it.local == id));
                }
                // The leader deletes the leases of a node with a tombstone, and peers drop its key.
                MemberCredential::WireGuardKey => {}
                other => unreachable!("removal has no action for {other:?}"),
            }
        }
        let is_callers = |it: &CertificateRecord| caller.is_some_and(|own| own.serial == it.serial);
        let index = found.local_admin.iter().position(is_callers);
        found.kept = index.map(|index| found.local_admin.remove(index));
        Ok(found)
    }

    /// Returns the operations that go with the last step of a CA rotation, after which only `set` is
    /// trusted.
    pub(crate) fn plan_end_of_rotation(self, set: &AuthoritySet) -> Result<Vec<Op>, Error> {
        let mut ops = Vec::new();
        for credential in Remedy::CaRotation.credentials() {
            match credential {
                // `set` no longer has the old CA.
                MemberCredential::AuthorityKey => {}
                MemberCredential::JoinTokens => {
                    let signing = set.active().hash();
                    for (id, token) in self.control.rows(&TOKENS)? {
                        let record = self.control.row(&CERTIFICATES.key(&token.serial))?;
                        let is_old = record.is_some_and(|record| record.authority != signing);
                        if is_old && ops.len() < MAX_DELETED_TOKENS {
                            ops.push(TOKENS.key(&id).delete());
                        }
                    }
                }
                // Sessions end with the pass key, but an unused link would start a new one.
                MemberCredential::DashboardSessions => ops.push(DASHBOARD_LINKS.delete_all()),
                other => unreachable!("rotation has no action for {other:?}"),
            }
        }
        Ok(ops)
    }

    /// Returns the names of the removed or restricted nodes that had the key of the CA with this hash.
    pub(crate) fn removed_holders(self, authority: &str) -> Result<Vec<String>, Error> {
        let found = self.control.scan(REMOVED.query())?;
        let tombstones = REMOVED.readable(&found.kvs).map(|(_, tombstone, _)| tombstone);
        let holders = tombstones.filter(|it| it.authorities.iter().any(|hash| hash == authority));
        let mut names: BTreeSet<String> = holders.map(|it| it.member.name).collect();
        names.extend(self.data_key_record()?.former_managers.remove(authority).unwrap_or_default());
        Ok(names.into_iter().collect())
    }

    /// Fills `list` from the local copy. Call again whenever [`smr_keyspace::REVOKED`],
    /// [`smr_keyspace::REMOVED`] or a member changes. A corrupt record cannot block it.
    pub fn load_revocations(self, list: &RevocationList) -> Result<(), Error> {
        let members = self.control.scan(MEMBERS.query())?.kvs;
        let workers = MEMBERS.readable(&members).filter(|(_, it, _)| it.restricted);
        let workers: BTreeSet<u64> = workers.map(|(id, ..)| id).collect();
        let mut removed = BTreeSet::from_iter(self.control.keys(&REMOVED)?);
        removed.extend(&workers);
        list.replace_workers(workers);
        let mut recorded = self.control.keys(&CERTIFICATES)?;
        recorded.retain(|serial| issuing_node(serial).is_some_and(|id| removed.contains(&id)));
        list.replace(self.revoked_serials()?);
        list.replace_removed_issuers(removed, recorded.into_iter().collect());
        Ok(())
    }

    /// Returns whether a local admin certificate was revoked because the machine that issued it was
    /// removed.
    pub fn is_revoked_with_issuer(self, serial: &str) -> Result<bool, Error> {
        let Some(record) = self.control.row(&CERTIFICATES.key(serial))? else {
            return Ok(
                issuing_node(serial).is_some_and(|node| self.control.nodes().is_removed(node))
            );
        };
        let revocation = self.control.row(&REVOKED.key(serial))?;
        Ok(revocation.zip(record.local).is_some_and(|(revocation, issuer)| {
            revocation.with_machine || issuer != self.control.node_id()
        }))
    }
}
