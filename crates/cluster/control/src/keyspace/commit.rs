//! Commits the parts of a plan in as few transactions as possible.

use smr_keyspace::{PROJECT_NAMES, ROUTE_CLAIM};
use smr_model::Event;
use smr_planning::{MAX_PART_BYTES, OPS_PER_TXN, TxnPart};
use smr_state::{Compare, Revision, Txn};

use crate::{Control, Error};

/// The progress made by [`Control::commit`].
pub(crate) struct Committed {
    /// Number of parts that were written.
    pub(crate) parts: usize,
    /// Revision of the last transaction, if one was written.
    pub(crate) revision: Option<Revision>,
    /// Key of the first object in the transaction whose compare failed.
    pub(crate) conflict: Option<String>,
}

impl Control {
    /// Commits parts in order, in as few transactions as possible. Stops at the first transaction
    /// in which a compare or `condition` fails.
    pub(crate) async fn commit(
        &self,
        parts: Vec<TxnPart>,
        condition: Option<&Compare>,
    ) -> Result<Committed, Error> {
        crate::events::audit::note_parts(&parts);

        let mut committed = Committed { parts: 0, revision: None, conflict: None };
        let mut parts = parts.into_iter().peekable();
        // The revision of the last claim that this call wrote itself.
        let mut own_claim = None;
        let mut own_groups = Vec::new();
        while parts.peek().is_some() {
            let mut route_claim = None;
            let mut groups = Vec::new();
            let (mut txn, mut events) = (Txn::new(), Vec::new());
            let (mut ops, mut bytes, mut count) = (0, 0, 0);
            while let Some(part) = parts.next_if(|part| {
                ops == 0
                    || (ops + part.ops.len() <= OPS_PER_TXN
                        && txn.compares.len() + part.compares.len() <= OPS_PER_TXN
                        && bytes + part.bytes <= MAX_PART_BYTES)
            }) {
                ops += part.ops.len();
                bytes += part.bytes;
                count += 1;
                route_claim = route_claim.or(part.route_claim);
                txn.compares.extend(part.compares);
                txn.then.extend(part.ops);
                events.extend(part.events);
                groups.extend(part.claimed_groups);
            }
            let first = events.first().map(|event: &Event| event.object.to_string());
            txn.compares.extend(condition.into_iter().chain(&own_groups).cloned());
            if let Some(seen) = route_claim {
                let seen = own_claim.unwrap_or(seen);
                txn.compares.push(ROUTE_CLAIM.unchanged(seen));
                txn.then.push(ROUTE_CLAIM.put_raw(""));
            }
            if !events.is_empty() {
                txn.then.push(self.event_op(&events).await?);
            }
            let outcome = self.inner.store.txn(txn).await?;
            if !outcome.succeeded {
                committed.conflict = Some(first.unwrap_or_default());
                break;
            }
            own_claim = route_claim.map(|_| outcome.revision).or(own_claim);
            own_groups
                .extend(groups.iter().map(|it| PROJECT_NAMES.key(it).unchanged(outcome.revision)));
            committed.parts += count;
            committed.revision = Some(outcome.revision);
        }
        Ok(committed)
    }
}
