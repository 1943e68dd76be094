//! The identity of the data in a volume, and what its node has last found there.
//!
//! No mark in a volume both survives `rsync` and disappears with `rm -rf *`, so the identity is only in the
//! keyspace. A database initializes itself when it starts on an empty directory, so nodes examine it first.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// Each renewal of [`VolumeData::filled_at`] is a write to the keyspace.
const RENEW_AFTER: SignedDuration = SignedDuration::from_hours(1);
/// Archives have whole seconds, and file systems read a coarser clock than processes.
const TIME_TOLERANCE: SignedDuration = SignedDuration::from_secs(2);

/// What is in a volume or host path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeContents {
    /// It does not exist.
    Missing,
    /// It is a host directory that does not exist, and no missing disk can be the cause.
    Deleted,
    /// It exists, and was not read.
    Unread,
    /// It has at most directories and empty files, which engines create as mount points.
    Empty {
        /// The latest modification time among them.
        modified: Timestamp,
    },
    /// It has data.
    Files(FileSample),
    /// The engine has not answered in time.
    NoAnswer,
}

/// The first few kilobytes of a volume. They tell its data from a `README` or `.gitignore` that is left in its place.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileSample {
    /// Checksums of the names in its root that have data and are not hidden.
    pub names: BTreeSet<u32>,
    /// Whether the volume has nothing more.
    pub is_complete: bool,
    /// The latest modification time of those files.
    pub modified: Option<Timestamp>,
}

/// What the containers that write to a volume do while it is examined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeWriter {
    /// None runs.
    Absent,
    /// One is about to start.
    Starting,
    /// One runs.
    Running,
}

/// Where a host directory was last seen. It tells a deleted directory from one whose disk is not mounted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DirectoryHome {
    /// In memory, where a reboot deletes it.
    Memory,
    /// In the directory with this identity, on the same file system.
    Parent(String),
}

/// How the files of a volume have disappeared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Absence {
    /// The volume or path does not exist.
    Missing,
    /// It is empty, and older than its files: a mount point without its disk.
    Unmounted,
    /// Its files were deleted.
    Emptied,
}

/// The data in one volume or host directory of a node. The record moves with the data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeData {
    /// Distinguishes it from earlier and later data under the same name. Copies record it.
    pub id: String,
    /// Whether it is a host path or has a driver or options, and so may be a mount point.
    pub may_be_mount_point: bool,
    /// Whether another node has a copy.
    pub has_copy: bool,
    /// Whether it was ever backed up.
    pub has_backup: bool,
    /// Whether a user has said that it is sometimes empty, like a spool.
    pub may_be_empty: bool,
    /// A time at which it had files.
    pub filled_at: Option<Timestamp>,
    /// The [`FileSample::names`] that it was last seen with.
    pub names: BTreeSet<u32>,
    /// Whether it was seen without files, and never with any.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unused: bool,
    /// For a host directory that is no mount point: where it was last seen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home: Option<DirectoryHome>,
    /// When its directory, which had files, was found deleted. Containers start without them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<Timestamp>,
    /// How and since when its files are gone. It ends when they return.
    pub absence: Option<(Absence, Timestamp)>,
    /// When a container first ran on it without its files. New files may be an empty database, so only
    /// a command ends this.
    pub doubted_since: Option<Timestamp>,
    /// A manager's signature on its arrival at this node. It convinces a manager whose restored state is older.
    pub arrival_proof: String,
    /// Its backups, by the name of the container that makes them.
    pub series: BTreeMap<String, BackupSeries>,
}

/// The snapshots of the same data. Only those of the current series expire.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupSeries {
    /// The repository in its target, as `GROUP/NAME`.
    pub path: String,
    /// The host name of its snapshots.
    pub host: String,
    /// Their `origin` tag.
    pub origin: String,
    /// The id of the data at each mount point; empty for a mount that does not pin.
    pub ids: BTreeMap<String, String>,
    /// A digest of where the last snapshot went.
    pub target: String,
    /// The time of the last snapshot that was not doubted.
    pub last: Timestamp,
    /// The time of a last snapshot that has disappeared from its target.
    pub vanished: Option<Timestamp>,
    /// The id of the snapshot from `last`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub last_id: String,
    /// When the data was last restored. A user has then chosen among the snapshots up to that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_at: Option<Timestamp>,
    /// The time of a snapshot that another machine has added to the previous series, which was left for that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub foreign: Option<Timestamp>,
    /// From when to when the data was doubted, if a user has then accepted it. Its snapshots keep their tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted: Option<(Timestamp, Timestamp)>,
}

impl VolumeData {
    /// Returns whether an empty volume could displace a copy or a backup.
    pub fn is_protected(&self) -> bool {
        self.has_copy || self.has_backup
    }

    /// Returns whether its contents matter. Otherwise it need only exist, which is quicker to check.
    pub fn needs_reading(&self) -> bool {
        self.may_be_mount_point || self.is_protected()
    }

    /// Returns since when nothing may start on it.
    pub fn lost_since(&self) -> Option<Timestamp> {
        self.absence.filter(|(absence, _)| *absence != Absence::Emptied).map(|(_, since)| since)
    }

    /// Returns since when it must not replace a copy or expire a snapshot.
    pub fn suspect_since(&self) -> Option<Timestamp> {
        self.doubted_since.or(self.absence.map(|(_, since)| since))
    }

    /// Returns what it means that its host directory does not exist. `parent` is the identity of the
    /// directory that it would be in.
    pub fn explain_missing(&self, parent: Option<&str>) -> VolumeContents {
        let is_in_reach = match &self.home {
            Some(DirectoryHome::Memory) => true,
            Some(DirectoryHome::Parent(known)) => parent == Some(known),
            None => false,
        };
        if is_in_reach || self.is_unused {
            VolumeContents::Deleted
        } else {
            VolumeContents::Missing
        }
    }

    /// Records what was found at `time`.
    pub fn observe(&mut self, contents: &VolumeContents, time: Timestamp, writer: VolumeWriter) {
        let expects_files = self.filled_at.is_some() && self.is_protected() && !self.may_be_empty;
        let is_lost = self.lost_since().is_some();
        let absence = match contents {
            VolumeContents::Missing => Some(Absence::Missing),
            VolumeContents::Deleted if self.is_protected() => Some(Absence::Missing),
            VolumeContents::Deleted => {
                let had_files = self.filled_at.take().is_some();
                if had_files && !self.may_be_empty && self.home != Some(DirectoryHome::Memory) {
                    self.deleted_at = Some(time);
                }
                None
            }
            VolumeContents::Unread => None,
            VolumeContents::Files(sample)
                if expects_files && self.is_placeholder(sample, writer) =>
            {
                Some(Absence::Emptied)
            }
            VolumeContents::Files(sample) => {
                self.is_unused = false;
                self.names.clone_from(&sample.names);
                self.filled_at.take_if(|last| time.duration_since(*last).abs() > RENEW_AFTER);
                self.filled_at.get_or_insert(time);
                None
            }
            VolumeContents::Empty { modified } if self.predates_files(*modified, time) => {
                Some(Absence::Unmounted)
            }
            // Whatever mounts a missing volume creates it again.
            VolumeContents::Empty { .. }
                if is_lost && self.is_protected() && !self.may_be_empty =>
            {
                return;
            }
            VolumeContents::NoAnswer if is_lost => return,
            VolumeContents::NoAnswer => expects_files.then_some(Absence::Emptied),
            VolumeContents::Empty { .. } if expects_files => Some(Absence::Emptied),
            VolumeContents::Empty { .. } => {
                self.is_unused |= self.filled_at.is_none() && self.names.is_empty();
                // A later standby or backup must not expect these files.
                self.filled_at.take_if(|_| !self.may_be_empty);
                None
            }
        };
        if self.absence.map(|(known, _)| known) != absence {
            self.absence = absence.map(|absence| (absence, time));
        }
        if absence == Some(Absence::Emptied) && writer != VolumeWriter::Absent {
            self.doubted_since.get_or_insert(time);
        }
    }

    /// Returns whether it has next to nothing, and none of what it had. A queue looks like that too,
    /// but its running container has written the files since the last look.
    fn is_placeholder(&self, sample: &FileSample, writer: VolumeWriter) -> bool {
        let is_recent = (sample.modified.zip(self.filled_at))
            .is_some_and(|(modified, filled)| filled.duration_since(modified) <= TIME_TOLERANCE);
        let has_turned_over = writer == VolumeWriter::Running && is_recent;

        sample.is_complete
            && !self.names.is_empty()
            && self.names.is_disjoint(&sample.names)
            && !has_turned_over
    }

    /// Deleting files modifies their directory, while an uncovered mount point keeps its old time.
    fn predates_files(&self, modified: Timestamp, now: Timestamp) -> bool {
        // After the clock was set back, the times cannot be compared.
        let filled_at = self.filled_at.filter(|time| self.may_be_mount_point && *time <= now);
        filled_at.is_some_and(|time| time.duration_since(modified) > TIME_TOLERANCE)
    }

    /// Takes whatever the volume has now for the data.
    pub fn accept(&mut self) {
        self.filled_at = None;
        self.absence = None;
        self.doubted_since = None;
        self.deleted_at = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is what is found, a minute after the last. With `!`, a container starts on it,
    /// and with `+` one runs.
    fn verdict(mut data: VolumeData, findings: &str) -> &'static str {
        for (minute, word) in (1..).zip(findings.split(' ')) {
            let time = Timestamp::from_second(minute * 60).unwrap();
            let files = |names: &[u32], is_complete| {
                VolumeContents::Files(FileSample {
                    names: names.iter().copied().collect(),
                    is_complete,
                    modified: Some(if names == [4] { Timestamp::UNIX_EPOCH } else { time }),
                })
            };
            let contents = match word.trim_end_matches(['!', '+']) {
                "files" => files(&[1, 2], false),
                "fewer" => files(&[2], true),
                "others" => files(&[3], false),
                "readme" => files(&[4], true),
                "mail" => files(&[5], true),
                "deleted" => VolumeContents::Deleted,
                "hidden" => files(&[], true),
                "missing" => VolumeContents::Missing,
                "wiped" => VolumeContents::Empty { modified: time },
                "uncovered" => VolumeContents::Empty { modified: Timestamp::UNIX_EPOCH },
                _ => VolumeContents::NoAnswer,
            };
            let writer = match word.chars().last() {
                Some('!') => VolumeWriter::Starting,
                Some('+') => VolumeWriter::Running,
                _ => VolumeWriter::Absent,
            };
            data.observe(&contents, time, writer);
        }
        match (data.lost_since(), data.suspect_since()) {
            (Some(_), _) => "lost",
            (None, Some(_)) => "doubted",
            (None, None) if data.deleted_at.is_some() => "reported",
            (None, None) => "good",
        }
    }

    #[test]
    fn gone_data_is_lost_and_emptied_data_is_doubted_only_if_it_could_displace_something() {
        let cache = VolumeData { may_be_mount_point: true, ..VolumeData::default() };
        let disk = VolumeData { has_copy: true, ..cache.clone() };
        let spool = VolumeData { may_be_empty: true, ..disk.clone() };
        let volume = VolumeData { has_backup: true, ..VolumeData::default() };
        for (findings, expected) in [
            ("uncovered!", "good good good good"),
            ("files missing!", "lost lost lost lost"),
            ("files missing wiped!", "good lost good lost"),
            ("files missing! files!", "good good good good"),
            ("files uncovered!", "lost lost lost doubted"),
            ("files wiped", "good doubted good doubted"),
            ("files wiped files!", "good good good good"),
            ("files wiped! files", "good doubted good doubted"),
            ("files wiped! missing files", "good doubted good doubted"),
            ("files readme! files", "good doubted good doubted"),
            ("files readme+", "good doubted good doubted"),
            ("files mail+", "good good good good"),
            ("files mail!", "good doubted good doubted"),
            ("files deleted! files", "reported good good good"),
            ("files deleted!", "reported lost lost lost"),
            ("wiped deleted!", "good lost lost lost"),
            ("files hidden", "good doubted good doubted"),
            ("files readme files!", "good good good good"),
            ("hidden! files! fewer! others!", "good good good good"),
            ("files silent! files", "good doubted good doubted"),
            ("files missing silent!", "lost lost lost lost"),
        ] {
            let found =
                [&cache, &disk, &spool, &volume].map(|data| verdict(data.clone(), findings));
            assert_eq!(found.join(" "), expected, "{findings}");
        }
    }

    #[test]
    fn a_missing_directory_counts_as_deleted_only_if_no_disk_can_have_its_files() {
        let in_parent = Some(DirectoryHome::Parent("a".to_owned()));

        for (home, is_unused, parent, expected) in [
            (in_parent.clone(), false, Some("a"), VolumeContents::Deleted),
            (in_parent.clone(), false, Some("uncovered"), VolumeContents::Missing),
            (in_parent, false, None, VolumeContents::Missing),
            (None, false, Some("a"), VolumeContents::Missing),
            (None, true, None, VolumeContents::Deleted),
            (Some(DirectoryHome::Memory), false, None, VolumeContents::Deleted),
        ] {
            let data = VolumeData { is_unused, home, ..VolumeData::default() };
            assert_eq!(data.explain_missing(parent), expected, "{data:?}");
        }
    }
}
