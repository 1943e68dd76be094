//! Decides which seeded files to write or remove: a pure three-way comparison of the last seed, the
//! new seed and the volume's contents.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use smr_engine::VolumeFile;
use smr_model::{ContainerFile, FileDirectory};

/// The files last seeded into a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SeededFiles {
    /// The volume's name on the engine.
    pub(super) volume: String,
    /// The files, by path.
    files: BTreeMap<String, File>,
    /// Files whose write had started and which may be truncated.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    unfinished: BTreeSet<String>,
    /// The digests that those writes would have left, by path. Without them, a write that finished
    /// just before a crash looks like an application change once the seed changes again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    written: BTreeMap<String, BTreeSet<String>>,
}

/// A file's digest and permissions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct File {
    digest: String,
    mode: u32,
    uid: u32,
    gid: u32,
}

impl File {
    fn new(file: &ContainerFile) -> Self {
        let ContainerFile { mode, uid, gid, .. } = *file;
        Self { digest: digest(&file.bytes()), mode, uid, gid }
    }
}

fn digest(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// The files to write and remove, and those kept although their seed changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Changes<'a> {
    pub(super) write: Vec<&'a ContainerFile>,
    pub(super) remove: Vec<String>,
    pub(super) kept: Vec<&'a str>,
}

impl SeededFiles {
    pub(super) fn new(volume: &str, seed: &FileDirectory) -> Self {
        let files = seed.files.iter().map(|file| (file.path.clone(), File::new(file))).collect();
        Self { volume: volume.to_owned(), files, ..Self::default() }
    }

    /// Returns a copy that marks these files as being written.
    pub(super) fn with_unfinished(&self, files: &[ContainerFile]) -> Self {
        let mut marked = self.clone();
        for file in files {
            marked.unfinished.insert(file.path.clone());
            marked.written.entry(file.path.clone()).or_default().insert(digest(&file.bytes()));
        }
        marked
    }

    /// Returns whether a sync wrote this content to the path.
    fn has_written(&self, path: &str, bytes: &[u8]) -> bool {
        let digest = digest(bytes);
        self.files.get(path).is_some_and(|file| file.digest == digest)
            || self.written.get(path).is_some_and(|digests| digests.contains(&digest))
    }

    /// Returns the sorted paths that need checking: those whose seed changed or whose write was
    /// interrupted.
    pub(super) fn changed_paths(&self, seed: &FileDirectory) -> Vec<String> {
        let current = Self::new(&self.volume, seed).files;
        let paths: BTreeSet<&String> =
            self.files.keys().chain(current.keys()).chain(&self.unfinished).collect();
        let is_changed = |path: &&String| {
            self.files.get(*path) != current.get(*path) || self.unfinished.contains(*path)
        };
        paths.into_iter().filter(is_changed).cloned().collect()
    }

    /// Computes the changes. A file is overwritten or removed only if it still matches the last
    /// seed. A new file is written only if its path is free.
    pub(super) fn changes<'a>(
        &self,
        seed: &'a FileDirectory,
        paths: &'a [String],
        found: &BTreeMap<String, VolumeFile>,
    ) -> Changes<'a> {
        let current: BTreeMap<&str, &ContainerFile> =
            seed.files.iter().map(|file| (file.path.as_str(), file)).collect();
        let mut changes = Changes::default();
        for path in paths {
            let (last, wanted) = (self.files.get(path), current.get(path.as_str()).copied());
            let was_interrupted = self.unfinished.contains(path);
            let is_partial = |bytes: &[u8]| {
                was_interrupted && wanted.is_some_and(|file| file.bytes().starts_with(bytes))
            };
            match (found.get(path), wanted) {
                (None, Some(file)) if last.is_none() || was_interrupted => changes.write.push(file),
                (Some(VolumeFile::Text(bytes)), _)
                    if self.has_written(path, bytes) || is_partial(bytes) =>
                {
                    match wanted {
                        Some(file) => changes.write.push(file),
                        None => changes.remove.push(path.clone()),
                    }
                }
                (Some(VolumeFile::Text(bytes)), Some(file)) if *file.bytes() == **bytes => {}
                (_, Some(_)) => changes.kept.push(path),
                (_, None) => {}
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seed(files: &[(&str, &str)]) -> FileDirectory {
        let file = |(path, content): &(&str, &str)| ContainerFile {
            path: (*path).to_owned(),
            content: (*content).to_owned(),
            ..ContainerFile::default()
        };
        FileDirectory { files: files.iter().map(file).collect(), ..FileDirectory::default() }
    }

    /// Returns the volume's files after a sync, and the paths that were kept.
    fn after(
        last: &SeededFiles,
        now: &FileDirectory,
        volume: &[(&str, &str)],
    ) -> (Vec<(String, String)>, Vec<String>) {
        let text = |text: &str| VolumeFile::Text(text.as_bytes().to_vec());
        let mut found: BTreeMap<String, VolumeFile> =
            volume.iter().map(|(path, it)| ((*path).to_owned(), text(it))).collect();
        let paths = last.changed_paths(now);
        let changes = last.changes(now, &paths, &found);
        let kept = changes.kept.iter().map(|path| (*path).to_owned()).collect();
        found.retain(|path, _| !changes.remove.contains(path));
        found.extend(changes.write.iter().map(|file| (file.path.clone(), text(&file.content))));
        let shown = |it: VolumeFile| match it {
            VolumeFile::Text(bytes) => String::from_utf8(bytes).unwrap_or_default(),
            VolumeFile::Other => "other".to_owned(),
        };
        (found.into_iter().map(|(path, it)| (path, shown(it))).collect(), kept)
    }

    fn owned(files: &[(&str, &str)]) -> Vec<(String, String)> {
        files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect()
    }

    #[test]
    fn only_files_that_the_application_did_not_modify_are_updated() {
        let first =
            seed(&[("page", "1"), ("settings", "1"), ("old", "1"), ("log", "1"), ("gone", "1")]);
        let last = SeededFiles::new("data", &first);
        let now =
            seed(&[("page", "2"), ("settings", "2"), ("new", "2"), ("theirs", "2"), ("gone", "2")]);
        let volume = [
            ("page", "1"),
            ("settings", "of the application"),
            ("old", "1"),
            ("log", "of the application"),
            ("theirs", "of the application"),
            ("upload", "of the application"),
        ];
        let (files, kept) = after(&last, &now, &volume);
        let expected = [
            ("log", "of the application"),
            ("new", "2"),
            ("page", "2"),
            ("settings", "of the application"),
            ("theirs", "of the application"),
            ("upload", "of the application"),
        ];
        assert_eq!(files, owned(&expected));
        assert_eq!(kept, ["gone", "settings", "theirs"]);
    }

    #[test]
    fn unchanged_files_are_not_read() {
        let first = seed(&[("a", "1"), ("b", "1")]);
        let last = SeededFiles::new("data", &first);
        assert!(last.changed_paths(&first).is_empty());
        assert_eq!(last.changed_paths(&seed(&[("a", "1"), ("b", "2")])), ["b"]);
        let mut runnable = first.clone();
        runnable.files[0].mode = 0o755;
        assert_eq!(last.changed_paths(&runnable), ["a"], "another mode is a change");
        assert_eq!(after(&last, &runnable, &[("a", "1")]).1, Vec::<String>::new());
    }

    #[test]
    fn an_interrupted_write_is_retried_without_overwriting_application_files() {
        let first = seed(&[("a", "one"), ("b", "one"), ("c", "one")]);
        let now = seed(&[("a", "twenty"), ("b", "twenty"), ("c", "twenty")]);
        let mut last = SeededFiles::new("data", &first);
        let cut_off = [("a", "twe"), ("c", "theirs")];
        assert_eq!(
            after(&last, &now, &cut_off).0,
            owned(&cut_off),
            "it could be the application's"
        );
        last.unfinished = ["a", "b", "c"].map(str::to_owned).into();
        let (files, kept) = after(&last, &now, &cut_off);
        assert_eq!(files, owned(&[("a", "twenty"), ("b", "twenty"), ("c", "theirs")]));
        assert_eq!(kept, ["c"]);
        // The change was reverted in the meantime.
        assert_eq!(last.changed_paths(&first), ["a", "b", "c"]);
    }

    #[test]
    fn files_written_just_before_a_crash_follow_the_next_seed() {
        let second = seed(&[("page", "two"), ("added", "two"), ("edited", "two")]);
        let third = seed(&[("page", "three"), ("edited", "three")]);
        let last = SeededFiles::new("data", &seed(&[("page", "one"), ("edited", "one")]))
            .with_unfinished(&second.files);
        let volume = [("added", "two"), ("edited", "theirs"), ("page", "two")];
        let expected = (owned(&[("edited", "theirs"), ("page", "three")]), vec!["edited".into()]);
        assert_eq!(after(&last, &third, &volume), expected);
        // The next sync was interrupted too, before it wrote anything.
        let last = last.with_unfinished(&third.files[..1]);
        assert_eq!(after(&last, &third, &volume), expected);
    }

    #[test]
    fn reapplying_the_same_seed_changes_nothing() {
        let (first, now) = (seed(&[("a", "1"), ("b", "1")]), seed(&[("a", "2"), ("c", "2")]));
        let (files, _) = after(&SeededFiles::new("data", &first), &now, &[("a", "1"), ("b", "1")]);
        let files: Vec<(&str, &str)> =
            files.iter().map(|(a, b)| (a.as_str(), b.as_str())).collect();
        // The record was lost, or not written in time.
        for last in [SeededFiles::new("data", &first), SeededFiles::new("data", &now)] {
            assert_eq!(after(&last, &now, &files), (owned(&files), Vec::new()));
        }
    }
}
