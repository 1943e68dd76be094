//! The series of a replica's backups. It is recorded with the data, so it outlives the object.

use std::{collections::BTreeMap, ops::RangeInclusive};

use jiff::Timestamp;
use smr_model::{
    BackupSeries, JobRunState, ReplicaKey, Spec, Task, docker_names::is_container_key,
};

use crate::plan::{Plan, Result};

/// The most series that are remembered for one volume. `docker run` may use a new name each time.
const MAX_SERIES: usize = 16;

impl Plan<'_> {
    /// A container of `docker run` gets a new key when it is recreated, but keeps its name.
    pub(crate) fn series_owner(&self, replica: &ReplicaKey) -> Result<String> {
        let object = replica.object();
        if is_container_key(&object)
            && let Some(Spec::Containers(spec, _)) =
                self.object(&object)?.map(|it| it.definition.spec)
        {
            return Ok(smr_reconcile::container_name(replica, &spec));
        }
        Ok(replica.generated_name())
    }

    /// Returns the latest series that covers one of the volumes that a replica mounts.
    pub fn series_of(&self, replica: &ReplicaKey) -> Result<Option<BackupSeries>> {
        let owner = self.series_owner(replica)?;
        let mut all = Vec::new();
        for volume in self.written_volumes(replica)? {
            all.extend(
                self.volume_data(volume.node, &volume.source)?
                    .and_then(|mut it| it.series.remove(&owner)),
            );
        }
        Ok(all.into_iter().max_by_key(|it| it.last))
    }

    /// Returns the periods whose `doubted` snapshots have what a user has since accepted as the data.
    pub fn accepted_doubts(&self, replica: &ReplicaKey) -> Result<Vec<RangeInclusive<Timestamp>>> {
        let mut periods = Vec::new();

        for volume in self.written_volumes(replica)? {
            let data = self.volume_data(volume.node, &volume.source)?.unwrap_or_default();
            // A snapshot has all volumes of the replica.
            if data.suspect_since().is_some() {
                return Ok(Vec::new());
            }
            let accepted = data.series.values().filter_map(|series| series.accepted);
            periods.extend(accepted.map(|(since, until)| since..=until));
        }
        Ok(periods)
    }

    /// Returns the time after which a snapshot in a series is not of this data. A backup that has
    /// failed may have completed its snapshot without recording that.
    pub fn own_backups_until(
        &self,
        replica: &ReplicaKey,
        series: &BackupSeries,
    ) -> Result<Timestamp> {
        let backups = self.runs_of(replica)?.into_iter().filter(|it| it.task == Task::Backup);
        let unrecorded = backups.filter(|it| it.run.progress.state != JobRunState::Completed);
        let last_attempt = unrecorded.filter_map(|it| it.run.progress.finished).max();

        Ok(series.last.max(last_attempt.max(series.restored_at).unwrap_or_default()))
    }

    /// Records a backup with the data that it covers. `ids` has the id of that data by source.
    pub fn record_backup(
        &mut self,
        replica: &ReplicaKey,
        series: &BackupSeries,
        ids: &BTreeMap<String, String>,
    ) -> Result {
        let owner = self.series_owner(replica)?;
        for (source, id) in ids {
            self.update_own_data(source, |data| {
                // The data may have been forgotten during the backup.
                if data.id != *id {
                    return;
                }
                data.series.remove(&owner);
                if data.series.len() >= MAX_SERIES {
                    let oldest = data.series.values().map(|it| it.last).min();
                    data.series.retain(|_, it| Some(it.last) != oldest);
                }
                data.series.insert(owner.clone(), series.clone());
                data.has_backup = true;
            })?;
        }
        Ok(())
    }
}
