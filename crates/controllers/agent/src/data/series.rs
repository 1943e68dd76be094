//! Keeps the backups of different data apart, so that an empty database never expires those of a full one.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_backups::Listing;
use smr_model::{BackupSeries, EngineSpec, Mount, VolumeData};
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
            let volumes = control.data_plan().written_volumes(self.work.replica)?;
            volumes
                .iter()
                .any(|it| covered.contains_key(&it.source) && listing.predates(&self.series, it))
        } else {
            ids.iter().any(|(path, id)| {
                self.record.ids.get(path).is_some_and(|known| !known.is_empty() && known != id)
            })
        };
        // Each node may have a directory of its own. The digest is keyed, because a URL may have a password.
        let node = if self.target.is_directory() { control.node_id() } else { 0 };
        let target = control.fingerprint(&EngineSpec {
            name: format!("{node} {}", self.target.url),
            ..EngineSpec::default()
        });
        let is_comparable = target == self.record.target && !is_other_data;
        let vanished = listing.vanished(&self.series, &self.record).filter(|_| is_comparable);
        if is_other_data {
            let cluster = self.series.origin.split('-').next().unwrap_or_default();
            self.series.origin = format!("{cluster}-{:08x}", fastrand::u32(..));
        }
        self.record = BackupSeries {
            origin: self.series.origin.clone(),
            ids,
            target,
            vanished,
            ..self.record.clone()
        };
        Ok(())
    }

    /// Records a snapshot from this time as the last of its series.
    pub(super) async fn record_backup(&self, covered: &CoveredData, last: Timestamp) -> Result {
        let series = BackupSeries { last, ..self.record.clone() };
        let ids = covered.iter().map(|(source, data)| (source.clone(), data.id.clone())).collect();
        Ok(self
            .work
            .jobs
            .store(|plan| plan.record_backup(self.work.replica, &series, &ids))
            .await?)
    }
}
