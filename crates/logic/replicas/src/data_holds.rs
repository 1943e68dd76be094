//! Keeps all replicas that mount a volume still while it is copied or replaced, or is only a copy.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{Mount, MountKind, ReplicaKey};
use smr_reconcile::DataHold;

use crate::{Controller, Records, node_state::NodeState};

/// The volumes and host paths that are held, by the replica whose data they are.
#[derive(Default)]
pub(crate) struct DataHolds {
    /// Those of operations in this process.
    running: BTreeMap<ReplicaKey, (BTreeSet<String>, DataHold)>,
    /// Those that are recorded as incomplete, which outlasts the process and the object.
    incoming: BTreeMap<ReplicaKey, (BTreeSet<String>, DataHold)>,
    /// Those that are only a copy, or may have become one, each with the message for the status.
    copies: BTreeMap<String, String>,
}

impl<R: Records> NodeState<R> {
    /// Reads all volume records again.
    pub(crate) fn note_all_incoming(&mut self) {
        self.data_holds.incoming.clear();
        for key in self.cluster.locations.keys().cloned().collect::<Vec<_>>() {
            self.note_incoming(&key);
        }
    }

    /// Follows a change of a replica's volume records. Returns whether it concerns a restore.
    pub(crate) fn note_incoming(&mut self, key: &ReplicaKey) -> bool {
        let recorded = self.cluster.locations.get(key).into_iter().flat_map(|it| &it.volumes);
        let incoming = recorded.filter(|it| it.node == self.node_id && it.facts.is_incoming);
        let sources: BTreeSet<String> = incoming.map(|it| it.source.clone()).collect();
        let Some(source) = sources.first() else {
            return self.data_holds.incoming.remove(key).is_some();
        };
        let message = format!(
            "the restore of `{source}` is not complete; see `smrctl operation ls`, and if it has failed, run \
            `smrctl volume restore {}/{}` again",
            key.group,
            key.generated_name()
        );
        self.data_holds.incoming.insert(key.clone(), (sources, DataHold { stops: true, message }));
        true
    }

    pub(crate) fn data_hold(&self, key: &ReplicaKey) -> Option<DataHold> {
        let replica = &self.entries.get(key)?.replica;
        let mounts = || {
            let target = replica.wanted.iter().filter_map(|it| it.target.as_ref().ok());
            let specs = target.flat_map(|it| it.rendered.init.iter().chain([&it.rendered.main]));
            specs.flat_map(|it| &it.mounts).chain(replica.main.iter().flat_map(|it| &it.mounts))
        };
        let DataHolds { running, incoming, copies } = &self.data_holds;
        let found = incoming.iter().chain(running).find(|(owner, (sources, _))| {
            *owner == key
                || mounts().any(|it: &Mount| sources.contains(it.source.trim_end_matches('/')))
        });
        let copy = || {
            // An agent of a monitoring or backup tool may read any host directory.
            let mut mounts = mounts().filter(|it| !it.read_only || it.kind == MountKind::Volume);
            let message = mounts.find_map(|it| copies.get(it.source.trim_end_matches('/')))?;
            Some(DataHold { stops: false, message: message.clone() })
        };
        found.map(|(_, (_, hold))| hold.clone()).or_else(copy)
    }
}

impl<R: Records> Controller<R> {
    /// Lets nothing start on these volumes and host paths, each with the reason.
    pub fn hold_copies(&mut self, copies: BTreeMap<String, String>) {
        if self.state.data_holds.copies != copies {
            self.state.data_holds.copies = copies;
            self.dirty.extend(self.state.entries.keys().cloned());
        }
    }

    /// Holds a replica and all that mount one of these sources, or ends that. Returns whether none of
    /// them has an action in progress, and none that must stop is running.
    pub fn hold_data(
        &mut self,
        key: &ReplicaKey,
        hold: Option<(BTreeSet<String>, DataHold)>,
    ) -> bool {
        let running = &mut self.state.data_holds.running;
        if running.get(key) != hold.as_ref() {
            running.remove(key);
            running.extend(hold.map(|it| (key.clone(), it)));
            self.dirty.extend(self.state.entries.keys().cloned());
        }
        self.state.entries.iter().all(|(other, entry)| {
            let is_busy = |hold: DataHold| {
                entry.replica.is_changing() || (hold.stops && entry.replica.is_running())
            };
            !self.state.data_hold(other).is_some_and(is_busy)
        })
    }
}
