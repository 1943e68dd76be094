//! Users renew their own certificates.
//!
//! A renewal must give nobody more than an administrator has granted. It keeps the name and the role, is
//! revoked with the certificate that it came from, and cannot extend access that was limited on purpose.
//! The previous certificate stays valid, because the response may be lost.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use smr_control::{Actor, ClusterError, Error};
use smr_model::Feature;
use smr_pki::{Identity, Role, Subject};
use smr_wire::UserCreated;

use crate::{
    ClusterAdmin,
    certificates::{CERTIFICATES, CertificateRecord, REVOKED, user_created},
};

/// The most valid renewals of one certificate, so that a viewer cannot fill the store.
const MAX_RENEWALS: usize = 10;
/// A recorded lifetime is slightly less than the requested one, because certificates count whole seconds.
const LIFETIME_TOLERANCE: SignedDuration = SignedDuration::from_mins(1);

impl ClusterAdmin<'_> {
    /// Issues a new key and certificate to `caller`. `lifetime` is the default one for users.
    ///
    /// # Errors
    /// [`ClusterError::NotRenewable`]; [`Error::OlderMember`], whose revocations would miss renewals.
    pub async fn renew_user(
        self,
        caller: &Identity,
        lifetime: Duration,
        now: Timestamp,
    ) -> Result<UserCreated, Error> {
        let refusal = |why: &'static str| {
            Error::from(ClusterError::NotRenewable { name: caller.name.clone(), why })
        };
        let actor = Actor { name: caller.name.clone(), role: caller.role };

        self.control
            .update("certificate list", async |tx| {
                self.control.nodes().require_feature(Feature::SafeDefaults)?;
                // This node may not know of a revocation yet, so the commit depends on its absence.
                if tx.get(&REVOKED.key(&caller.serial))?.is_some() {
                    return Err(refusal("it is revoked"));
                }
                let previous = self.control.row(&CERTIFICATES.key(&caller.serial))?;
                let previous =
                    previous.ok_or_else(|| refusal("the cluster has no record of it"))?;
                if let Some(why) = obstacle(&previous, caller, lifetime) {
                    return Err(refusal(why));
                }

                let original = Some(previous.original_serial().to_owned());
                let mut renewals = self.certificate_records()?;
                renewals.retain(|it| it.original == original && it.not_after >= now);
                tx.require(CERTIFICATES.unchanged_since(tx.start_revision()));
                if renewals.len() >= MAX_RENEWALS {
                    return Err(refusal("too many of its renewals are still valid"));
                }

                let set = self.authorities_in(tx)?;
                let subject = Subject::user(&caller.name, caller.role)?;
                let credentials = set.issue(&subject, lifetime, now)?;
                let identity = credentials.identity();
                let record = CertificateRecord::from_identity(identity, set.active().hash(), now);

                tx.push(CertificateRecord { original, ..record }.put());
                tx.event(self.control.cluster_event(
                    "certificate_issued",
                    "user",
                    &caller.name,
                    "renewed",
                    &actor,
                ));
                Ok(user_created(&credentials, now))
            })
            .await
    }
}

/// Returns why `caller` may not renew the certificate with this record.
fn obstacle(
    record: &CertificateRecord,
    caller: &Identity,
    lifetime: Duration,
) -> Option<&'static str> {
    let granted = record.not_after.duration_since(record.issued) + LIFETIME_TOLERANCE;

    if !record.is_users() {
        Some("it belongs to a machine, and ends with it")
    } else if (&record.name, record.role) != (&caller.name, caller.role) {
        Some("it was issued with another name or role")
    } else if record.role != Role::Admin && granted.unsigned_abs() < lifetime {
        Some("it was issued for a limited time")
    } else {
        None
    }
}
