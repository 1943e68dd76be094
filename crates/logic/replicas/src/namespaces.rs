//! Replicas that share the network, PID or IPC namespace of another replica, its owner.
//!
//! The engine joins a namespace once, at the start. When the owner is restarted or replaced, the
//! follower stays behind in the old namespace, without a network. So a follower waits until its
//! owner runs, and is recreated for each new run. A kept container is left alone, as in Docker.

use std::collections::BTreeSet;

use smr_model::{EngineSpec, EngineState, Reason, ReasonCode, ReplicaKey, spec::RestartPolicy};
use smr_reconcile::ObservedContainer;

use crate::{Records, node_state::NodeState, replica_entry::OwnerRun};

impl OwnerRun {
    /// Returns whether `follower` missed this run. `joined` is the run that it started in, which is
    /// unknown after a restart of smr. It prevents a loop if the clock was set back.
    fn is_missed_by(&self, follower: &ObservedContainer, joined: Option<&Self>) -> bool {
        let is_later = follower.started_at.is_some() && self.started_at > follower.started_at;
        joined.map_or(is_later, |it| {
            it.id != self.id || (is_later && it.started_at != self.started_at)
        })
    }
}

impl<R: Records> NodeState<R> {
    /// Adds the state of a replica's owners to its desired state.
    pub(crate) fn follow_namespaces(&mut self, key: &ReplicaKey) {
        let wanted = self.entries.get(key).and_then(|it| it.replica.wanted.as_ref());
        let target = wanted.filter(|it| it.kept.is_none()).and_then(|it| it.target.clone().ok());
        self.followers.remove(key);
        let Some(target) = target else { return };
        for name in owner_names(&target.rendered.main) {
            self.followers.insert(key.clone());
            // The engine reports on containers that are no replicas.
            let Some(owner) = self.find_owner(key, name) else { continue };
            let run = self.current_run(owner);
            let Some(entry) = self.entries.get_mut(key) else { return };
            let Some(wanted) = &mut entry.replica.wanted else { return };
            let Some((run, is_serving)) = run else {
                let message =
                    format!("waiting for `{name}`, whose namespace it shares, to run on this node");
                wanted.missing.get_or_insert(Reason::new(ReasonCode::NamespaceMissing, message));
                continue;
            };
            match entry.replica.main.as_ref().filter(|it| it.state != EngineState::Created) {
                None if entry.replica.busy.is_none() => {
                    drop(entry.joined.insert(name.to_owned(), run))
                }
                Some(main) if !run.is_missed_by(main, entry.joined.get(name)) => {
                    entry.joined.entry(name.to_owned()).or_insert(run);
                }
                Some(main)
                    if is_serving
                        && main.is_running()
                        && main.spec_hash == target.main_hash
                        && target.rendered.restart != RestartPolicy::Never =>
                {
                    let message = format!("`{name}`, whose namespace it shares, was restarted");
                    wanted.lost_namespace = Some(Reason::new(ReasonCode::NamespaceLost, message));
                }
                _ => {}
            }
        }
    }

    /// Returns the replica whose container has this name: a local one, or one of the same group.
    fn find_owner(&self, follower: &ReplicaKey, name: &str) -> Option<&ReplicaKey> {
        let local = self.entries.iter().find(|(_, entry)| {
            let target = entry.rendering.as_ref().and_then(|it| it.target.as_ref().ok());
            target.is_some_and(|it| it.rendered.main.name == name)
        });
        local.map(|(key, _)| key).or_else(|| {
            let assigned =
                self.cluster.assignments.range(ReplicaKey::new(&follower.group, "", 0)..);
            let mut of_group =
                assigned.map(|(key, _)| key).take_while(|it| it.group == follower.group);
            of_group.find(|it| it.generated_name() == name)
        })
    }

    /// Returns the run of an owner's main container, and whether that has replaced its predecessor.
    /// Until then the predecessor has the clients, so followers stay with it.
    fn current_run(&self, owner: &ReplicaKey) -> Option<(OwnerRun, bool)> {
        let entry = self.entries.get(owner)?;
        let replica = &entry.replica;
        let main = replica
            .main
            .as_ref()
            .filter(|it| it.is_running() && !entry.stopping.contains(&it.id))?;

        // The port of its route may be that of a follower, which opens only once that has joined.
        let awaits_port =
            replica.status.reason.as_ref().is_some_and(|it| it.code == ReasonCode::NotListening);
        let is_serving = replica.status.ready
            || awaits_port
            || !replica.previous.as_ref().is_some_and(ObservedContainer::is_running);
        Some((OwnerRun { id: main.id.clone(), started_at: main.started_at }, is_serving))
    }
}

/// Returns the names of the containers whose namespaces a container shares.
fn owner_names(spec: &EngineSpec) -> BTreeSet<&str> {
    let modes = [&spec.network_mode, &spec.options.pid_mode, &spec.options.ipc_mode];
    modes.into_iter().filter_map(|mode| mode.strip_prefix("container:")).collect()
}
