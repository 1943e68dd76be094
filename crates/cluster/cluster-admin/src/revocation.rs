//! Revoking certificates on request.
//!
//! A new laptop may have the name of a lost one, so revoking that name would lock out the caller too. A
//! request therefore revokes the certificate that it came with only if it names that serial number.

use jiff::Timestamp;
use smr_control::{Actor, ClusterError, Error};
use smr_pki::{Identity, Role};
use smr_wire::{RevokeRequest, RevokeResponse};

use crate::{
    ClusterAdmin,
    certificates::{CERTIFICATES, CertificateRecord, REVOKED},
};

/// What a request names.
#[derive(Clone, Copy)]
enum Target<'a> {
    SerialOrName(&'a str),
    /// A node of the same name is left alone.
    User(&'a str),
}

impl ClusterAdmin<'_> {
    /// Revokes a certificate and its renewals by serial number, or all unexpired certificates of a node
    /// or user by name. Unrecorded serial numbers can be revoked too.
    ///
    /// # Errors
    /// [`ClusterError::NoCertificate`] if the argument is neither a serial number nor a known name.
    pub async fn revoke(
        self,
        serial_or_name: &str,
        request: &RevokeRequest,
        caller: &Identity,
        now: Timestamp,
    ) -> Result<RevokeResponse, Error> {
        self.revoke_target(Target::SerialOrName(serial_or_name), request, caller, now).await
    }

    /// Revokes all unexpired certificates of a user.
    ///
    /// # Errors
    /// [`ClusterError::NoUser`].
    pub async fn revoke_user(
        self,
        name: &str,
        request: &RevokeRequest,
        caller: &Identity,
        now: Timestamp,
    ) -> Result<RevokeResponse, Error> {
        self.revoke_target(Target::User(name), request, caller, now).await
    }

    async fn revoke_target(
        self,
        target: Target<'_>,
        request: &RevokeRequest,
        caller: &Identity,
        now: Timestamp,
    ) -> Result<RevokeResponse, Error> {
        let (Target::SerialOrName(named) | Target::User(named)) = target;
        let actor = Actor { name: caller.name.clone(), role: caller.role };
        let is_own_named = named.eq_ignore_ascii_case(&caller.serial);

        self.control
            .update("certificate list", async |tx| {
                let records = select(self.certificate_records()?, target, now)?;
                // A renewal that commits in between would escape.
                tx.require(CERTIFICATES.unchanged_since(tx.start_revision()));

                let mut response = RevokeResponse::default();
                for record in records {
                    if self.control.has_row(&REVOKED.key(&record.serial))? {
                        continue;
                    }
                    if record.serial == caller.serial && !is_own_named {
                        response.kept = Some(record.info(None, now));
                        continue;
                    }
                    let revocation = record.revocation(&actor.name, &request.reason, now);
                    tx.push(revocation.put(&record.serial));
                    response.revoked.push(record.info(Some(revocation), now));
                }

                if tx.has_writes() {
                    tx.event(self.control.cluster_event(
                        "certificate_revoked",
                        "certificate",
                        named,
                        "revoked",
                        &actor,
                    ));
                }
                Ok(response)
            })
            .await
    }
}

/// Returns the records that `target` stands for.
fn select(
    mut records: Vec<CertificateRecord>,
    target: Target<'_>,
    now: Timestamp,
) -> Result<Vec<CertificateRecord>, ClusterError> {
    let text = match target {
        Target::SerialOrName(text) => text,
        Target::User(name) => {
            records.retain(|it| it.name == name && it.is_users() && it.not_after >= now);
            if records.is_empty() {
                return Err(ClusterError::NoUser { name: name.to_owned() });
            }
            return Ok(records);
        }
    };

    let serial = text.to_ascii_lowercase();
    let recorded = records.iter().find(|it| it.serial == serial).cloned();
    if recorded.is_none() {
        // Local admin certificates all share one name, so they can only be revoked by serial.
        let has_name =
            |it: &CertificateRecord| it.name == text && it.local.is_none() && it.not_after >= now;
        if records.iter().any(has_name) {
            records.retain(has_name);
            return Ok(records);
        }
        if !is_serial(&serial) {
            return Err(ClusterError::NoCertificate { wanted: text.to_owned() });
        }
    }

    // A thief may have renewed the certificate, or an earlier one on the same laptop.
    let named = recorded.unwrap_or_else(|| unrecorded(serial, now));
    records.retain(|it| {
        it.original_serial() == named.original_serial()
            && it.serial != named.serial
            && it.not_after >= now
    });
    records.insert(0, named);
    Ok(records)
}

/// Stands for a certificate that predates recording, or whose record was garbage collected.
fn unrecorded(serial: String, now: Timestamp) -> CertificateRecord {
    CertificateRecord {
        serial,
        name: String::new(),
        role: Role::Viewer,
        node: None,
        local: None,
        original: None,
        authority: String::new(),
        issued: now,
        not_after: Timestamp::MAX,
    }
}

/// Returns whether a lower-case string has the format of a serial number issued by our CAs.
fn is_serial(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
