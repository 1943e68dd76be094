//! Examines volumes for operations, and in the background.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use smr_host::{DirectoryPlace, Host};
use smr_keyspace::VOLUME_DATA;
use smr_model::{DirectoryHome, FileSample, VolumeContents, VolumeData};
use smr_operations::Failure;
use smr_reconcile::written_sources;
use tokio::time::{Instant, sleep_until};

use super::Jobs;
use crate::{
    data::engine_failed,
    volume_checks::{on_host, read_contents},
};

/// The first interval between two examinations of a volume without files. It doubles each time.
const FIRST_INTERVAL: Duration = Duration::from_secs(2);

impl Jobs {
    /// Examines a volume, and returns the record of its data once that has what was found.
    pub(crate) async fn examine(&self, source: &str) -> Result<Option<VolumeData>, Failure> {
        let row = VOLUME_DATA.key((self.control.node_id(), source));
        let Some(data) = self.control.row(&row)? else { return Ok(None) };
        let time = Timestamp::now();
        let contents =
            read_contents(self.engine.as_ref(), source, &data).await.map_err(engine_failed)?;
        let is_written =
            matches!(
                contents,
                VolumeContents::Empty { .. }
                    | VolumeContents::Files(FileSample { is_complete: true, .. })
            ) && self.engine.list().await.map_err(engine_failed)?.iter().any(|container| {
                container.is_running()
                    && !crate::helpers::is_helper(container)
                    && written_sources(&container.mounts).contains(source)
            });
        self.store(|plan| plan.record_contents(source, contents.clone(), time, is_written)).await?;

        let is_there = matches!(contents, VolumeContents::Empty { .. } | VolumeContents::Files(_));
        if is_there {
            self.record_home(source).await?;
        }
        Ok(self.control.row(&row)?)
    }

    /// Records where a host directory is. An uncovered mount point is no home of the data that it lacks.
    async fn record_home(&self, source: &str) -> Result<(), Failure> {
        if !source.starts_with('/') {
            return Ok(());
        }
        let home = match on_host(source, Host::directory_place).await {
            Some(DirectoryPlace::Memory) => Some(DirectoryHome::Memory),
            Some(DirectoryPlace::Parent(identity)) => Some(DirectoryHome::Parent(identity)),
            Some(DirectoryPlace::Other) => None,
            None => return Ok(()),
        };

        let data = self.control.row(&VOLUME_DATA.key((self.control.node_id(), source)))?;
        if data.is_some_and(|data| data.absence.is_none() && data.home != home) {
            self.store(|plan| plan.record_home(source, home.as_ref())).await?;
        }
        Ok(())
    }

    /// Notices when a volume gets its first files, and when lost files return.
    pub(crate) async fn watch_volumes(&self) {
        let own = VOLUME_DATA.under(self.control.node_id());
        let mut changes = self.control.reflector([own.range()]);
        // By source, the time of the last examination and the interval until the next.
        let mut timers = BTreeMap::<String, (Instant, Duration)>::new();
        loop {
            let rows = self.control.scan(own.query()).map(|found| found.kvs).unwrap_or_default();
            let mut earlier = std::mem::take(&mut timers);
            for ((_, source), data, _) in VOLUME_DATA.readable(&rows) {
                // The next examination may be a day away, and this needs no container.
                if !earlier.contains_key(&source)
                    && data.home.is_none()
                    && let Err(failure) = self.record_home(&source).await
                {
                    tracing::debug!(
                        volume = source,
                        ?failure,
                        "cannot record where a directory is"
                    );
                }

                let (last, interval) =
                    earlier.remove(&source).unwrap_or((Instant::now(), FIRST_INTERVAL));
                timers.extend(
                    next_interval(&data, interval).map(|interval| (source, (last, interval))),
                );
            }
            let Some((source, (last, interval))) =
                timers.iter_mut().min_by_key(|(_, (last, interval))| *last + *interval)
            else {
                changes.changed().await;
                continue;
            };
            tokio::select! {
                () = changes.changed() => continue,
                () = sleep_until(*last + *interval) => {}
            }
            if let Err(failure) = self.examine(source).await {
                tracing::debug!(volume = source, ?failure, "cannot examine a volume");
            }
            *last = Instant::now();
            *interval *= 2;
        }
    }
}

/// Each examination creates a container, so a volume with files gets one a day.
fn next_interval(data: &VolumeData, interval: Duration) -> Option<Duration> {
    const DAY: Duration = Duration::from_hours(24);
    let interval = if interval >= DAY { FIRST_INTERVAL } else { interval };
    match data.filled_at {
        _ if data.absence.is_some() => Some(interval.min(Duration::from_mins(5))),
        _ if !data.needs_reading() => None,
        None => Some(interval.min(Duration::from_mins(15))),
        Some(_) => Some(DAY),
    }
}
