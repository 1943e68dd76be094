//! Issuing and recording certificates.

use std::{collections::BTreeSet, time::Duration};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_control::{Actor, ClusterError, Error};
use smr_keyspace::{MEMBERS, REMOVED, Table, Text};
use smr_model::Member;
use smr_pki::{
    Credentials, ExposeSecret as _, Identity, Role, Subject, issuing_node, request_key_id,
};
use smr_state::{Op, Txn};
use smr_wire::{
    CertificateAnswer, CertificateInfo, CertificateList, CertificateRequest, JoinRequest, Secret,
    UserCreate, UserCreated,
};

use crate::{ClusterAdmin, addresses::subject};

pub(crate) const CERTIFICATES: Table<Text, CertificateRecord> = smr_keyspace::CERTIFICATES.view();
pub(crate) const REVOKED: Table<Text, Revocation> = smr_keyspace::REVOKED.view();

/// Stored record of an issued certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CertificateRecord {
    pub(crate) serial: String,
    pub(crate) name: String,
    pub(crate) role: Role,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<u64>,
    /// For a local admin certificate: the node that issued it and renews it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) local: Option<u64>,
    /// For a certificate that a user has renewed: the serial number of the one that an administrator issued.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) original: Option<String>,
    /// Hex SHA-256 of the issuing CA's certificate.
    #[serde(default)]
    pub(crate) authority: String,
    pub(crate) issued: Timestamp,
    pub(crate) not_after: Timestamp,
}

/// Stored record of a revocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Revocation {
    pub(crate) at: Timestamp,
    pub(crate) by: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) reason: String,
    /// Expiry of the certificate; unknown if it was never recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) not_after: Option<Timestamp>,
    /// Node id, if it is a node certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<u64>,
    /// Whether the machine that held the certificate was removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) with_machine: bool,
}

impl Revocation {
    pub(crate) fn put(&self, serial: &str) -> Op {
        REVOKED.key(serial).put(self)
    }
}

impl CertificateRecord {
    pub(crate) fn from_identity(identity: &Identity, authority: String, now: Timestamp) -> Self {
        Self {
            serial: identity.serial.clone(),
            name: identity.name.clone(),
            role: identity.role,
            node: identity.node_id,
            local: None,
            original: None,
            authority,
            issued: now,
            not_after: identity.not_after,
        }
    }

    /// Returns whether it is that of a person or a program, and not of a node, a token or a machine's administrator.
    pub(crate) fn is_users(&self) -> bool {
        matches!(self.role, Role::Admin | Role::Operator | Role::Viewer) && self.local.is_none()
    }

    /// Returns the serial number that a certificate shares with its renewals.
    pub(crate) fn original_serial(&self) -> &str {
        self.original.as_deref().unwrap_or(&self.serial)
    }

    pub(crate) fn put(&self) -> Op {
        CERTIFICATES.key(&self.serial).put(self)
    }

    pub(crate) fn revocation(&self, by: &str, reason: &str, now: Timestamp) -> Revocation {
        Revocation {
            at: now,
            by: by.to_owned(),
            reason: reason.to_owned(),
            not_after: Some(self.not_after),
            node: self.node,
            with_machine: false,
        }
    }

    pub(crate) fn info(self, revocation: Option<Revocation>, now: Timestamp) -> CertificateInfo {
        const DAY: i64 = 24 * 3600;
        let (revoked, reason) = match revocation {
            Some(Revocation { at, by, reason, .. }) if reason.is_empty() => {
                (Some(at), format!("by {by}"))
            }
            Some(Revocation { at, by, reason, .. }) => (Some(at), format!("{reason} (by {by})")),
            None => (None, String::new()),
        };
        CertificateInfo {
            days_left: (self.not_after.as_second() - now.as_second()).div_euclid(DAY),
            serial: self.serial,
            name: self.name,
            role: self.role.to_string(),
            node: self.node,
            local: self.local,
            issued: self.issued,
            not_after: self.not_after,
            authority_ended: false,
            revoked,
            reason,
        }
    }
}

impl ClusterAdmin<'_> {
    /// Records a certificate that the active CA has just issued outside this module.
    pub async fn record_certificate(
        self,
        identity: &Identity,
        now: Timestamp,
    ) -> Result<(), Error> {
        let authority = match self.authority_set() {
            Ok((set, _)) => set.active().hash(),
            Err(Error::Cluster(ClusterError::NoAuthorities)) => String::new(),
            Err(error) => return Err(error),
        };
        let record = CertificateRecord::from_identity(identity, authority, now);
        self.control.store().txn(Txn::new().then(record.put())).await?;
        Ok(())
    }

    /// Records this node's local admin certificate, unless it is already recorded or belongs to
    /// another cluster.
    pub async fn record_local(
        self,
        credentials: &Credentials,
        now: Timestamp,
    ) -> Result<(), Error> {
        if self.control.is_restricted_worker() {
            return Ok(());
        }
        let identity = credentials.identity();
        let known = self.control.has_row(&CERTIFICATES.key(&identity.serial))?;
        let set = match self.authority_set() {
            Ok((set, _)) => set,
            Err(Error::Cluster(ClusterError::NoAuthorities)) => return Ok(()),
            Err(error) => return Err(error),
        };
        let trusted = set.trust().hashes();
        let is_ours = credentials.authorities().hashes().iter().any(|hash| trusted.contains(hash));
        if known || !is_ours || identity.role != Role::Admin {
            return Ok(());
        }
        let record = CertificateRecord::from_identity(identity, set.active().hash(), now);
        let issuer = issuing_node(&identity.serial).unwrap_or(self.control.node_id());
        let record = CertificateRecord { local: Some(issuer), ..record };
        // A record that arrived after the removal would make the certificate valid again.
        let txn = Txn::new().when(REMOVED.key(issuer).absent()).then(record.put());
        self.control.store().txn(txn).await?;
        Ok(())
    }

    /// Issues a key and certificate for a user and records the certificate.
    ///
    /// # Errors
    /// [`ClusterError::Pki`] for a name or role that is invalid for users;
    /// [`ClusterError::HigherRole`]; [`ClusterError::NoAuthorities`].
    pub async fn issue_user(
        self,
        name: &str,
        role: Role,
        lifetime: Duration,
        actor: &Actor,
        now: Timestamp,
    ) -> Result<Credentials, Error> {
        if role == Role::Join {
            let allowed = "`admin`, `operator` or `viewer`".to_owned();
            return Err(Error::Parameter { name: "role", value: role.to_string(), allowed });
        }
        let subject = Subject::user(name, role)?;
        self.control
            .update("cluster CA", async |tx| {
                self.refuse_lower_role(name, role, now)?;
                let set = self.authorities_in(tx)?;
                let credentials = set.issue(&subject, lifetime, now)?;
                let record = CertificateRecord::from_identity(
                    credentials.identity(),
                    set.active().hash(),
                    now,
                );
                tx.push(record.put());
                tx.event(self.control.cluster_event(
                    "certificate_issued",
                    "user",
                    name,
                    "issued",
                    actor,
                ));
                Ok(credentials)
            })
            .await
    }

    /// The role is in the certificate, so a new one takes nothing away. Revoking the others instead would let a
    /// mistyped name lock somebody out.
    fn refuse_lower_role(self, name: &str, role: Role, now: Timestamp) -> Result<(), Error> {
        for record in self.certificate_records()? {
            let is_held = record.name == name && record.is_users() && record.not_after >= now;
            if is_held
                && !role.covers(record.role)
                && !self.control.has_row(&REVOKED.key(&record.serial))?
            {
                return Err(
                    ClusterError::HigherRole { name: record.name, role: record.role }.into()
                );
            }
        }
        Ok(())
    }

    /// Like [`ClusterAdmin::issue_user`], with the control API's request and response types. `lifetime`
    /// is the default if the request sets none.
    ///
    /// # Errors
    /// Those of [`ClusterAdmin::issue_user`]; [`Error::Parameter`] for a lifetime below one minute.
    pub async fn create_user(
        self,
        request: &UserCreate,
        lifetime: Duration,
        actor: &Actor,
        now: Timestamp,
    ) -> Result<UserCreated, Error> {
        const LEAST: u64 = 60;
        if let Some(seconds) = request.ttl_seconds.filter(|seconds| *seconds < LEAST) {
            let allowed = format!("{LEAST} seconds or more");
            return Err(Error::Parameter {
                name: "ttlSeconds",
                value: seconds.to_string(),
                allowed,
            });
        }
        let lifetime = request.ttl_seconds.map_or(lifetime, Duration::from_secs);
        let role = request.role.parse().map_err(smr_pki::PkiError::from)?;
        let credentials = self.issue_user(&request.name, role, lifetime, actor, now).await?;
        Ok(user_created(&credentials, now))
    }

    /// Renews a member's certificate for the same key. `caller` may present an expired certificate,
    /// since it still proves possession of the key. A certificate that had already expired when
    /// another certificate of the node was revoked counts as revoked.
    ///
    /// # Errors
    /// [`ClusterError::NotAMember`] if the caller is not a member, is revoked or uses a different
    /// key; [`ClusterError::Pki`], [`ClusterError::NoAuthorities`].
    pub async fn renew(
        self,
        request: &CertificateRequest,
        caller: &Identity,
        lifetime: Duration,
        now: Timestamp,
    ) -> Result<CertificateAnswer, Error> {
        let not_a_member = || ClusterError::NotAMember { name: caller.name.clone() };
        let id = caller.node_id.ok_or_else(not_a_member)?;
        self.control
            .update(&format!("node {id}"), async |tx| {
                let key = MEMBERS.key(id);
                let member = tx.get(&key)?.ok_or_else(not_a_member)?;
                let is_other_key = !member.key_id.is_empty() && member.key_id != caller.key_id;
                if is_other_key
                    || request_key_id(&request.request)? != caller.key_id
                    || self.is_effectively_revoked(id, caller)?
                {
                    return Err(not_a_member().into());
                }
                if member.restricted {
                    self.check_renewal_rate(id, now)?;
                }
                let set = self.authorities_in(tx)?;
                let addresses = JoinRequest {
                    domains: request.domains.clone(),
                    ips: request.ips.clone(),
                    ..JoinRequest::default()
                };
                let subject = subject(&addresses, &member)?;
                let issued = set.active().sign_node(&request.request, &subject, lifetime, now)?;
                let record =
                    CertificateRecord::from_identity(&issued.identity, set.active().hash(), now);
                tx.push(record.put());
                if member.key_id.is_empty() {
                    tx.put(
                        &key,
                        &Member { key_id: issued.identity.key_id.clone(), ..member.clone() },
                    );
                }
                let actor = Actor { name: caller.name.clone(), role: caller.role };
                tx.event(self.control.cluster_event(
                    "certificate_issued",
                    "node",
                    &member.name,
                    "requested",
                    &actor,
                ));
                Ok(CertificateAnswer { certificate: issued.pem, authorities: set.trust().to_pem() })
            })
            .await
    }

    /// Returns whether a node's certificate is revoked, or expired before another of its
    /// certificates was revoked. Expired certificates are not added to the revocation list, but
    /// their key may be just as compromised.
    fn is_effectively_revoked(self, id: u64, caller: &Identity) -> Result<bool, Error> {
        if self.control.has_row(&REVOKED.key(&caller.serial))? {
            return Ok(true);
        }
        let revocations = self.control.rows(&REVOKED)?;
        Ok(revocations.values().any(|it| it.node == Some(id) && it.at >= caller.not_after))
    }

    /// Lists all recorded certificates, sorted by name and expiry.
    pub async fn certificates(self, now: Timestamp) -> Result<CertificateList, Error> {
        self.control.barrier().await?;
        let mut items = Vec::new();
        let trusted = self.trusted_authorities()?.map(|trust| trust.hashes()).unwrap_or_default();
        for record in self.certificate_records()? {
            let revocation = self.control.row(&REVOKED.key(&record.serial))?;
            let authority_ended =
                !record.authority.is_empty() && !trusted.contains(&record.authority);
            let info = record.info(revocation, now);
            items.push(CertificateInfo { authority_ended, ..info });
        }
        items.sort_by(|a, b| {
            smr_model::natural_cmp(&a.name, &b.name)
                .then_with(|| a.not_after.cmp(&b.not_after))
                .then_with(|| a.serial.cmp(&b.serial))
        });
        Ok(CertificateList { items })
    }

    /// Returns the revoked serial numbers from the local copy.
    pub fn revoked_serials(self) -> Result<BTreeSet<String>, Error> {
        Ok(self.control.keys(&REVOKED)?.into_iter().collect())
    }

    /// Returns the nodes with a revoked certificate, whose keys may be compromised. Reads the local
    /// copy.
    pub fn revoked_nodes(self) -> Result<BTreeSet<u64>, Error> {
        Ok(self.control.rows(&REVOKED)?.into_values().filter_map(|it| it.node).collect())
    }

    pub(crate) fn certificate_records(self) -> Result<Vec<CertificateRecord>, Error> {
        Ok(self.control.rows(&CERTIFICATES)?.into_values().collect())
    }
}

/// Returns the response that hands new credentials to their user.
pub(crate) fn user_created(credentials: &Credentials, now: Timestamp) -> UserCreated {
    let record = CertificateRecord::from_identity(credentials.identity(), String::new(), now);
    let bundle = Secret::new(credentials.bundle().expose_secret());
    UserCreated { certificate: record.info(None, now), bundle }
}
