//! The snapshots in a repository, and which of them to use.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::Deserialize;
use smr_model::{BackupSeries, LocatedVolume, ProjectPart, Snapshot, spec::BackupMode};

use crate::{DUMP, OUTGROWN, Series, WRITTEN, data_path};

pub(crate) const COMPLETE: &str = "complete";
pub(crate) const DOUBTED: &str = "doubted";
pub(crate) const PROJECT: &str = "project";
pub(crate) const PARTIAL: &str = "partial";
pub(crate) const BEFORE_RESTORE: &str = "before-restore";
pub(crate) const BESIDE_DUMP: &str = "beside-dump";

/// A snapshot as restic lists it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct ListedSnapshot {
    /// Its id, which changes with its tags.
    pub id: String,
    /// The id that it had before it was tagged or rewritten.
    pub original: String,
    /// What it has: data paths, or the dump.
    pub paths: Vec<String>,
    /// The patterns of what it has left out.
    pub excludes: Vec<String>,
    time: Timestamp,
    hostname: String,
    tags: Vec<String>,
    summary: Summary,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(default)]
struct Summary {
    total_bytes_processed: u64,
}

impl ListedSnapshot {
    /// Returns whether its patterns have left out all that its directories had. Earlier releases made such.
    pub fn excludes_every_file(&self) -> bool {
        let matcher = crate::patterns::Matcher::new(&self.excludes);
        // No pattern is meant for these names.
        let is_left_out = |path: &String| {
            ["\u{1}", "\u{2}\u{3}"].iter().all(|name| matcher.matches(&format!("{path}/{name}")))
        };

        self.summary.total_bytes_processed == 0
            && !self.excludes.iter().any(|it| it.starts_with('!'))
            && self.paths.iter().all(is_left_out)
    }

    /// Returns whether it has nothing but what a replica has written to single mounted files.
    pub fn has_only_written_files(&self) -> bool {
        !self.paths.is_empty() && self.paths.iter().all(|it| it == WRITTEN || it == OUTGROWN)
    }

    /// Returns the id of the snapshot that has its [`WRITTEN`]. That of a dump is another one, because
    /// restic saves either a stream or files.
    pub fn written_in(&self) -> Option<&str> {
        if self.paths.iter().any(|path| path == WRITTEN) {
            return Some(&self.id);
        }
        Some(self.tag_value("files")).filter(|id| is_id(id))
    }

    fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own == tag)
    }

    fn tag_value(&self, name: &str) -> &str {
        let value = self.tags.iter().find_map(|tag| tag.strip_prefix(name)?.strip_prefix('='));
        value.unwrap_or_default()
    }

    /// Returns it as users see it. Its strings come from the target, so they are filtered and truncated.
    pub fn view(&self) -> Snapshot {
        let short =
            |text: &str, limit| text.chars().filter(char::is_ascii_graphic).take(limit).collect();
        let mode = serde_json::from_value(self.tag_value("mode").into());
        let written: u64 = self.tag_value("written").parse().unwrap_or(0);
        let moment = Some(self.tag_value("moment")).filter(|name| ProjectPart::is_name(name));
        Snapshot {
            id: short(&self.id, 8),
            time: self.time,
            replica: short(&self.hostname, 140),
            mode: mode.unwrap_or(BackupMode::Live),
            origin: short(self.tag_value("origin"), 32),
            image: short(self.tag_value("image"), 300),
            before_restore: self.has_tag(BEFORE_RESTORE),
            doubted: self.has_tag(DOUBTED),
            foreign: false,
            moment: moment.unwrap_or_default().to_owned(),
            with: short(self.tag_value("with"), 4000),
            bytes: self.summary.total_bytes_processed.saturating_sub(written),
        }
    }
}

/// Ids are passed to restic as arguments, so malformed ones are dropped.
fn is_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// All snapshots of a repository, the oldest first.
#[derive(Debug, Clone, Default)]
pub struct Listing(Vec<ListedSnapshot>);

impl Listing {
    /// Reads the output of `restic snapshots --json`.
    ///
    /// # Errors
    /// A message if it is something else.
    pub fn parse(output: &[u8]) -> Result<Self, String> {
        let mut all: Vec<ListedSnapshot> = serde_json::from_slice(output)
            .map_err(|error| format!("cannot read restic's list of snapshots: {error}"))?;
        all.retain(|snapshot| is_id(&snapshot.id));
        all.sort_by_key(|it| it.time);
        Ok(Self(all))
    }

    fn restorable(&self) -> impl DoubleEndedIterator<Item = &ListedSnapshot> {
        self.0
            .iter()
            .filter(|snapshot| snapshot.has_tag(COMPLETE) || snapshot.has_tag(BEFORE_RESTORE))
    }

    fn tagged<'a>(
        &'a self,
        series: &'a Series,
        tag: &'a str,
    ) -> impl DoubleEndedIterator<Item = &'a ListedSnapshot> {
        let is_own = |snapshot: &ListedSnapshot| {
            snapshot.hostname == series.replica && snapshot.tag_value("origin") == series.origin
        };
        self.0.iter().filter(move |snapshot| snapshot.has_tag(tag) && is_own(snapshot))
    }

    /// Returns the newest snapshots that can be restored, the oldest first.
    pub fn views(&self) -> Vec<Snapshot> {
        let newest = self.restorable().rev().take(Snapshot::MAX_LISTED);
        newest.map(ListedSnapshot::view).collect::<Vec<_>>().into_iter().rev().collect()
    }

    /// Returns the snapshot whose id begins with `id`, if it can be restored.
    pub fn find(&self, id: &str) -> Option<&ListedSnapshot> {
        self.restorable().find(|snapshot| snapshot.id.starts_with(id))
    }

    /// Returns what has become of the snapshot `id` after it was tagged or rewritten.
    pub fn successor(&self, id: &str) -> Option<&ListedSnapshot> {
        self.0.iter().find(|snapshot| snapshot.original == id)
    }

    /// Returns the latest backup of a series.
    pub fn latest<'a>(&'a self, series: &'a Series) -> Option<&'a ListedSnapshot> {
        self.tagged(series, COMPLETE).next_back()
    }

    /// Returns whether a series has a part of a project's backup.
    pub fn has_project_parts(&self, series: &Series) -> bool {
        self.tagged(series, PROJECT).next().is_some()
    }

    /// Returns the time of a backup that the repository has lost, as when a share is not mounted. Retention
    /// never removes the latest backup, so only a later one may have replaced it.
    pub fn vanished(&self, series: &Series, recorded: &BackupSeries) -> Option<Timestamp> {
        let mut times = self.tagged(series, COMPLETE).map(|it| it.time);
        match recorded.vanished {
            Some(lost) => (!times.any(|time| time <= lost)).then_some(lost),
            None => (!times.any(|time| time >= recorded.last)).then_some(recorded.last),
        }
    }

    /// Returns the time of the latest backup of a series, if that is later than all that its node has made.
    pub fn foreign(&self, series: &Series, own_until: Timestamp) -> Option<Timestamp> {
        self.latest(series).map(|it| it.time).filter(|time| *time > own_until)
    }

    /// Returns whether the latest backup of a series is of data that this volume has replaced since.
    pub fn predates(&self, series: &Series, volume: &LocatedVolume) -> bool {
        self.latest(series).is_some_and(|latest| {
            latest.time < volume.since
                && (latest.paths == [DUMP]
                    || latest.paths.contains(&data_path(&volume.mount_point)))
        })
    }

    /// Returns the backup that the next one may take unchanged files from. A `live` one may have an
    /// outdated file with a current timestamp, so it can only be the parent of another `live` backup.
    pub fn parent<'a>(&'a self, series: &'a Series, mode: BackupMode) -> Option<&'a str> {
        let can_be_parent = |snapshot: &&ListedSnapshot| match snapshot.view().mode {
            BackupMode::Pause | BackupMode::Stop => true,
            BackupMode::Live => mode == BackupMode::Live,
            BackupMode::Dump => false,
        };
        self.tagged(series, COMPLETE).rfind(can_be_parent).map(|it| it.id.as_str())
    }

    /// Returns the ids of a series' partial snapshots, which first passes and failed backups leave, and of
    /// the files beside dumps that have expired.
    pub fn partial_ids<'a>(&'a self, series: &'a Series) -> impl Iterator<Item = String> + 'a {
        let needed: BTreeSet<_> = self.restorable().filter_map(|it| it.written_in()).collect();
        let unused = self.tagged(series, BESIDE_DUMP).filter(move |it| !needed.contains(&*it.id));
        let partial = self.tagged(series, PARTIAL).filter(|it| !it.has_tag(COMPLETE));
        partial.chain(unused).map(|it| it.id.clone())
    }
}

/// Returns the snapshot to restore: the one whose id begins like `wanted`, or else the latest backup
/// of `replica`.
///
/// # Errors
/// A message if there is none, or if the choice is not clear.
pub fn choose<'a>(
    all: &'a [Snapshot],
    replica: &str,
    wanted: Option<&str>,
) -> Result<&'a Snapshot, String> {
    if let Some(wanted) = wanted {
        let mut found = all
            .iter()
            .filter(|snapshot| snapshot.id.starts_with(wanted) || wanted.starts_with(&snapshot.id));
        return match (found.next(), found.next()) {
            (Some(one), None) => Ok(one),
            (None, _) => Err(format!("there is no complete snapshot `{wanted}`")),
            _ => Err(format!("several snapshots begin with `{wanted}`")),
        };
    }
    let own = all.iter().filter(|snapshot| {
        snapshot.replica == replica && !snapshot.before_restore && !snapshot.doubted
    });
    let origins: BTreeSet<_> = own.clone().map(|it| &it.origin).collect();
    if origins.len() > 1 {
        return Err(format!(
            "`{replica}` has backups from {} clusters or volumes, and the latest may be of an empty \
            database; choose one with `--snapshot`",
            origins.len()
        ));
    }

    let last_known = own.clone().filter(|it| !it.foreign).max_by_key(|it| it.time);
    match own.max_by_key(|it| it.time) {
        None => Err(format!("`{replica}` has no complete backup")),
        Some(latest) if latest.foreign => Err(format!(
            "the latest backup of `{replica}`, {}, is unknown to this cluster: it is from a clone, or from \
             before a restore of the server; choose one with `--snapshot`{}",
            latest.id,
            last_known
                .map(|it| format!(", such as {}, the last known one", it.id))
                .unwrap_or_default(),
        )),
        Some(latest) => Ok(latest),
    }
}
