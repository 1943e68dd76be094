//! The cluster's certificate authorities (CAs). Their keys are stored encrypted, and rotation
//! proceeds in steps so that no node is locked out.

use std::{collections::BTreeSet, time::Duration};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_control::{
    Actor, ClusterError, Error,
    cluster::{MAX_ATTEMPTS, encode, prefix_unchanged, unchanged},
    keyspace,
};
use smr_model::{Health, NodeHealth};
use smr_pki::{
    Authority, AuthoritySet, Role, RotationError, RotationPhase, SealedAuthorities, TrustBundle,
};
use smr_state::{Compare, Op, Revision, Txn};
use smr_wire::{
    AuthoritiesInfo, AuthorityInfo, RotateAction, RotateRequest, RotationState, TrustInfo,
};

use crate::{ClusterAdmin, certificates::CertificateRecord};

/// The CAs that a node reports as trusted, stored under [`keyspace::TRUST`].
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
        let txn = Txn::new()
            .when(Compare::absent(keyspace::AUTHORITIES))
            .then(Op::put(keyspace::AUTHORITIES, encrypted));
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
    /// whenever [`keyspace::AUTHORITIES`] changes.
    pub fn trusted_authorities(self) -> Result<Option<TrustBundle>, Error> {
        let found = self.control.record::<SealedAuthorities>(keyspace::AUTHORITIES)?;
        found.map(|(encrypted, _)| Ok(encrypted.trust()?)).transpose()
    }

    /// Reports the CAs this node trusts and the serial of the certificate it presents. Call after
    /// reloading either. Writes nothing if the record is unchanged.
    pub async fn report_trust(self, trust: &TrustBundle, serial: &str) -> Result<(), Error> {
        let report =
            TrustReport { trusts: trust.hashes().into_iter().collect(), serial: serial.to_owned() };
        let key = keyspace::trust(self.control.node_id());
        if self.control.record::<TrustReport>(&key)?.is_some_and(|(stored, _)| stored == report) {
            return Ok(());
        }
        self.control.store().txn(Txn::new().then(Op::put(key, encode(&report)))).await?;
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
        for _ in 0..MAX_ATTEMPTS {
            self.control.strict_barrier().await?;
            let revision = self.control.revision();
            let (set, seen) = self.authority_set()?;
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
                RotateAction::Routes if set.phase() == RotationPhase::Stable => return Ok(info),
                RotateAction::Routes => return Err(RotationError::InProgress.into()),
            };
            let mut txn = Txn::new()
                .when(unchanged(keyspace::AUTHORITIES, seen))
                .then(Op::put(keyspace::AUTHORITIES, self.encrypt_authorities(&next)?));
            if request.action == RotateAction::Finish {
                txn = txn.when(prefix_unchanged(keyspace::DASHBOARD_LINKS, revision));
                txn.then.extend(self.plan_end_of_rotation(&next)?);
            }
            let event = self.control.cluster_event(kind, "authorities", "cluster", verb, actor);
            if self.control.commit_with_event(txn, event).await?.is_some() {
                return self.describe_authorities(&next, now);
            }
        }
        Err(Error::Contended { key: "cluster CA".to_owned() })
    }

    pub(crate) fn authority_set(self) -> Result<(AuthoritySet, Revision), Error> {
        let found = self.control.record::<SealedAuthorities>(keyspace::AUTHORITIES)?;
        let (encrypted, seen) = found.ok_or(ClusterError::NoAuthorities)?;
        let set = encrypted
            .decrypt(self.control.data_key())
            .map_err(|source| ClusterError::Authorities { source: Box::new(source) })?;
        Ok((set, seen))
    }

    fn encrypt_authorities(self, set: &AuthoritySet) -> Result<Vec<u8>, Error> {
        let encrypted = set.encrypt(self.control.data_key()).map_err(|source| {
            Error::Encryption { key: keyspace::AUTHORITIES.to_owned(), source }
        })?;
        Ok(encode(&encrypted))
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
        let reports = self.control.records_by_id::<TrustReport>(keyspace::TRUST)?;
        let health = self.control.records_by_id::<NodeHealth>(keyspace::HEALTH)?;
        let records = self.certificate_records()?;
        let nodes = self.control.members()?.into_iter().map(|member| {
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
            matches!(record.role, Role::Admin | Role::Operator | Role::Viewer)
                && record.local.is_none()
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
