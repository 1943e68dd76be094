//! Decides which leader a worker tries when the managers in its mirror do not answer.
//!
//! A backup may be restored only as a rehearsal. That manager has all the keys, so the worker can tell it
//! from a real successor only because its own managers have answered since it appeared.

use std::collections::BTreeSet;

use smr_peer::Announcement;

/// What a worker has heard from leaders.
#[derive(Default)]
pub(super) struct Announcements {
    /// The last recovery in the mirror, unless that is empty.
    pub(super) own_recovery: Option<String>,
    latest: Option<(u64, Announcement)>,
    rehearsals: BTreeSet<String>,
}

impl Announcements {
    /// Returns whether a manager with this last recovery has another history than the mirror.
    pub(super) fn is_foreign(&self, recovery: Option<&String>) -> bool {
        self.own_recovery.as_ref().zip(recovery).is_some_and(|(own, other)| own != other)
    }

    pub(super) fn record(&mut self, leader: u64, announcement: Announcement) {
        if !self.rehearsals.contains(&announcement.recovery) {
            self.latest = Some((leader, announcement));
        }
    }

    /// Notes that the worker's own cluster works. Returns a restored manager that is ignored from now on.
    pub(super) fn confirm_own(&mut self) -> Option<Announcement> {
        let (_, other) =
            self.latest.take().filter(|(_, it)| self.is_foreign(Some(&it.recovery)))?;
        self.rehearsals.insert(other.recovery.clone());
        Some(other)
    }

    /// Takes the leader to try, and its address. A restored one waits until the worker `is_detached`.
    pub(super) fn take(&mut self, is_detached: bool) -> Option<(u64, String)> {
        let may_follow = is_detached || !self.is_foreign(Some(&self.latest.as_ref()?.1.recovery));
        self.latest.take_if(|_| may_follow).map(|(leader, it)| (leader, it.address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_manager_is_followed_only_if_the_own_ones_have_been_silent_since_it_appeared() {
        let mut heard =
            Announcements { own_recovery: Some(String::new()), ..Announcements::default() };
        let after = |recovery: &str| Announcement {
            address: "new:1".to_owned(),
            recovery: recovery.to_owned(),
        };
        heard.record(1, after(""));
        assert_eq!(heard.take(false), Some((1, "new:1".to_owned())), "only its address is new");
        heard.record(1, after("rehearsal"));
        assert!(heard.take(false).is_none() && heard.confirm_own().is_some());
        heard.record(1, after("rehearsal"));
        assert_eq!(heard.take(true), None, "the real manager reboots");
        heard.record(1, after("disaster"));
        assert!(heard.take(true).is_some());
    }
}
