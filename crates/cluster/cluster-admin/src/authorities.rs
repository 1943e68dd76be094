//! The cluster's certificate authorities (CAs). Their keys are stored encrypted, and rotation
//! proceeds in steps so that no node is locked out.

use std::{collections::BTreeSet, time::Duration};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_control::{Actor, ClusterError, Error, Transaction};
use smr_keyspace::{DASHBOARD_LINKS, RowKey, Table};
use smr_model::Health;
use smr_pki::{
    Authority, AuthoritySet, RotationError, RotationPhase, SealedAuthorities, TrustBundle,
};
use smr_state::{Revision, Txn};
use smr_wire::{
    AuthoritiesInfo, AuthorityInfo, RotateAction, RotateRequest, RotationState, TrustInfo,
};

use crate::{ClusterAdmin, certificates::CertificateRecord};

static AUTHORITIES: RowKey<SealedAuthorities> = smr_keyspace::AUTHORITIES.view();
const TRUST: Table<u64, TrustReport> = smr_keyspace::TRUST.view();

/// The CAs that a node reports as trusted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct TrustReport {
    /// Hex SHA-256 of each trusted CA certificate.
    trusts: BTreeSet<String>,
    /// Serial number of the certificate it presents.
    serial: String,
}

impl ClusterAdmin<'_> {
    /// Stores the CAs of a new cluster with encrypted keys. Returns `false` and changes nothing if
    /// the cluster already has CAs.
    pub async fn init_authorities(self, set: &AuthoritySet) -> Result<bool, Error> {
        self.control.strict_barrier().await?;
        let encrypted = self.encrypt_authorities(set)?;
        let txn = Txn::new().when(AUTHORITIES.absent()).then(AUTHORITIES.put(&encrypted));
        Ok(self.control.store().txn(txn).await?.succeeded)
    }

    /// Returns the CAs with their private keys, from the local copy.
    ///
    /// # Errors
    /// [`ClusterError::NoAuthorities`] if none are stored yet.
    pub fn authorities(self) -> Result<AuthoritySet, Error> {
        Ok(self.authority_set()?.0)
    }

    /// Returns the CAs to trust from the local copy, or `None` if none are stored yet. Call again
    /// whenever [`smr_keyspace::AUTHORITIES`] changes.
    pub fn trusted_authorities(self) -> Result<Option<TrustBundle>, Error> {
        self.control.row(&AUTHORITIES)?.map(|encrypted| Ok(encrypted.trust()?)).transpose()
    }

    /// Reports the CAs this node trusts and the serial of the certificate it presents. Call after
    /// reloading either. Writes nothing if the record is unchanged.
    pub async fn report_trust(self, trust: &TrustBundle, serial: &str) -> Result<(), Error> {
        let report =
            TrustReport { trusts: trust.hashes().into_iter().collect(), serial: serial.to_owned() };
        let key = TRUST.key(self.control.node_id());
        if self.control.row(&key)?.is_some_and(|stored| stored == report) {
            return Ok(());
        }
        self.control.store().txn(Txn::new().then(key.put(&report))).await?;
        Ok(())
    }

    /// Returns the CAs, the rotation state, and which nodes trust them.
    pub async fn authorities_info(self, now: Timestamp) -> Result<AuthoritiesInfo, Error> {
        self.control.barrier().await?;
        let (set, _) = self.authority_set()?;
        self.describe_authorities(&set, now)
    }

    /// Performs one step of a CA rotation. A new CA is valid for `lifetime`. Switching requires
    /// that every member trusts both CAs; finishing requires that every certificate still in use
    /// was issued by the new one. For [`RotateAction::Routes`] this only checks that it is allowed;
    /// `smr-certificates` replaces those keys.
    ///
    /// # Errors
    /// [`ClusterError::Rotation`] for a step out of order; [`ClusterError::NotReloaded`] or
    /// [`ClusterError::OldCertificates`] for a premature step, unless it is forced.
    pub async fn rotate(
        self,
        request: RotateRequest,
        lifetime: Duration,
        actor: &Actor,
        now: Timestamp,
    ) -> Result<AuthoritiesInfo, Error> {
        self.control
            .update("cluster CA", async |tx| {
                let set = self.authorities_in(tx)?;
                let info = self.describe_authorities(&set, now)?;
                let (next, kind, verb) = match request.action {
                    RotateAction::Begin => {
                        let next = set.begin(Authority::create(lifetime, now)?)?;
                        (next, "authorities_begun", "begun")
                    }
                    RotateAction::Switch => {
                        let next = set.switch()?;
                        check_reloaded(&info, request.force)?;
                        (next, "authorities_switched", "switched")
                    }
                    RotateAction::Finish => {
                        let next = set.finish()?;
                        check_renewed(&info, request.force)?;
                        (next, "authorities_finished", "finished")
                    }
                    RotateAction::Cancel => (set.cancel()?, "authorities_cancelled", "cancelled"),
                    // The old CA must be gone first, or its holders could fetch the new keys.
                    RotateAction::Routes if set.phase() == RotationPhase::Stable => {
                        return Ok(info);
                    }
                    RotateAction::Routes => return Err(RotationError::InProgress.into()),
                };
                tx.put(&AUTHORITIES, &self.encrypt_authorities(&next)?);
                if request.action == RotateAction::Finish {
                    tx.require(DASHBOARD_LINKS.unchanged_since(tx.start_revision()));
                    tx.extend(self.plan_end_of_rotation(&next)?);
                }
                tx.event(self.control.cluster_event(kind, "authorities", "cluster", verb, actor));
                tx.commit().await?;
                self.describe_authorities(&next, now)
            })
            .await
    }

    /// Returns the CAs, which must still be the same when `tx` commits.
    pub(crate) fn authorities_in(self, tx: &mut Transaction) -> Result<AuthoritySet, Error> {
        let (set, seen) = self.authority_set()?;
        tx.require(AUTHORITIES.unchanged(seen));
        Ok(set)
    }

    pub(crate) fn authority_set(self) -> Result<(AuthoritySet, Revision), Error> {
        let found = self.control.row_with_revision(&AUTHORITIES)?;
        let (encrypted, seen) = found.ok_or(ClusterError::NoAuthorities)?;
        let set = encrypted
            .decrypt(self.control.data_key())
            .map_err(|source| ClusterError::Authorities { source: Box::new(source) })?;
        Ok((set, seen))
    }

    fn encrypt_authorities(self, set: &AuthoritySet) -> Result<SealedAuthorities, Error> {
        set.encrypt(self.control.data_key())
            .map_err(|source| Error::Encryption { key: AUTHORITIES.to_string(), source })
    }

    fn describe_authorities(
        self,
        set: &AuthoritySet,
        now: Timestamp,
    ) -> Result<AuthoritiesInfo, Error> {
        let trust = set.trust();
        let hashes = trust.hashes();
        let current: BTreeSet<String> = hashes.iter().cloned().collect();
        let signing = set.active().hash();
        let reports = self.control.rows(&TRUST)?;
        let health = self.control.nodes().node_health()?;
        let records = self.certificate_records()?;
        let nodes = self.control.nodes().members()?.into_iter().map(|member| {
            let report = reports.get(&member.id);
            let is_renewed = |report: &TrustReport| {
                records.iter().any(|r| r.serial == report.serial && r.authority == signing)
            };
            TrustInfo {
                node: member.id,
                ready: health.get(&member.id).is_none_or(|h| h.state == Health::Ready),
                current: report.is_some_and(|report| report.trusts == current),
                renewed: report.is_some_and(is_renewed),
                name: member.name,
            }
        });
        let revoked = self.revoked_serials()?;
        let is_old_user = |record: &&CertificateRecord| {
            record.is_users()
                && record.authority != signing
                && record.not_after >= now
                && !revoked.contains(&record.serial)
        };
        let users: BTreeSet<String> =
            records.iter().filter(is_old_user).map(|record| record.name.clone()).collect();
        let expiry = |hash: &str| {
            let known = [Some(set.active()), set.next()].into_iter().flatten();
            known.into_iter().find(|a| a.hash() == hash).map(|a| a.validity().not_after)
        };
        let authorities = hashes.into_iter().map(|fingerprint| AuthorityInfo {
            signs: fingerprint == signing,
            not_after: expiry(&fingerprint),
            fingerprint,
        });
        Ok(AuthoritiesInfo {
            state: match set.phase() {
                RotationPhase::Stable => RotationState::Stable,
                RotationPhase::Begun => RotationState::Begun,
                RotationPhase::Switched => RotationState::Switched,
            },
            authorities: authorities.collect(),
            nodes: nodes.collect(),
            old_users: users.into_iter().collect(),
            exposed_to: self.removed_holders(&signing)?,
        })
    }
}

/// Checks that every member trusts the new CA. `force` skips nodes that are down.
fn check_reloaded(info: &AuthoritiesInfo, force: bool) -> Result<(), Error> {
    let nodes = node_names_where(info, |node| !node.current && (node.ready || !force));
    if nodes.is_empty() { Ok(()) } else { Err(ClusterError::NotReloaded { nodes }.into()) }
}

/// Checks that every certificate in use was issued by the new CA. `force` skips users, and nodes
/// that are down.
fn check_renewed(info: &AuthoritiesInfo, force: bool) -> Result<(), Error> {
    let nodes = node_names_where(info, |node| !node.renewed && (node.ready || !force));
    let users = if force { Vec::new() } else { info.old_users.clone() };
    if nodes.is_empty() && users.is_empty() {
        return Ok(());
    }
    Err(ClusterError::OldCertificates { nodes, users }.into())
}

fn node_names_where(
    info: &AuthoritiesInfo,
    predicate: impl Fn(&&TrustInfo) -> bool,
) -> Vec<String> {
    info.nodes.iter().filter(predicate).map(|node| node.name.clone()).collect()
}
