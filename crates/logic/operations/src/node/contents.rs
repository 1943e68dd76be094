//! What a node concludes from the contents of its volumes.

use jiff::Timestamp;
use smr_keyspace::{COPIES, LOCATIONS, OBJECTS, VOLUME_DATA};
use smr_model::{
    CopyState, DirectoryHome, Reason, ReasonCode, ReplicaKey, VolumeContents, VolumeData,
    VolumeWriter, docker_names::is_container_key,
};
use smr_reconcile::{Cause, is_mounted_by, pinning_volumes};

use crate::plan::{Plan, Result};

/// Whether a container may start on a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartVerdict {
    /// It may. The plan's writes are only a report.
    Allowed,
    /// It may once the plan's writes are stored, and until then waits for this reason.
    AfterCommit(Reason),
    /// It would start without its data. The plan's writes are only a report.
    Refused(Reason),
}

impl Plan<'_> {
    pub(crate) fn update_own_data(
        &mut self,
        source: &str,
        update: impl FnOnce(&mut VolumeData),
    ) -> Result {
        let row = VOLUME_DATA.key((self.records.node_id(), source));
        let Some(before) = self.guard(&row)? else { return Ok(()) };
        let mut data = before.clone();
        update(&mut data);
        if data != before {
            self.put(&row, &data);
        }
        Ok(())
    }

    /// Returns whether a volume of this node is recorded as data, or as a copy.
    pub fn is_recorded_here(&self, source: &str) -> Result<bool> {
        let node = self.records.node_id();
        Ok(!self.holders(node, source)?.is_empty()
            || self.copies()?.iter().any(|it| it.node == node && it.copy.set.has_source(source)))
    }

    /// Records where a host directory was seen.
    pub fn record_home(&mut self, source: &str, home: Option<&DirectoryHome>) -> Result {
        self.update_own_data(source, |data| data.home = home.cloned())
    }

    /// Records what was in a volume at `time`. `is_written` says that a running container writes to it.
    pub fn record_contents(
        &mut self,
        source: &str,
        contents: VolumeContents,
        time: Timestamp,
        is_written: bool,
    ) -> Result {
        let writer = if is_written { VolumeWriter::Running } else { VolumeWriter::Absent };
        self.update_own_data(source, |data| data.observe(&contents, time, writer))
    }

    /// Decides whether a container of `replica` may start on a volume that had these contents at `time`.
    pub fn judge_start(
        &mut self,
        replica: &ReplicaKey,
        source: &str,
        contents: VolumeContents,
        time: Timestamp,
    ) -> Result<StartVerdict> {
        let node = self.records.node_id();
        if self.is_being_removed(node, source)? {
            let message = format!("this node has yet to delete the removed volume `{source}`");
            return Ok(StartVerdict::Refused(Reason::new(ReasonCode::VolumeMissing, message)));
        }
        // A failover may have come while the volume was examined.
        if self.read(&COPIES.key((replica, node)))?.is_some_and(|it| it.set.has_source(source)) {
            return Ok(StartVerdict::Refused(Reason::new(
                ReasonCode::VolumeMissing,
                Cause::MayHaveMoved.reason().message,
            )));
        }
        let stored = self.volume_data(node, source)?;
        let before = stored.clone().unwrap_or_default();
        let mut data = before.clone();
        data.observe(&contents, time, VolumeWriter::Starting);
        if data.lost_since().is_some() && !self.expects_data(replica, source, stored.as_ref())? {
            self.update_own_data(source, VolumeData::accept)?;
            return Ok(StartVerdict::Allowed);
        }
        self.update_own_data(source, |stored| {
            stored.observe(&contents, time, VolumeWriter::Starting)
        })?;
        if data.lost_since().is_some() {
            return Ok(StartVerdict::Refused(self.describe_loss(replica, node, source, &data)?));
        }
        // After a crash, new files would pass for the data. And the leader fails over from lost data.
        let what = if data.doubted_since != before.doubted_since {
            "is empty, although it had files"
        } else if before.has_copy && before.lost_since().is_some() {
            "is back"
        } else {
            return Ok(StartVerdict::Allowed);
        };
        let message =
            format!("`{source}` {what}; the replica starts once a quorum has recorded that");
        Ok(StartVerdict::AfterCommit(Reason::new(ReasonCode::VolumeMissing, message)))
    }

    /// Returns whether a replica would miss what a volume had. A path may be reused for something new,
    /// as by `rm -r out; docker run -v $PWD/out:/out`.
    fn expects_data(
        &self,
        replica: &ReplicaKey,
        source: &str,
        data: Option<&VolumeData>,
    ) -> Result<bool> {
        let node = self.records.node_id();
        let known = self.read(&LOCATIONS.key(replica))?.unwrap_or_default();
        if let Some(own) = known.volumes.iter().find(|it| it.node == node && it.source == source) {
            let is_disposable = self.object(&replica.object())?.is_some_and(|object| {
                is_mounted_by(own, &object.definition)
                    && pinning_volumes(&known, &object.definition)
                        .iter()
                        .all(|(pin, _)| *pin != own)
            });
            return Ok(!is_disposable);
        }
        let Some(data) = data else { return Ok(false) };
        for (holder, _) in self.holders(node, source)? {
            let object = holder.object();
            let exists = self.row_exists(&OBJECTS.key(&object))?;
            let is_missed = if is_container_key(&object) {
                // The loss is known, and another container would hide it from this one.
                exists && data.lost_since().is_some()
            } else {
                exists || holder.group == replica.group
            };
            if is_missed {
                return Ok(true);
            }
        }
        Ok(data.is_protected())
    }

    /// Follows the deletion of one of this node's volumes. Unless smr has deleted it on request, a volume
    /// with copies or backups counts as lost, because a prune takes those of stopped services too.
    pub fn volume_deleted(&mut self, name: &str, was_requested: bool) -> Result {
        let node = self.records.node_id();
        for mut stored in self.copies()? {
            let is_affected = stored.node == node
                && stored.copy.set.has_source(name)
                && stored.copy.state != CopyState::Discarded;
            if is_affected && !stored.copy.deleted.contains(name) {
                self.guard_value(&stored.row_key(), &stored.copy)?;
                stored.copy.deleted.insert(name.to_owned());
                self.put(&stored.row_key(), &stored.copy);
            }
        }
        let is_protected = self.volume_data(node, name)?.is_some_and(|data| data.is_protected());
        if is_protected && !was_requested && !self.holders(node, name)?.is_empty() {
            self.record_contents(name, VolumeContents::Missing, self.now, false)
        } else {
            self.release_volume(node, name)
        }
    }
}
