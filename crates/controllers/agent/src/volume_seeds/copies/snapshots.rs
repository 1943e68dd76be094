//! Takes a replica's copies of single files for a snapshot, and brings them back from one.

mod originals;

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_engine::{Container, FileTransfer, Role};
use smr_model::ContainerFile;

use super::{
    Copies, Error, Replica, VolumeSeeds, digest_of, note_writes, outgrown::Outgrown, read, relative,
};
use crate::volume_seeds::kept_directory;

/// A directory of a container, through which large copies reach a snapshot and return from it.
#[derive(Clone, Copy)]
pub(crate) struct Staging<'a> {
    pub(crate) container: &'a str,
    pub(crate) root: &'a str,
    /// Any image that the engine has.
    pub(crate) image: &'a str,
}

impl<'a> Staging<'a> {
    fn transfer(self, path: &'a str, volume: &'a str, directory: &'a str) -> FileTransfer<'a> {
        let Self { container, root, image } = self;
        FileTransfer { container, root, path, volume, directory, image }
    }
}

/// Where this node has the present content of a large copy.
#[derive(Clone)]
enum Source {
    Container(String),
    /// A directory in the volume of kept files.
    Kept(String),
}

/// The copies of a replica at one moment, by their paths in the container.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct WrittenFiles {
    files: BTreeMap<String, SavedCopy>,
    #[serde(skip)]
    sources: BTreeMap<String, Source>,
}

#[derive(Clone, Serialize, Deserialize)]
struct SavedCopy {
    settled: String,
    /// `None` if it was the project's version.
    written: Option<ContainerFile>,
    /// Whether the snapshot has its content as a file of its own. `written` is then an earlier one.
    #[serde(default)]
    is_large: bool,
}

impl WrittenFiles {
    fn of(copies: Copies, sources: BTreeMap<String, Source>) -> Self {
        let files = copies.into_iter().map(|(path, it)| {
            let is_large = sources.contains_key(&path);
            (path, SavedCopy { settled: it.settled, written: it.written, is_large })
        });
        Self { files: files.collect(), sources }
    }

    /// Returns the paths whose content is not in this list.
    pub(crate) fn large_paths(&self) -> Vec<&str> {
        self.files.iter().filter(|(_, it)| it.is_large).map(|(path, _)| path.as_str()).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Returns whether a restore of `saved` would change none of them.
    pub(crate) fn includes(&self, saved: &Self) -> bool {
        let version = |it: &SavedCopy| it.written.as_ref().map_or(it.settled.clone(), digest_of);
        saved.files.iter().all(|(path, saved)| {
            let Some(present) = self.files.get(path) else { return saved.written.is_none() };
            let is_unchanged = |it: &SavedCopy| version(it) == it.settled;
            let is_same = version(present) == version(saved)
                || (saved.written.is_none() && is_unchanged(present));
            is_same && !present.is_large && !saved.is_large
        })
    }

    /// Makes `copies` what they were. Returns what the service has written since, or `None` if nothing differs.
    /// The large ones must be in `place`.
    fn put_into(
        &self,
        copies: &mut Copies,
        place: &Outgrown,
        now: Timestamp,
    ) -> Option<Vec<ContainerFile>> {
        let mut replaced: Option<Vec<ContainerFile>> = None;
        for (path, saved) in &self.files {
            let present = copies.get(path).and_then(|it| it.written.as_ref());
            let outgrown = copies.get(path).and_then(|it| it.outgrown.as_ref());
            let was_large = outgrown.is_some_and(|it| !it.is_left_behind);
            let is_same = present.map(digest_of) == saved.written.as_ref().map(digest_of);
            if is_same && !was_large && !saved.is_large {
                continue;
            }

            let copy = copies.entry(path.clone()).or_default();
            let later = std::mem::replace(&mut copy.written, saved.written.clone());
            let later = later.map(|it| ContainerFile { path: relative(path).to_owned(), ..it });
            // A large one is in the volume of kept files already, and stays there.
            replaced.get_or_insert_default().extend(later.filter(|_| !was_large));
            copy.settled.clone_from(&saved.settled);
            copy.holder.clear();
            copy.outgrown = saved.is_large.then(|| place.clone());
            copy.restored_at = Some(now);
        }
        replaced
    }
}

impl Replica<'_> {
    /// Returns its main containers on this node, the oldest first. An inspection could wedge a paused one.
    async fn main_containers(&self) -> Result<Vec<Container>, Error> {
        let mut all = self.engine.list().await?;
        all.retain(|container| {
            let owner = container.ownership.as_ref();
            owner.is_some_and(|it| it.role == Role::Main && it.replica == *self.key)
        });
        all.sort_by_key(|it| it.created_at);
        Ok(all)
    }

    /// Adds what its containers have written since the last save. Returns where the large copies are.
    async fn catch_up(&self, copies: &mut Copies) -> Result<BTreeMap<String, Source>, Error> {
        let mut sources = BTreeMap::new();
        if copies.is_empty() {
            return Ok(sources);
        }
        for container in self.main_containers().await? {
            let found = self.read_copies(&container, copies).await?;
            sources.retain(|path, _| !found.contains_key(path));
            for path in note_writes(copies, &container.id, &found).too_large {
                sources.insert(path, Source::Container(container.id.clone()));
            }
        }
        for (path, copy) in &*copies {
            if let Some(outgrown) = &copy.outgrown
                && copy.pinned_to() == Some(self.control.node_id())
            {
                sources
                    .entry(path.clone())
                    .or_insert_with(|| Source::Kept(outgrown.directory.clone()));
            }
        }
        Ok(sources)
    }

    /// Returns its copies as they are now. It stores nothing, and so needs no quorum.
    pub(crate) async fn written_files(&self) -> Result<WrittenFiles, Error> {
        let mut copies = read(self.control, self.key)?.content.unwrap_or_default();
        let sources = self.catch_up(&mut copies).await?;
        Ok(WrittenFiles::of(copies, sources))
    }

    /// Streams the large ones of these copies to `to`, which must have their directories.
    pub(crate) async fn stage_large(
        &self,
        files: &WrittenFiles,
        to: Staging<'_>,
    ) -> Result<(), Error> {
        let volume = self.kept_volume();
        for (path, source) in &files.sources {
            match source {
                Source::Container(id) => {
                    self.engine.copy_file(id, path, to.container, to.root).await?
                }
                Source::Kept(directory) => {
                    self.engine.load_file(&to.transfer(path, &volume, directory)).await?
                }
            }
        }
        Ok(())
    }
}

impl VolumeSeeds {
    /// Gives a stopped replica the copies of a snapshot. The large ones are in `from`.
    pub(crate) async fn restore_copies(
        &self,
        replica: Replica<'_>,
        saved: &WrittenFiles,
        from: Staging<'_>,
    ) -> Result<(), Error> {
        let _turn = self.sync_lock.lock().await;
        for container in replica.main_containers().await? {
            replica.save_copies(&container.id).await?;
        }
        // The save above may have named a directory after this very second.
        let directory = format!("{}-restored", kept_directory());
        let volume = replica.kept_volume();
        for path in saved.large_paths() {
            replica.engine.save_file(&from.transfer(path, &volume, &directory)).await?;
        }
        let place = Outgrown { node: replica.control.node_id(), directory, is_left_behind: false };

        let mut record = read(replica.control, replica.key)?;
        let mut copies = record.content.clone().unwrap_or_default();
        let Some(replaced) = saved.put_into(&mut copies, &place, Timestamp::now()) else {
            return Ok(());
        };

        if !replaced.is_empty() {
            replica.keep(&replica.key.generated_name(), from.image, replaced).await?;
        }
        // Only a new container gets its copies from the record. The old one goes first, so that a
        // restore which is repeated after a crash still finds the difference.
        for container in replica.main_containers().await? {
            if !container.is_running() {
                replica.engine.remove(&container.id).await?;
            }
        }
        replica.store(&mut record, &copies, None).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volume_seeds::copies::FileCopy;

    fn copies(files: &[(&str, Option<&str>)]) -> Copies {
        let copy = |text: Option<&str>| FileCopy {
            written: text.map(|it| ContainerFile::default().with_bytes(it.as_bytes())),
            ..FileCopy::default()
        };
        files.iter().map(|(path, text)| ((*path).to_owned(), copy(*text))).collect()
    }

    fn place(directory: &str) -> Outgrown {
        Outgrown { node: 1, directory: directory.to_owned(), is_left_behind: false }
    }

    fn text(file: &ContainerFile) -> String {
        String::from_utf8(file.bytes().into_owned()).unwrap()
    }

    #[test]
    fn a_restore_returns_each_copy_to_its_moment_and_hands_over_what_it_replaces() {
        let then = copies(&[("/a", Some("early")), ("/b", None), ("/c", Some("lost"))]);
        let json = serde_json::to_vec(&WrittenFiles::of(then, BTreeMap::new())).unwrap();
        let saved: WrittenFiles = serde_json::from_slice(&json).unwrap();
        let mut now = copies(&[("/a", Some("late")), ("/b", Some("new")), ("/d", Some("added"))]);

        let replaced = saved.put_into(&mut now, &place("new"), Timestamp::UNIX_EPOCH).unwrap();
        let kept: Vec<_> = replaced.iter().map(|it| format!("{} {}", it.path, text(it))).collect();
        assert_eq!(kept, ["a late", "b new"]);
        let written = now.values().map(|it| it.written.as_ref().map(text).unwrap_or_default());
        assert_eq!(written.collect::<Vec<_>>(), ["early", "", "lost", "added"]);
        assert!(saved.put_into(&mut now, &place("new"), Timestamp::UNIX_EPOCH).is_none());
    }

    #[test]
    fn a_restore_replaces_large_copies_although_their_last_small_versions_are_the_same() {
        let mut now = copies(&[("/large", Some("small")), ("/grown", Some("small"))]);
        let sources = BTreeMap::from([("/large".to_owned(), Source::Container(String::new()))]);
        let json = serde_json::to_vec(&WrittenFiles::of(now.clone(), sources)).unwrap();
        let saved: WrittenFiles = serde_json::from_slice(&json).unwrap();
        assert_eq!(saved.large_paths(), ["/large"]);
        for copy in now.values_mut() {
            copy.outgrown = Some(place("later"));
        }

        let replaced = saved.put_into(&mut now, &place("new"), Timestamp::UNIX_EPOCH).unwrap();
        assert!(replaced.is_empty());
        assert_eq!(now["/large"].outgrown.as_ref().unwrap().directory, "new");
        assert!(now["/grown"].outgrown.is_none());
    }
}
