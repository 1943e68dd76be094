//! Transfers leadership away from a leader whose disk is full.

use std::time::Duration;

use smr_store::{Error, MemberStatus};

use crate::term::Term;

/// A voter must have responded within this time to be a candidate.
const MAX_CONTACT_AGE: Duration = Duration::from_secs(2);

/// Transfers leadership if this node's disk is full and another voter has space. If none has, this
/// node stays leader: reads continue, and writes are rejected with the reason.
pub(crate) async fn transfer_if_disk_full(term: &Term) {
    let store = term.store();
    if !matches!(store.check_disk_space().await, Err(Error::DiskFull { .. })) {
        return;
    }
    let me = term.control().node_id();
    let could_lead = |member: &MemberStatus| {
        let is_fresh = member.last_contact.is_some_and(|age| age < MAX_CONTACT_AGE);
        member.id != me && member.voter && is_fresh && term.can_write(member.id)
    };
    let mut candidates: Vec<MemberStatus> =
        store.members_status().into_iter().filter(could_lead).collect();
    candidates.sort_by_key(|member| std::cmp::Reverse(member.matched));
    if candidates.is_empty() {
        tracing::error!(
            "disk is full: writes are rejected and no other voter can take over as leader; free up disk space"
        );
    }
    for candidate in candidates {
        let name = term.name_of(candidate.id);
        tracing::warn!(to = %name, "disk is full, transferring leadership");
        match store.transfer(candidate.id).await {
            Ok(()) => return,
            Err(error) => tracing::warn!(to = %name, %error, "failed to transfer leadership"),
        }
    }
}
