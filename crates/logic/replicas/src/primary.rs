//! Keeps the role in a member's status current.
//!
//! The check runs every second for as long as a container serves. As an action it would keep the
//! replica busy, so the driver repeats it on the side, and reports only changes.

use jiff::Timestamp;
use smr_model::{MemberRole, ReplicaKey};
use smr_reconcile::Probe;

use crate::{Command, Controller, Records, controller::event, replica_entry::ReplicaEntry};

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
        passes: bool,
    ) {
        let Some(entry) = self.state.entries.get_mut(key) else { return };
        let is_current = entry.primary_check.as_ref().is_some_and(|it| it.container == container);
        let promoted = entry.known_follower.as_deref() == Some(container);
        if is_current && !passes {
            entry.known_follower = Some(container.to_owned());
        }

        let role = &mut entry.replica.status.role;
        if !is_current || role.is_none_or(|it| it.is_primary() == passes) {
            return;
        }

        let (new, kind) = if passes {
            (MemberRole::Primary { since: now, promoted }, "primary")
        } else {
            (MemberRole::Follower { since: now }, "follower")
        };
        *role = Some(new);
        self.report(key, vec![event(key, now, kind, "")]);
    }
}
