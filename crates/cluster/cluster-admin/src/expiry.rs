//! Garbage collection of expired certificates, revocations, join tokens and dashboard links.

use std::{collections::BTreeSet, time::Duration};

use jiff::{SignedDuration, Timestamp};
use smr_control::Error;
use smr_keyspace::MEMBERS;
use smr_state::Txn;

use crate::{
    ClusterAdmin,
    certificates::{CERTIFICATES, CertificateRecord, REVOKED},
    dashboard_links::DASHBOARD_LINKS,
    tokens::TOKENS,
};

/// How long expired records remain listed.
const EXPIRED_RETENTION: SignedDuration = SignedDuration::from_hours(24);
/// How long a revoked certificate remains listed after its expiry, for those who investigate.
const REVOKED_RETENTION: SignedDuration = SignedDuration::from_hours(90 * 24);
/// Maximum operations per transaction when deleting expired records.
const OPS_PER_TXN: usize = 500;

impl ClusterAdmin<'_> {
    /// Deletes expired records every `interval`, until the future is dropped.
    ///
    /// A clock that is ahead would delete the revocations of valid certificates. So the first run
    /// waits for one interval, in which the clock can be corrected, and jumps ahead are ignored.
    pub async fn run_expiry(self, interval: Duration) {
        let (first_time, started) = (Timestamp::now(), tokio::time::Instant::now());
        loop {
            tokio::time::sleep(interval).await;
            let steady = first_time.checked_add(started.elapsed()).unwrap_or(first_time);
            if let Err(error) = self.delete_expired(Timestamp::now().min(steady)).await {
                tracing::warn!(%error, "cannot delete expired tokens and certificates");
            }
        }
    }

    /// Deletes certificates, join tokens and dashboard links that expired more than a day before
    /// `now`, and revoked certificates after 90 days. Returns the number of deleted records.
    /// Revocations of current members are kept, because an expired certificate can still be used
    /// for renewal.
    pub async fn delete_expired(self, now: Timestamp) -> Result<usize, Error> {
        let before = |retention| now.checked_sub(retention).unwrap_or(Timestamp::MIN);
        let (cutoff, revoked_cutoff) = (before(EXPIRED_RETENTION), before(REVOKED_RETENTION));
        let members = self.control.rows(&MEMBERS)?;
        let (mut ops, mut still_revoked) = (Vec::new(), BTreeSet::new());
        for (serial, revocation) in self.control.rows(&REVOKED)? {
            let is_member = revocation.node.is_some_and(|id| members.contains_key(&id));
            if !is_member && revocation.not_after.is_some_and(|end| end < revoked_cutoff) {
                ops.push(REVOKED.key(&serial).delete());
            } else {
                still_revoked.insert(serial);
            }
        }
        for CertificateRecord { serial, not_after, .. } in self.certificate_records()? {
            if not_after < cutoff && !still_revoked.contains(&serial) {
                ops.push(CERTIFICATES.key(&serial).delete());
            }
        }
        for (id, token) in self.control.rows(&TOKENS)? {
            if token.expires < cutoff {
                ops.push(TOKENS.key(&id).delete());
            }
        }
        for (id, link) in self.control.rows(&DASHBOARD_LINKS)? {
            if link.expires < cutoff {
                ops.push(DASHBOARD_LINKS.key(&id).delete());
            }
        }
        for chunk in ops.chunks(OPS_PER_TXN) {
            let txn = Txn { then: chunk.to_vec(), ..Txn::new() };
            self.control.store().txn(txn).await?;
        }
        Ok(ops.len())
    }
}
