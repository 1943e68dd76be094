//! Garbage collection of expired certificates, revocations, join tokens and dashboard links.

use jiff::{SignedDuration, Timestamp};
use smr_control::{Error, cluster::parse, keyspace};
use smr_model::Member;
use smr_state::{Op, RangeQuery, Txn};

use crate::{
    ClusterAdmin,
    certificates::Revocation,
    dashboard_links::{self, LinkRecord},
    tokens::{self, TokenRecord},
};

/// How long expired records remain listed.
const EXPIRED_RETENTION: SignedDuration = SignedDuration::from_hours(24);
/// Maximum operations per transaction when deleting expired records.
const OPS_PER_TXN: usize = 500;

impl ClusterAdmin<'_> {
    /// Deletes certificates, revocations, join tokens and dashboard links that expired more than a
    /// day before `now`, and returns the number deleted.
    /// Revocations of current members are kept, because an expired certificate can still be used
    /// for renewal.
    pub async fn delete_expired(self, now: Timestamp) -> Result<usize, Error> {
        let cutoff = now.checked_sub(EXPIRED_RETENTION).unwrap_or(Timestamp::MIN);
        let members = self.control.records_by_id::<Member>(keyspace::MEMBERS)?;
        let mut ops = Vec::new();
        for record in self.certificate_records()? {
            if record.not_after < cutoff {
                ops.push(Op::delete(keyspace::certificate(&record.serial)));
            }
        }
        for kv in &self.control.scan(RangeQuery::prefix(keyspace::REVOKED))?.kvs {
            let revocation: Revocation = parse(kv)?;
            let is_member = revocation.node.is_some_and(|id| members.contains_key(&id));
            if !is_member && revocation.not_after.is_some_and(|end| end < cutoff) {
                ops.push(Op::delete(kv.key.as_str()));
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
