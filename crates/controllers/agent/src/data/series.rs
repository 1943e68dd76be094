//! Keeps the backups of different data apart, so that an empty database never expires those of a full one.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_backups::Listing;
use smr_model::{BackupSeries, EngineSpec, Mount, Snapshot, VolumeData};
use smr_operations::Failure;

use super::{Backups, Result};

/// The records of the data in a replica's mounts, by source.
pub(super) type CoveredData = BTreeMap<String, VolumeData>;

pub(super) fn source_of(mount: &Mount) -> &str {
    mount.source.trim_end_matches('/')
}

impl Backups<'_> {
    /// Examines the volumes, and fails if one is lost.
    pub(super) async fn examine(&self, mounts: &[Mount]) -> Result<CoveredData> {
        let jobs = self.work.jobs;
        let mut covered = CoveredData::new();
        for source in mounts.iter().map(source_of) {
            let Some(data) = jobs.examine(source).await? else { continue };
            if data.lost_since().is_some() {
                return Err(Failure::FilesGone(source.to_owned()));
            }
            covered.insert(source.to_owned(), data);
        }
        Ok(covered)
    }

    /// Continues the series, or begins a new one if a mount point has other data than at the last backup.
    pub(super) fn choose_series(
        &mut self,
        mounts: &[Mount],
        covered: &CoveredData,
        listing: &Listing,
    ) -> Result {
        let control = &self.work.jobs.control;
        let id_of =
            |mount| covered.get(source_of(mount)).map(|it| it.id.clone()).unwrap_or_default();
        let ids: BTreeMap<_, _> = mounts.iter().map(|it| (it.target.clone(), id_of(it))).collect();
        let is_other_data = if self.record.ids.is_empty() {
            // Older versions have recorded no ids, and forgotten data takes its series along.
            let volumes = control.data().data_plan().written_volumes(self.work.replica)?;
            volumes
                .iter()
                .any(|it| covered.contains_key(&it.source) && listing.predates(&self.series, it))
        } else {
            ids.iter().any(|(path, id)| {
                self.record.ids.get(path).is_some_and(|known| !known.is_empty() && known != id)
            })
        };

        let target = self.target_digest();
        let is_comparable = target == self.record.target && !is_other_data;
        let vanished = listing.vanished(&self.series, &self.record).filter(|_| is_comparable);
        // Two machines in one series would expire and restore each other's backups.
        let own_until = self.own_backups_until()?.filter(|_| is_comparable);
        let foreign = own_until.and_then(|until| listing.foreign(&self.series, until));

        if is_other_data || foreign.is_some() {
            let cluster = self.series.origin.split('-').next().unwrap_or_default();
            self.series.origin = format!("{cluster}-{:08x}", fastrand::u32(..));
        }
        self.record = BackupSeries {
            origin: self.series.origin.clone(),
            ids,
            target,
            vanished,
            foreign: foreign.or(self.record.foreign),
            ..self.record.clone()
        };
        Ok(())
    }

    /// Each node may have a directory of its own. The digest is keyed, because a URL may have a password.
    fn target_digest(&self) -> String {
        let control = &self.work.jobs.control;
        let node = if self.target.is_directory() { control.node_id() } else { 0 };

        let name = format!("{node} {}", self.target.url);
        control.fingerprint(&EngineSpec { name, ..EngineSpec::default() })
    }

    /// Returns the time after which a snapshot in the recorded series is from elsewhere, if the record is
    /// about this target.
    pub(super) fn own_backups_until(&self) -> Result<Option<Timestamp>> {
        if self.record.target != self.target_digest() {
            return Ok(None);
        }
        let plan = self.work.jobs.control.data().data_plan();
        Ok(Some(plan.own_backups_until(self.work.replica, &self.record)?))
    }

    /// Records a snapshot as the last of its series.
    pub(super) async fn record_backup(&self, covered: &CoveredData, last: &Snapshot) -> Result {
        let series =
            BackupSeries { last: last.time, last_id: last.id.clone(), ..self.record.clone() };
        let ids = covered.iter().map(|(source, data)| (source.clone(), data.id.clone())).collect();
        Ok(self
            .work
            .jobs
            .store(|plan| plan.record_backup(self.work.replica, &series, &ids))
            .await?)
    }
}
