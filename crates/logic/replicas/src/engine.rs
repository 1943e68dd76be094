//! Applies the engine's container lists and events to replicas.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{EngineState, Reason, ReasonCode, ReplicaKey};
use smr_reconcile::{ActionKind, ContainerKind, ContainerSlot, ObservedContainer, OneOff};

use crate::{
    Command, Controller, Records,
    controller::{LIST_DEBOUNCE, LIST_RETRY_DELAY, event},
    replica_entry::ReplicaEntry,
};

/// A managed container from the engine's list.
#[derive(Debug, Clone)]
pub struct ListedContainer {
    /// The replica it belongs to.
    pub replica: ReplicaKey,
    /// Its role in the replica.
    pub part: ContainerSlot,
    /// Its observed state.
    pub observed: ObservedContainer,
    /// Addresses by network name.
    pub addresses: BTreeMap<String, String>,
    /// IPv6 addresses by network name.
    pub addresses_v6: BTreeMap<String, String>,
    /// Digests of its image, if they are known.
    pub images: Option<Vec<String>>,
}

/// An event of a container.
#[derive(Debug, Clone)]
pub struct ContainerEvent {
    /// Id of the container.
    pub container: String,
    /// The replica it belongs to, if the event says so.
    pub replica: Option<ReplicaKey>,
    /// The time of the event on the engine's clock.
    pub time: Timestamp,
    /// The type of event.
    pub change: ContainerChange,
}

/// The type of a container event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerChange {
    /// Its main process started.
    Started,
    /// The engine sent a signal to its main process.
    Signalled,
    /// Its main process exited with this code.
    Died(i64),
    /// One of its processes was OOM-killed.
    OutOfMemory,
    /// It was removed.
    Removed,
    /// It was paused.
    Paused,
    /// It was unpaused.
    Unpaused,
    /// The engine's health check has this new result.
    Health(&'static str),
    /// It joined a network.
    Connected,
    /// It left a network.
    Disconnected,
}

impl<R: Records> Controller<R> {
    /// Marks the engine as unavailable for the given reason.
    pub fn engine_down(&mut self, why: &str) {
        self.was_down = true;
        // The same reason is reported repeatedly during an outage; ignore the repeats.
        if self.engine_down.as_deref() != Some(why) {
            self.engine_down = Some(why.to_owned());
            self.dirty.extend(self.state.all_replicas());
        }
    }

    /// Returns the change counter. Read it before listing containers and pass it to
    /// [`apply_container_list`](Self::apply_container_list).
    pub fn change_counter(&self) -> u64 {
        self.change_counter
    }

    /// Applies a full container list that was requested when the change counter was `listed_at`.
    /// Replicas that changed since then keep their newer state. Returns whether the engine was
    /// unavailable before.
    pub fn apply_container_list(
        &mut self,
        now: Timestamp,
        listed_at: u64,
        containers: &[ListedContainer],
    ) -> bool {
        self.rejoin(containers, listed_at);

        let mut is_partial = false;
        let mut listed = BTreeSet::new();
        for container in containers {
            let ListedContainer { replica, part, observed, addresses, images, .. } = container;
            listed.insert((replica, *part));
            // The list may be older than the removal of this container. A new status for it would
            // replace the one that has its exit code.
            if self.removed_at > listed_at && !self.state.entries.contains_key(replica) {
                is_partial = true;
                continue;
            }

            let (entry, _) = self.state.entry(replica, now);
            if let Some(images) = images
                && entry.set_image(&observed.id, images.clone())
            {
                self.dirty.insert(replica.clone());
            }
            if entry.changed_at > listed_at || entry.replica.is_changing() {
                // Only this list knows that the exit happened during an outage.
                if self.was_down && *part == ContainerSlot::Main && observed.has_exited() {
                    entry.replica.memory.signalled(&observed.id);
                }
                is_partial |= entry.replica.container(*part) != Some(observed)
                    || entry.addresses.get(&observed.id) != Some(addresses);
                continue;
            }

            let mut changed = false;
            if *part == ContainerSlot::Main && entry.replica.status.addresses != *addresses {
                entry.replica.status.addresses.clone_from(addresses);
                changed = true;
            }
            changed |= entry.set_addresses(&observed.id, addresses.clone());
            changed |= entry.set_addresses_v6(container);
            changed |= entry.replica.apply_listed(*part, Some(observed.clone()), self.was_down);
            if changed {
                self.dirty.insert(replica.clone());
            }
        }

        is_partial |= self.forget_unlisted(listed_at, containers, &listed);
        if is_partial {
            self.commands.push(Command::List(LIST_RETRY_DELAY));
        }

        self.was_down = false;
        let is_back = self.engine_down.take().is_some();
        if is_back {
            // Containers may have exited during the outage.
            self.address_changes.extend(self.state.entries.keys().cloned());
            self.dirty.extend(self.state.all_replicas());
        }
        is_back
    }

    /// Forgets the containers that a list lacks. Returns whether it kept any, because their replica
    /// is changing or has changed since the list was requested.
    fn forget_unlisted(
        &mut self,
        listed_at: u64,
        containers: &[ListedContainer],
        listed: &BTreeSet<(&ReplicaKey, ContainerSlot)>,
    ) -> bool {
        let mut is_partial = false;
        let listed_ids: BTreeSet<_> = containers.iter().map(|it| &it.observed.id).collect();
        for (key, entry) in &mut self.state.entries {
            let is_gone = |part| !listed.contains(&(key, part));
            if entry.changed_at > listed_at || entry.replica.is_changing() {
                is_partial |= ContainerSlot::ALL
                    .into_iter()
                    .any(|it| entry.replica.container(it).is_some() && is_gone(it));
                continue;
            }
            for part in ContainerSlot::ALL {
                if is_gone(part)
                    && let Some(removed) = entry.replica.container_mut(part).take()
                {
                    // After a rename that was reported as failed, it is listed in another slot.
                    if !listed_ids.contains(&removed.id) {
                        entry.addresses.remove(&removed.id);
                    }
                    self.dirty.insert(key.clone());
                }
            }
        }
        is_partial
    }

    /// Applies a container event.
    pub fn container_changed(&mut self, event: &ContainerEvent) {
        let Some((key, part)) = self.find(event) else { return };
        self.change_counter += 1;
        let id = &event.container;
        let Some(entry) = self.state.entries.get_mut(&key) else { return };
        let is_expected = entry.replica.is_changing();
        let is_kept = part == ContainerSlot::Main && entry.replica.status.run.is_some();
        let Some(observed) = entry.replica.container_mut(part).as_mut() else { return };

        let mut notice = None;
        match event.change {
            // The engine's start time identifies a run of a kept container. An event does not carry
            // it, and may arrive after the next run has begun.
            ContainerChange::Started if is_kept => {
                if !is_expected && !observed.is_running() {
                    self.commands.push(Command::InstallRoutes(id.clone()));
                }
            }
            ContainerChange::Died(_) if is_kept && Some(event.time) < observed.started_at => {
                // The clock may also have been set back.
                return self.commands.push(Command::List(LIST_DEBOUNCE));
            }
            ContainerChange::Started => {
                // If the container is already known to be running, keep the more accurate observed
                // data.
                if observed.state != EngineState::Running {
                    observed.started_at = Some(event.time);
                    observed.oom_killed = false;
                    if !is_expected {
                        self.commands.push(Command::InstallRoutes(id.clone()));
                    }
                }
                observed.state = EngineState::Running;
                observed.exit_code = None;
                observed.finished_at = None;
            }
            ContainerChange::Died(code) => {
                observed.state = EngineState::Exited;
                observed.exit_code = Some(code);
                observed.finished_at = Some(event.time);
                // The engine may now reassign these addresses.
                entry.addresses.remove(id);
            }
            ContainerChange::Signalled => {
                if part == ContainerSlot::Main {
                    entry.replica.memory.signalled(id);
                }
                return;
            }
            ContainerChange::OutOfMemory => {
                // The container may go on without that process, and then nothing else tells of it.
                if !std::mem::replace(&mut observed.oom_killed, true) {
                    notice = Some(("out_of_memory", "a process was killed (out of memory)"));
                }
            }
            ContainerChange::Removed => {
                *entry.replica.container_mut(part) = None;
                entry.addresses.remove(id);
            }
            ContainerChange::Health(health) => {
                if std::mem::replace(&mut observed.details.health, health) == "healthy"
                    && health == "unhealthy"
                {
                    notice = Some(("health_check_failed", "its health check failed"));
                }
            }
            ContainerChange::Paused => observed.state = EngineState::Paused,
            ContainerChange::Unpaused => observed.state = EngineState::Running,
            ContainerChange::Connected
                if !is_expected && observed.state == EngineState::Running =>
            {
                self.commands.push(Command::InstallRoutes(id.clone()));
            }
            ContainerChange::Connected | ContainerChange::Disconnected => {
                self.commands.push(Command::ForgetRoutes(id.clone()));
            }
        }

        entry.changed_at = self.change_counter;
        if let Some((kind, message)) = notice {
            self.report(&key, vec![self::event(&key, event.time, kind, message)]);
        }
        if matches!(
            event.change,
            ContainerChange::Started
                | ContainerChange::Connected
                | ContainerChange::Disconnected
                // The event lacks the output of the check.
                | ContainerChange::Health("unhealthy")
        ) {
            self.commands.push(Command::List(LIST_DEBOUNCE));
        }
        self.dirty.insert(key);
    }

    /// Finds the replica and part that an event refers to. It matches by container id, because
    /// network events carry nothing else and containers get renamed.
    fn find(&self, event: &ContainerEvent) -> Option<(ReplicaKey, ContainerSlot)> {
        let slot_of = |entry: &ReplicaEntry| {
            let is_match = |part: &ContainerSlot| {
                entry.replica.container(*part).is_some_and(|it| it.id == event.container)
            };
            ContainerSlot::ALL.into_iter().find(is_match)
        };
        if let Some(replica) = &event.replica {
            let entry = self.state.entries.get(replica)?;
            return Some((replica.clone(), slot_of(entry)?));
        }
        let mut entries = self.state.entries.iter();
        entries.find_map(|(key, entry)| Some((key.clone(), slot_of(entry)?)))
    }

    /// Applies the state of a newly started container before its start action finishes.
    pub fn container_started(&mut self, container: &ListedContainer) {
        if let Some(entry) = self.state.entries.get_mut(&container.replica) {
            entry.started(container);
        }
    }

    /// Reports the progress of a pull, if it is still in progress.
    pub fn report_pull_progress(&mut self, key: &ReplicaKey, progress: String) {
        let Some(entry) = self.state.entries.get_mut(key) else { return };
        if !entry.replica.busy.as_ref().is_some_and(|(kind, _)| matches!(kind, ActionKind::Pull(_)))
        {
            return;
        }
        entry.replica.status.reason = Some(Reason::new(ReasonCode::Pulling, progress));
        self.report(key, Vec::new());
    }

    /// Sets or clears the warnings that the engine returned when it created a container.
    pub fn set_warnings(&mut self, now: Timestamp, key: &ReplicaKey, warnings: Vec<String>) {
        let Some(entry) = self.state.entries.get_mut(key) else { return };
        let warnings: Vec<String> = warnings.iter().map(|it| entry.mask.foreign(it)).collect();
        if entry.replica.status.warnings == warnings {
            return;
        }
        let events = warnings.iter().map(|text| event(key, now, "warning", text)).collect();
        entry.replica.status.warnings = warnings;
        self.report(key, events);
    }

    /// Returns the inputs for a one-off container of a replica.
    ///
    /// # Errors
    ///
    /// Returns the reason that such a container cannot run now.
    pub fn one_off(&self, key: &ReplicaKey, kind: ContainerKind) -> Result<OneOff, Reason> {
        let not_here = || Reason::new(ReasonCode::NotHere, "it is not running on any node");
        OneOff::new(self.replica(key).ok_or_else(not_here)?, kind)
    }

    /// Sets or clears the addresses of a one-off container, so that it resolves names like the
    /// replica does.
    pub fn one_off_addresses(
        &mut self,
        key: &ReplicaKey,
        id: &str,
        addresses: Option<BTreeMap<String, String>>,
    ) {
        let Some(entry) = self.state.entries.get_mut(key) else { return };
        match addresses {
            Some(addresses) => drop(entry.set_addresses(id, addresses)),
            None => drop(entry.addresses.remove(id)),
        }
        self.dirty.insert(key.clone());
    }
}
