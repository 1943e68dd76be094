//! Which saved logs are kept.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use jiff::Timestamp;
use smr_model::ReplicaKey;

/// The least that a file counts for, which bounds their number.
const MIN_BYTES: u64 = 128 << 10;

/// `[logs]` of `smr.toml`.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogLimits {
    /// How long a log is kept.
    pub keep: Duration,
    /// The size of all logs.
    pub max_size: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct SavedLog {
    pub(crate) replica: ReplicaKey,
    /// Empty for the files of older versions.
    pub(crate) container: String,
    pub(crate) path: PathBuf,
    pub(crate) saved: Timestamp,
    bytes: u64,
}

impl SavedLog {
    pub(super) fn file_name(replica: &ReplicaKey, container: &str) -> String {
        format!("{}.{}.{}.{container}", replica.group, replica.name, replica.index)
    }

    pub(super) fn from_file(path: PathBuf) -> Option<Self> {
        let (metadata, mut parts) = (path.metadata().ok()?, path.file_name()?.to_str()?.split('.'));
        let replica = ReplicaKey::new(parts.next()?, parts.next()?, parts.next()?.parse().ok()?);
        let (container, saved) = (
            parts.next().unwrap_or_default().to_owned(),
            metadata.modified().ok()?.try_into().ok()?,
        );
        Some(Self { replica, container, path, saved, bytes: metadata.len().max(MIN_BYTES) })
    }
}

impl LogLimits {
    /// Takes what is to be deleted out of `logs`, which are sorted by age.
    pub(super) fn take_outdated(
        &self,
        logs: &mut Vec<SavedLog>,
        is_disk_low: bool,
        exists: &dyn Fn(&ReplicaKey) -> bool,
        now: Timestamp,
    ) -> Vec<SavedLog> {
        let (mut kept, mut seen) = (BTreeMap::new(), BTreeSet::new());
        for (index, log @ SavedLog { replica, .. }) in logs.iter().enumerate().rev() {
            let object = kept
                .entry((&replica.group, &replica.name))
                .or_insert_with(|| exists(replica).then(|| (0, Vec::new())));
            let is_due = log.saved + self.keep < now || (!seen.insert(replica) && is_disk_low);
            if let Some((bytes, indexes)) = object.as_mut().filter(|_| !is_due) {
                *bytes += log.bytes;
                indexes.push(index);
            }
        }
        let mut kept: Vec<_> = kept.into_values().flatten().collect();
        while kept.iter().map(|it| it.0).sum::<u64>() > self.max_size
            && let Some((bytes, indexes)) =
                kept.iter_mut().max_by_key(|it| (it.0, std::cmp::Reverse(it.1.last().copied())))
            && let Some(oldest) = indexes.pop()
        {
            *bytes -= logs[oldest].bytes;
        }
        let (kept, mut index): (BTreeSet<_>, _) =
            (kept.into_iter().flat_map(|it| it.1).collect(), 0..);
        logs.extract_if(.., |_| index.next().is_some_and(|it| !kept.contains(&it))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_noisy_object_loses_its_own_logs_first() {
        let time = |second| Timestamp::from_second(second).unwrap();
        let outdated = |max_size, is_disk_low, now| {
            let log = |(second, name)| SavedLog {
                replica: ReplicaKey::new("g", name, 1),
                container: String::new(),
                path: PathBuf::new(),
                saved: time(second),
                bytes: 10,
            };
            let mut logs =
                (0..).zip(["quiet", "noisy", "noisy", "noisy", "gone"]).map(log).collect();
            let taken = LogLimits { keep: Duration::from_secs(100), max_size }.take_outdated(
                &mut logs,
                is_disk_low,
                &|it| it.name != "gone",
                time(now),
            );
            taken.iter().map(|it| it.saved.as_second()).collect::<Vec<_>>()
        };
        assert_eq!(outdated(30, false, 5), [1, 4]);
        assert_eq!(outdated(99, true, 5), [1, 2, 4]);
        assert_eq!(outdated(99, false, 101), [0, 4]);
    }
}
