//! Decides what happens to each of a project's files: a pure three-way comparison of the release, the
//! version that was last settled, and what the volume has.
//!
//! A path is *open* while the release differs from the settled version. Only open paths are read, so a
//! file that only the service changes is never touched.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_engine::VolumeFile;
pub(super) use smr_model::file_digest as digest;
use smr_model::{ContainerFile, FileSide, is_data_file, is_placeholder_file};

/// How many versions of a file are recognized as the project's.
const MAX_SHIPPED: usize = 20;
/// How many deleted paths are remembered for a restore. Each build of a web site adds some.
const MAX_DELETED: usize = 1024;
/// The length of a digest, in hex digits.
const DIGEST_DIGITS: usize = 16;

/// The files of a release, by path.
pub(super) type Release<'a> = BTreeMap<&'a str, &'a ContainerFile>;

/// What has been shipped to one volume or host path.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SeededFiles(BTreeMap<String, History>);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct History {
    shipped: Shipped,
    /// The digests of what a node's own file had at the applies on that node, oldest first:
    /// see [`smr_model::LocalFiles`]. The service may have written these too, so none is ever deleted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    applied: Vec<String>,
    /// The version that needs nothing more; `None` if that is the file's absence.
    #[serde(skip_serializing_if = "Option::is_none")]
    settled: Option<Version>,
    /// When it was settled.
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<Timestamp>,
    /// The version that the release had when smr first saw data that it had not written.
    #[serde(skip_serializing_if = "Option::is_none")]
    first_seen: Option<Version>,
    /// Whether the data has returned to a moment before `at`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_reopened: bool,
    /// Whether a write has begun, and may have left the file truncated.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_writing: bool,
}

/// The digests of a file's last versions, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Shipped(Vec<String>);

/// A digest and a mode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Version(String, u32);

/// What to do about an open path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Settle,
    Write,
    /// Write, after saving what is there.
    Replace,
    Delete,
    /// Leave a file that the release only seems to have deleted.
    Spare,
    /// Leave it as it is, with a warning.
    Skip,
    /// Leave it open, with a warning: nothing tells which side has changed it.
    Differs,
    Conflict,
}

/// The record of one volume that earlier releases kept in the node's data directory.
#[derive(Deserialize)]
pub(super) struct LocalRecord {
    pub(super) volume: String,
    files: BTreeMap<String, LocalFile>,
    #[serde(default)]
    unfinished: BTreeSet<String>,
    #[serde(default)]
    written: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Deserialize)]
struct LocalFile {
    digest: String,
    mode: u32,
}

/// Returns the digest of a file of a release, whose content may be elsewhere.
pub(super) fn digest_of(file: &ContainerFile) -> String {
    file.large.as_ref().map_or_else(|| digest(&file.bytes()), |it| shortened(it.digest.clone()))
}

fn shortened(digest: String) -> String {
    digest.trim_start_matches("sha256:").chars().take(DIGEST_DIGITS).collect()
}

/// Returns the path of the log without which a SQLite database is incomplete.
pub(super) fn log_of(path: &str) -> Option<String> {
    is_data_file(path).then(|| format!("{path}-wal"))
}

impl Shipped {
    pub(super) fn add(&mut self, digest: String) {
        self.0.retain(|it| *it != digest);
        self.0.push(digest);
        if self.0.len() > MAX_SHIPPED {
            self.0.remove(0);
        }
    }

    pub(super) fn has(&self, bytes: &[u8]) -> bool {
        self.0.contains(&digest(bytes))
    }
}

impl Version {
    fn of(file: &ContainerFile) -> Self {
        Self(digest_of(file), file.mode)
    }
}

impl SeededFiles {
    /// Returns the record of a volume that was just filled with a release.
    pub(super) fn filled(release: &Release<'_>, now: Timestamp) -> Self {
        let mut record = Self::default();
        for path in record.ship(release) {
            record.settle(&path, release, now);
        }
        record
    }

    /// Returns the first record of data that existed before.
    pub(super) fn first_seen(release: &Release<'_>) -> Self {
        let history = |file: &ContainerFile| History {
            first_seen: Some(Version::of(file)),
            ..History::default()
        };
        Self(release.iter().map(|(path, file)| ((*path).to_owned(), history(file))).collect())
    }

    pub(super) fn imported(local: LocalRecord, now: Timestamp) -> Self {
        let mut all = BTreeMap::<String, History>::new();
        for (path, LocalFile { digest, mode }) in local.files {
            let (history, digest) = (all.entry(path).or_default(), shortened(digest));
            history.shipped.add(digest.clone());
            (history.settled, history.at) = (Some(Version(digest, mode)), Some(now));
        }
        for (path, digests) in local.written {
            let history = all.entry(path).or_default();
            for digest in digests {
                history.shipped.add(shortened(digest));
            }
        }
        for path in local.unfinished {
            all.entry(path).or_default().is_writing = true;
        }
        Self(all)
    }

    /// Keeps the databases and logs of the first upload out of a node's own directory. Another
    /// machine's write-ahead log would damage the database there.
    pub(super) fn spare_databases(&mut self, release: &Release<'_>) {
        if self.0.values().any(|it| !it.shipped.0.is_empty()) {
            return;
        }
        for (path, file) in release.iter().filter(|(path, _)| is_data_file(path)) {
            self.0.entry((*path).to_owned()).or_default().first_seen = Some(Version::of(file));
        }
    }

    /// Reopens what was settled after the moment of the data.
    pub(super) fn rewind(&mut self, moment: Timestamp) {
        for history in self.0.values_mut() {
            history.is_reopened |= history.at.is_some_and(|at| at >= moment);
        }
    }

    /// Notes the versions of a release, and returns the open paths.
    pub(super) fn ship(&mut self, release: &Release<'_>) -> Vec<String> {
        for path in release.keys() {
            self.0.entry((*path).to_owned()).or_default();
        }

        let mut open = Vec::new();
        for (path, history) in &mut self.0 {
            let version = release.get(path.as_str()).copied().map(Version::of);
            if let Some(Version(digest, _)) = &version {
                history.shipped.add(digest.clone());
            }
            if version != history.settled || history.is_reopened || history.is_writing {
                open.push(path.clone());
            }
        }
        open
    }

    /// Judges an open path. `found` has it and its [log](log_of), as far as they exist.
    pub(super) fn judge(
        &self,
        path: &str,
        release: &Release<'_>,
        found: &BTreeMap<String, VolumeFile>,
        decision: Option<FileSide>,
    ) -> Verdict {
        let Some(history) = self.0.get(path) else { return Verdict::Settle };
        let has_log = log_of(path).is_some_and(|log| found.contains_key(&log));
        let is_missing = !found.contains_key(path);
        let (bytes, found_digest, size) = match found.get(path).filter(|_| !has_log) {
            Some(VolumeFile::Text(bytes)) => {
                (Some(bytes.as_slice()), Some(digest(bytes)), Some(bytes.len() as u64))
            }
            Some(VolumeFile::Large { digest, size }) => {
                (None, Some(shortened(digest.clone())), Some(*size))
            }
            _ => (None, None, None),
        };
        let is_shipped = found_digest.as_ref().is_some_and(|it| history.shipped.0.contains(it));

        let Some(wanted) = release.get(path).copied() else {
            return history.judge_deletion(is_shipped, release);
        };
        let (version, content) = (Version::of(wanted), wanted.bytes());
        if found_digest.as_ref() == Some(&version.0) {
            let has_other_mode = history.settled.as_ref().is_some_and(|it| it.1 != version.1);
            return if has_other_mode { Verdict::Write } else { Verdict::Settle };
        }

        match decision {
            Some(FileSide::Service) => return Verdict::Settle,
            Some(FileSide::Project) if is_missing => return Verdict::Write,
            // What cannot be read cannot be saved, and so stays.
            Some(FileSide::Project) if bytes.is_some() => return Verdict::Replace,
            Some(FileSide::Project) | None => {}
        }

        if !is_shipped && let Some(verdict) = history.judge_by_applies(bytes, &version) {
            return verdict;
        }

        let belongs_to_service = is_data_file(path) || is_placeholder_file(path);
        if history.first_seen.as_ref() == Some(&version) {
            return if belongs_to_service { Verdict::Settle } else { Verdict::Differs };
        }

        let may_be_missing = history.settled.is_none() || history.is_reopened || history.is_writing;
        let is_part = match &wanted.large {
            Some(large) => size.is_some_and(|size| size < large.size),
            None => bytes.is_some_and(|it| content.starts_with(it)),
        };
        let is_truncated = history.is_writing && is_part;
        if is_shipped || is_truncated || (is_missing && may_be_missing) {
            Verdict::Write
        } else if history.is_reopened && history.shipped.0.len() == 1 {
            // The project has never edited it, so the difference is the service's.
            Verdict::Settle
        } else if belongs_to_service {
            Verdict::Skip
        } else {
            Verdict::Conflict
        }
    }

    pub(super) fn begin_write(&mut self, path: &str) {
        if let Some(history) = self.0.get_mut(path) {
            history.is_writing = true;
        }
    }

    pub(super) fn settle(&mut self, path: &str, release: &Release<'_>, now: Timestamp) {
        if let Some(history) = self.0.get_mut(path) {
            let shipped = std::mem::take(&mut history.shipped);
            let settled = release.get(path).copied().map(Version::of);
            let applied = std::mem::take(&mut history.applied);
            *history = History { shipped, applied, settled, at: Some(now), ..History::default() };
        }
    }

    /// Settles a path that keeps what it has. If the release lacks it, a restore must not delete it either.
    pub(super) fn leave(&mut self, path: &str, release: &Release<'_>, now: Timestamp) {
        self.settle(path, release, now);
        if !release.contains_key(path) {
            self.0.remove(path);
        }
    }

    /// Forgets the paths that were deleted longest ago.
    pub(super) fn trim(&mut self, release: &Release<'_>) {
        let is_deleted =
            |path: &str, it: &History| it.settled.is_none() && !release.contains_key(path);
        let deleted = self.0.iter().filter(|(path, it)| is_deleted(path, it));
        let mut deleted: Vec<_> = deleted.map(|(path, it)| (it.at, path.clone())).collect();
        deleted.sort();

        for (_, path) in deleted.iter().rev().skip(MAX_DELETED) {
            self.0.remove(path);
        }
    }
}

impl History {
    /// Judges a file that differs from the release by what the applies on its node have seen.
    fn judge_by_applies(&self, bytes: Option<&[u8]>, wanted: &Version) -> Option<Verdict> {
        let position = |digest: &str| self.applied.iter().position(|it| it == digest);

        let Some(present) = bytes.and_then(|it| position(&digest(it))) else {
            let is_unedited = self.settled.is_none() && self.applied.last() == Some(&wanted.0);
            return is_unedited.then_some(Verdict::Settle);
        };
        // The other machine lacks a change that was made on the node.
        let is_behind = position(&wanted.0).is_some_and(|it| it < present);
        Some(if is_behind { Verdict::Conflict } else { Verdict::Replace })
    }

    fn judge_deletion(&self, is_shipped: bool, release: &Release<'_>) -> Verdict {
        // A clean checkout lacks what Git ignores, such as data and keys. That is no request to delete it.
        let is_clean_checkout =
            !release.is_empty() && release.keys().all(|path| is_placeholder_file(path));
        let is_private = self.settled.as_ref().is_some_and(|it| it.1 & 0o004 == 0);

        if is_clean_checkout || self.first_seen.is_some() {
            Verdict::Spare
        } else if !is_shipped {
            Verdict::Settle
        } else if is_private {
            Verdict::Skip
        } else {
            Verdict::Delete
        }
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::*;

    /// A volume and its record. Files are written as `path=content`, separated by spaces.
    #[derive(Default)]
    struct Volume {
        record: SeededFiles,
        files: BTreeMap<String, VolumeFile>,
        seconds: i64,
    }

    fn files(text: &str) -> Vec<ContainerFile> {
        let file = |(path, content): (&str, &str)| ContainerFile {
            path: path.to_owned(),
            content: content.to_owned(),
            mode: if path == "key" { 0o600 } else { 0o644 },
            ..ContainerFile::default()
        };
        text.split(' ').filter_map(|it| it.split_once('=')).map(file).collect()
    }

    fn release(files: &[ContainerFile]) -> Release<'_> {
        files.iter().map(|it| (it.path.as_str(), it)).collect()
    }

    fn entry(file: &ContainerFile) -> (String, VolumeFile) {
        (file.path.clone(), VolumeFile::Text(file.bytes().into_owned()))
    }

    impl Volume {
        fn with(text: &str) -> Self {
            let mut volume = Self::default();
            volume.sync(text, None);
            volume
        }

        fn set(&mut self, text: &str) {
            self.files = files(text).iter().map(entry).collect();
        }

        fn has(&self, text: &str) -> bool {
            self.files == files(text).iter().map(entry).collect::<BTreeMap<_, _>>()
        }

        /// Has these files when the project is applied on its node.
        fn apply_on_node(&mut self, text: &str) {
            self.set(text);
            let digests =
                files(text).iter().map(|it| (it.path.clone(), digest(&it.bytes()))).collect();
            let mut stored = serde_json::from_value(serde_json::json!(self.record)).unwrap();
            smr_model::LocalFiles { source: String::new(), digests }.add_to(&mut stored);
            self.record = serde_json::from_value(serde_json::json!(stored)).unwrap();
        }

        fn now(&mut self) -> Timestamp {
            self.seconds += 1;
            Timestamp::from_second(self.seconds).unwrap()
        }

        /// Returns the verdicts that a user hears of.
        fn sync(&mut self, text: &str, decision: Option<FileSide>) -> String {
            let (files, now, mut told) = (files(text), self.now(), Vec::new());
            let release = release(&files);
            for path in self.record.ship(&release) {
                let verdict = self.record.judge(&path, &release, &self.files, decision);
                match verdict {
                    Verdict::Write | Verdict::Replace => {
                        self.files.extend([entry(release[&*path])])
                    }
                    Verdict::Delete => drop(self.files.remove(&path)),
                    _ => {}
                }
                if !matches!(verdict, Verdict::Settle | Verdict::Write | Verdict::Delete) {
                    told.push(format!("{verdict:?} {path}"));
                }
                match verdict {
                    Verdict::Conflict | Verdict::Differs => {}
                    Verdict::Skip | Verdict::Spare => self.record.leave(&path, &release, now),
                    _ => self.record.settle(&path, &release, now),
                }
            }
            told.join(", ")
        }
    }

    #[test]
    fn only_files_that_both_sides_have_changed_are_in_conflict() {
        let mut volume = Volume::with("page=1 both=1 own=1 old=1 left=1 gone=1");
        volume.set("page=1 both=x own=x old=1 left=x taken=x");
        let next = "page=2 both=2 own=1 gone=2 new=2 taken=2";

        for _ in 0..2 {
            assert_eq!(volume.sync(next, None), "Conflict both, Conflict gone, Conflict taken");
            assert!(volume.has("page=2 both=x own=x left=x new=2 taken=x"));
        }
    }

    #[test]
    fn a_conflict_ends_with_a_rollback_or_a_decision() {
        let mut volume = Volume::with("a=1");
        volume.set("a=x");
        assert_eq!(volume.sync("a=2", None), "Conflict a");
        assert_eq!(volume.sync("a=1", None), "");

        assert_eq!(volume.sync("a=2", Some(FileSide::Service)), "");
        assert_eq!(volume.sync("a=2", None), "");
        assert_eq!(volume.sync("a=3", None), "Conflict a");
        assert!(volume.has("a=x"));

        assert_eq!(volume.sync("a=3", Some(FileSide::Project)), "Replace a");
        assert!(volume.has("a=3"));
    }

    #[test]
    fn a_restore_brings_back_no_earlier_version_and_keeps_what_the_service_wrote() {
        let mut volume = Volume::with("passwd=1 old=1 own=1 early=1");
        volume.sync("passwd=1 old=1 own=1 early=2", None);
        let moment = volume.now();
        let last = "passwd=2 own=1 early=2 new=1 late=1";
        volume.sync(last, None);

        volume.set("passwd=1 old=1 own=x early=x late=x");
        volume.record.rewind(moment);

        assert_eq!(volume.sync(last, None), "");
        assert!(volume.has("passwd=2 own=x early=x new=1 late=x"));
    }

    #[test]
    fn a_first_record_writes_nothing_and_later_edits_arrive() {
        let first = "same=1 other=1 missing=1";
        let record = SeededFiles::first_seen(&release(&files(first)));
        let mut volume = Volume { record, ..Volume::default() };
        volume.set("same=1 other=x");

        assert_eq!(volume.sync(first, None), "Differs missing, Differs other");
        assert!(volume.has("same=1 other=x"));
        assert_eq!(volume.sync("same=2 other=2 missing=2", None), "Conflict other");
        assert!(volume.has("same=2 other=x missing=2"));
    }

    #[test]
    fn the_first_upload_brings_its_edits_to_a_project_that_was_applied_on_its_node() {
        let mut volume = Volume::default();
        volume.apply_on_node("passwd=1 own=1 both=1 later=1");
        volume.apply_on_node("passwd=1 own=1 both=1 later=2 upload=1");
        volume.set("passwd=1 own=x both=x later=2 upload=1");

        let next = "passwd=2 own=1 both=2 later=1 new=1 a.db-wal=1";
        volume.record.spare_databases(&release(&files(next)));

        assert_eq!(volume.sync(next, None), "Conflict both, Conflict later, Replace passwd");
        assert!(volume.has("passwd=2 own=x both=x later=2 upload=1 new=1"));
    }

    #[test]
    fn databases_and_private_files_survive_without_a_conflict() {
        let mut volume = Volume::with("a.db=1 b.db=1 key=1");
        volume.set("a.db=x b.db=1 b.db-wal=x key=1");

        assert_eq!(volume.sync("a.db=2 b.db=2", None), "Skip a.db, Skip b.db, Skip key");
        volume.record.rewind(Timestamp::UNIX_EPOCH);
        volume.sync("a.db=2 b.db=2", None);
        assert!(volume.files.contains_key("key"));
        assert_eq!(volume.files["a.db"], VolumeFile::Text(b"x".to_vec()));
        assert_eq!(volume.files["b.db"], VolumeFile::Text(b"1".to_vec()));
    }

    #[test]
    fn an_imported_record_continues_an_interrupted_write() {
        let one = hex::encode(Sha256::digest(b"one"));
        let file = serde_json::json!({"digest": one, "mode": 0o644, "uid": 0, "gid": 0});
        let local = serde_json::json!({
            "volume": "data", "files": {"a": file, "b": file, "c": file}, "unfinished": ["b", "c"],
        });
        let local = serde_json::from_value(local).unwrap();
        let record = SeededFiles::imported(local, Timestamp::UNIX_EPOCH);
        let mut volume = Volume { record, ..Volume::default() };
        volume.set("a=one b=twe c=theirs");

        assert_eq!(volume.sync("a=twenty b=twenty c=twenty", None), "Conflict c");
        assert!(volume.has("a=twenty b=twenty c=theirs"));
    }

    #[test]
    fn a_large_file_is_judged_by_its_digest() {
        let named = |digit: &str| format!("sha256:{}", digit.repeat(64));
        let [old, new] = ["1", "2"].map(|digit| {
            let large = smr_model::LargeFile { digest: named(digit), size: 9, image: named(digit) };
            [ContainerFile { path: "dump".to_owned(), large: Some(large), ..Default::default() }]
        });
        let judge = |record: &SeededFiles, digit: &str, size: u64| {
            let found = [("dump".to_owned(), VolumeFile::Large { digest: named(digit), size })];
            record.judge("dump", &release(&new), &BTreeMap::from(found), None)
        };

        let mut record = SeededFiles::filled(&release(&old), Timestamp::UNIX_EPOCH);
        assert_eq!(record.ship(&release(&new)), ["dump"]);
        assert_eq!(judge(&record, "1", 9), Verdict::Write);
        assert_eq!(judge(&record, "2", 9), Verdict::Settle);
        assert_eq!(judge(&record, "3", 4), Verdict::Conflict);

        record.begin_write("dump");
        assert_eq!(judge(&record, "3", 4), Verdict::Write, "an interrupted copy is repeated");
        assert_eq!(judge(&record, "3", 9), Verdict::Conflict);
    }
}
