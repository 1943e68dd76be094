//! Keeps the secret files of containers current.
//!
//! The content of a secret with `onChange: rewrite` is not part of a container's digest, so the
//! planner does not notice when it changes. Instead, the files of a running container are compared
//! with each newly rendered spec, including the first one after smr starts.

use std::sync::Arc;

use jiff::Timestamp;
use smr_model::{EngineState, ReplicaKey, SecretFile};
use smr_reconcile::{ObservedContainer, RenderedTarget, Replica};

use crate::{Command, Controller, Records, controller::event};

fn target(replica: &Replica) -> Option<&Arc<RenderedTarget>> {
    replica.wanted.as_ref()?.target.as_ref().ok()
}

impl<R: Records> Controller<R> {
    /// Returns the secrets to write before a container starts, because a reboot erases the files.
    /// Returns none for an outdated container, which can start only if its files still exist.
    pub fn secrets_of(&self, key: &ReplicaKey, container: &str) -> Vec<SecretFile> {
        let find = || {
            let replica = &self.state.entries.get(key)?.replica;
            let RenderedTarget { rendered, main_hash, init_hash } = &**target(replica)?;
            let has = |slot: &Option<ObservedContainer>, hash: &str| {
                slot.as_ref().is_some_and(|it| it.id == container && it.spec_hash == hash)
            };
            if has(&replica.main, main_hash) {
                return Some(&rendered.main);
            }
            rendered.init.as_ref().filter(|_| has(&replica.init, init_hash))
        };
        find().map(|spec| spec.with_secrets_in_memory().secrets).unwrap_or_default()
    }

    /// Queues a rewrite of the running container's secrets, unless they match the current spec.
    pub(crate) fn rewrite_secrets(&mut self, key: &ReplicaKey) {
        let Some(entry) = self.state.entries.get_mut(key) else { return };
        let (replica, rewrite) = (&entry.replica, &mut entry.secret_rewrite);
        let (Some(target), Some(main)) = (target(replica), &replica.main) else { return };
        let secrets = &target.rendered.main.secrets;
        let is_due = secrets.iter().any(|it| it.is_rewritten)
            && main.state == EngineState::Running
            && main.spec_hash == target.main_hash
            && !replica.is_changing()
            && !rewrite.is_running
            && !rewrite
                .last
                .as_ref()
                .is_some_and(|it| it.0 == main.id && Arc::ptr_eq(&it.1, target));
        if is_due {
            rewrite.last = Some((main.id.clone(), Arc::clone(target)));
            rewrite.is_running = true;
            let (key, container, secrets) = (key.clone(), main.id.clone(), secrets.clone());
            self.commands.push(Command::RewriteSecrets { key, container, secrets });
        }
    }

    /// Records the result of [`Command::RewriteSecrets`]. After an error, the command is repeated at once.
    pub fn secrets_rewritten(&mut self, now: Timestamp, key: &ReplicaKey, error: Option<String>) {
        let Some(entry) = self.state.entries.get_mut(key) else { return };
        let error = error.map(|it| entry.mask.foreign(&it));
        let rewrite = &mut entry.secret_rewrite;
        rewrite.is_running = false;
        rewrite.last.take_if(|_| error.is_some());
        let previous = std::mem::replace(&mut rewrite.error, error.clone());
        if let Some(error) = error.filter(|error| previous.as_ref() != Some(error)) {
            self.report(key, vec![event(key, now, "warning", &error)]);
        }
        self.dirty.insert(key.clone());
    }
}
