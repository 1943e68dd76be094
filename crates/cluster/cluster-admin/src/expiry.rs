//! Garbage collection of expired certificates, revocations, join tokens and dashboard links.

use std::{collections::BTreeSet, time::Duration};

use jiff::{SignedDuration, Timestamp};
use smr_control::{Error, cluster::parse, keyspace};
use smr_model::Member;
use smr_state::{Op, RangeQuery, Txn};

use crate::{
    ClusterAdmin,
    certificates::{CertificateRecord, Revocation},
    dashboard_links::{self, LinkRecord},
    tokens::{self, TokenRecord},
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
        let members = self.control.records_by_id::<Member>(keyspace::MEMBERS)?;
        let (mut ops, mut still_revoked) = (Vec::new(), BTreeSet::new());
        for kv in &self.control.scan(RangeQuery::prefix(keyspace::REVOKED))?.kvs {
            let revocation: Revocation = parse(kv)?;
            let is_member = revocation.node.is_some_and(|id| members.contains_key(&id));
            if !is_member && revocation.not_after.is_some_and(|end| end < revoked_cutoff) {
                ops.push(Op::delete(kv.key.as_str()));
            } else {
                still_revoked.insert(kv.key.clone());
            }
        }
        for CertificateRecord { serial, not_after, .. } in self.certificate_records()? {
            if not_after < cutoff && !still_revoked.contains(&keyspace::revoked(&serial)) {
                ops.push(Op::delete(keyspace::certificate(&serial)));
            }
        }
        for kv in &self.control.scan(RangeQuery::prefix(keyspace::TOKENS))?.kvs {
            ops.extend(tokens::delete_if_expired(&parse::<TokenRecord>(kv)?, cutoff));
        }
        for kv in &self.control.scan(RangeQuery::prefix(keyspace::DASHBOARD_LINKS))?.kvs {
            ops.extend(dashboard_links::delete_if_expired(
                &kv.key,
                &parse::<LinkRecord>(kv)?,
                cutoff,
            ));
        }
        for chunk in ops.chunks(OPS_PER_TXN) {
            let txn = Txn { then: chunk.to_vec(), ..Txn::new() };
            self.control.store().txn(txn).await?;
        }
        Ok(ops.len())
    }
}
