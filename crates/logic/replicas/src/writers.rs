//! Keeps a replica from starting on a volume that another object still writes to on this node.

use std::collections::BTreeSet;

use smr_model::{Reason, ReasonCode, ReplicaKey, ReplicaState};
use smr_reconcile::{ContainerSlot, RenderedTarget, Replica, hold_name, written_sources};

use crate::{Records, node_state::NodeState, replica_entry::ReplicaEntry};

impl<R: Records> NodeState<R> {
    /// Returns why the replica must not start a container yet, if another one writes to its data.
    pub(crate) fn competing_writer(&self, key: &ReplicaKey) -> Option<Reason> {
        let replica = &self.entries.get(key)?.replica;
        let desired = replica.wanted.as_ref()?;
        let target = desired.target.as_ref().ok()?;
        let is_started =
            replica.main.iter().any(|it| it.is_running() && it.spec_hash == target.main_hash);
        if is_started || desired.kept.is_some() {
            return None;
        }
        let sources = target_sources(target);
        if sources.is_empty() {
            return None;
        }
        let mut others = self.entries.iter().filter(|(other, _)| *other != key);
        others.find_map(|(other, entry)| {
            self.leaving_writer(other, entry, &sources)
                .or_else(|| self.writer_to_wait_for(key, other, entry, &sources))
        })
    }

    /// Checks whether `other` gives up one of `sources`, and may still write to it.
    fn leaving_writer(
        &self,
        other: &ReplicaKey,
        entry: &ReplicaEntry,
        sources: &BTreeSet<&str>,
    ) -> Option<Reason> {
        let leaving = self.leaving_sources(other, &entry.replica)?;
        let source = leaving.intersection(sources).next()?;

        let message =
            format!("waiting for `{}` to stop writing to `{source}`", other.generated_name());
        Some(Reason::new(ReasonCode::VolumeReleasing, message))
    }

    /// Returns the sources that the containers of a replica lose by its removal or its rollback.
    fn leaving_sources<'r>(
        &self,
        key: &ReplicaKey,
        replica: &'r Replica,
    ) -> Option<BTreeSet<&'r str>> {
        let object = key.object();
        let containers = ContainerSlot::ALL.into_iter().filter_map(|slot| replica.container(slot));

        let is_removed = replica.status.state == ReplicaState::Delete
            || !(self.objects.contains_key(&object) || self.unreadable.contains(&object));
        if is_removed {
            // A container that is being started may not be known to run yet.
            let active = containers.filter(|it| !it.has_exited() || replica.is_changing());
            return Some(written_sources(active.flat_map(|it| &it.mounts)));
        }

        let desired = replica.wanted.as_ref()?;
        let stored = self.object(&object)?;
        if !stored.is_rollback && desired.generation >= stored.generation {
            return None;
        }

        // Until the earlier release is ready, the failed container is kept, and even restarted.
        let kept = target_sources(desired.target.as_ref().ok()?);
        let written = written_sources(containers.flat_map(|it| &it.mounts));
        Some(&written - &kept)
    }

    /// Checks whether an apply has made `key` wait for `other`, which writes to one of `sources`.
    fn writer_to_wait_for(
        &self,
        key: &ReplicaKey,
        other: &ReplicaKey,
        entry: &ReplicaEntry,
        sources: &BTreeSet<&str>,
    ) -> Option<Reason> {
        let hold = self.holds.get(&key.object())?;
        let object = other.object();
        let uid = hold.get(&hold_name(&key.group, &object))?;
        if self.object(&object)?.uid != uid || entry.replica.status.state.is_inactive() {
            return None;
        }
        // Between two containers, as after a crash, only its record says what it writes to.
        let recorded = self.cluster.volumes(other);
        let written = match &entry.replica.main {
            Some(main) => written_sources(&main.mounts),
            None => {
                let paths = entry.mask.aliases().iter();
                let paths = paths
                    .filter(|(_, alias)| recorded.volumes.iter().any(|it| it.source == **alias));
                let paths = paths.map(|(path, _)| path.trim_end_matches('/'));
                recorded.volumes.iter().map(|it| it.source.as_str()).chain(paths).collect()
            }
        };
        let (source, object) = (written.intersection(sources).next()?, object.short());
        let message = format!(
            "`{object}` also writes to `{source}`; if it was renamed, run `smrctl remove {object}`"
        );
        Some(Reason::new(ReasonCode::VolumeInUse, message))
    }
}

fn target_sources(target: &RenderedTarget) -> BTreeSet<&str> {
    let specs = target.rendered.init.iter().chain([&target.rendered.main]);
    written_sources(specs.flat_map(|spec| &spec.mounts))
}
