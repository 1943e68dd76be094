//! Keeps the role in a member's status current.
//!
//! The check runs every second for as long as a container serves. As an action it would keep the
//! replica busy, so the driver repeats it on the side, and reports only changes.

use jiff::{SignedDuration, Timestamp};
use smr_model::{MemberRole, ReplicaKey};
use smr_reconcile::Probe;

use crate::{Command, Controller, Records, controller::event, replica_entry::ReplicaEntry};

/// A server that is still loading fails the check too. One that passes within this time was not chosen.
const MIN_FOLLOWER_TIME: SignedDuration = SignedDuration::from_secs(10);

/// The check that tells whether a container is the primary of its members.
#[derive(Clone, PartialEq, Eq)]
pub struct PrimaryCheck {
    /// Container id.
    pub container: String,
    /// What to run, and how often.
    pub probe: Probe,
}

impl ReplicaEntry {
    /// Makes the role that of the serving container. Returns the command for a change of its check.
    ///
    /// A stored role stays until the first result, so that a restart of smr cuts no connection.
    pub(crate) fn update_role(&mut self, key: &ReplicaKey, now: Timestamp) -> Option<Command> {
        if self.replica.engine_down.is_some() {
            return None;
        }
        let container = self.replica.serving().filter(|id| !self.stopping.contains(*id));
        let container = container.map(str::to_owned);

        let target = self.replica.wanted.as_ref().and_then(|it| it.target.as_ref().ok());
        let (status, running) = (&mut self.replica.status, self.primary_check.as_ref());
        let probe = match target.map(|it| &it.rendered) {
            Some(rendered) => {
                status.member_set.clone_from(&rendered.member_set);
                let role = status.role.unwrap_or(MemberRole::Follower { since: now });
                status.role = rendered.primary.as_ref().map(|_| role);
                rendered.primary.as_ref()
            }
            None => running.map(|it| &it.probe),
        };

        let is_replaced = running.is_some_and(|it| Some(&it.container) != container.as_ref());
        if (container.is_none() || is_replaced) && status.role.is_some_and(MemberRole::is_primary) {
            status.role = Some(MemberRole::Follower { since: now });
        }

        let check = container.zip(probe.cloned());
        let check = check.map(|(container, probe)| PrimaryCheck { container, probe });
        let is_edited =
            running.zip(check.as_ref()).is_some_and(|(old, new)| old.probe != new.probe);
        if is_edited || check.is_none() {
            status.role_outdated_since = is_edited.then_some(now);
        }
        (check != self.primary_check).then(|| {
            self.primary_check.clone_from(&check);
            Command::CheckPrimary { key: key.clone(), check }
        })
    }
}

impl<R: Records> Controller<R> {
    /// Records a result of [`Command::CheckPrimary`].
    pub fn primary_checked(
        &mut self,
        now: Timestamp,
        key: &ReplicaKey,
        container: &str,
        result: Result<(), String>,
    ) {
        let Some(entry) = self.state.entries.get_mut(key) else { return };
        let is_current = entry.primary_check.as_ref().is_some_and(|it| it.container == container);
        let status = &mut entry.replica.status;
        let Some(role) = status.role.as_mut().filter(|_| is_current) else { return };
        let was_outdated = status.role_outdated_since.take().is_some();
        let first_failure = status.first_followed_at.filter(|at| Some(*at) >= status.started_at);

        let change = match result {
            Ok(()) if role.is_primary() && was_outdated => return self.report(key, Vec::new()),
            Ok(()) if role.is_primary() => return,
            Ok(()) => {
                let promoted = first_failure.is_some_and(|at| at + MIN_FOLLOWER_TIME <= now);
                *role = MemberRole::Primary { since: now, promoted };
                event(key, now, "primary", "")
            }
            Err(why) => {
                status.first_followed_at = first_failure.or(Some(now));
                if role.is_primary() {
                    *role = MemberRole::Follower { since: now };
                }
                event(key, now, "follower", &entry.mask.foreign(&why))
            }
        };
        self.report(key, vec![change]);
    }
}
