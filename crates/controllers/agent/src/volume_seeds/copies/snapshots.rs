//! Takes a replica's copies of single files for a snapshot, and brings them back from one.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_engine::{Container, Role};
use smr_model::ContainerFile;

use super::{Copies, Error, Replica, VolumeSeeds, digest_of, note_writes, read, relative};

/// The copies of a replica at one moment, by their paths in the container.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct WrittenFiles {
    files: BTreeMap<String, SavedCopy>,
    /// The paths whose present content it lacks.
    #[serde(skip)]
    pub(crate) too_large: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct SavedCopy {
    settled: String,
    /// `None` if it was the project's version.
    written: Option<ContainerFile>,
}

impl WrittenFiles {
    fn of(copies: Copies, too_large: Vec<String>) -> Self {
        let files = copies
            .into_iter()
            .map(|(path, it)| (path, SavedCopy { settled: it.settled, written: it.written }));
        Self { files: files.collect(), too_large }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Returns the paths that the service has changed.
    pub(crate) fn changed_paths(&self) -> Vec<&str> {
        let changed = self.files.iter().filter(|(_, it)| it.written.is_some());
        changed.map(|(path, _)| path.as_str()).collect()
    }

    /// Makes `copies` what they were. Returns what the service has written since, or `None` if nothing differs.
    fn put_into(&self, copies: &mut Copies, now: Timestamp) -> Option<Vec<ContainerFile>> {
        let mut replaced: Option<Vec<ContainerFile>> = None;
        for (path, saved) in &self.files {
            let present = copies.get(path).and_then(|it| it.written.as_ref());
            if present.map(digest_of) == saved.written.as_ref().map(digest_of) {
                continue;
            }

            let copy = copies.entry(path.clone()).or_default();
            let later = std::mem::replace(&mut copy.written, saved.written.clone());
            let later = later.map(|it| ContainerFile { path: relative(path).to_owned(), ..it });
            replaced.get_or_insert_default().extend(later);
            copy.settled.clone_from(&saved.settled);
            copy.holder.clear();
            copy.outgrown = None;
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

    /// Adds what its containers have written since the last save. Returns the paths that are too large.
    async fn catch_up(&self, copies: &mut Copies) -> Result<Vec<String>, Error> {
        let mut too_large = Vec::new();
        if copies.is_empty() {
            return Ok(too_large);
        }
        for container in self.main_containers().await? {
            let found = self.read_copies(&container, copies).await?;
            too_large = note_writes(copies, &container.id, &found).too_large;
        }
        Ok(too_large)
    }

    /// Returns its copies as they are now. It stores nothing, and so needs no quorum.
    pub(crate) async fn written_files(&self) -> Result<WrittenFiles, Error> {
        let mut copies = read(self.control, self.key)?.content.unwrap_or_default();
        let too_large = self.catch_up(&mut copies).await?;
        Ok(WrittenFiles::of(copies, too_large))
    }
}

impl VolumeSeeds {
    /// Gives a stopped replica the copies of a snapshot. `image` is any that the engine has.
    pub(crate) async fn restore_copies(
        &self,
        replica: Replica<'_>,
        saved: &WrittenFiles,
        image: &str,
    ) -> Result<(), Error> {
        let _turn = self.sync_lock.lock().await;
        for container in replica.main_containers().await? {
            replica.save_copies(&container.id).await?;
        }
        let mut record = read(replica.control, replica.key)?;
        let mut copies = record.content.clone().unwrap_or_default();
        let Some(replaced) = saved.put_into(&mut copies, Timestamp::now()) else { return Ok(()) };

        if !replaced.is_empty() {
            replica.keep(&replica.key.generated_name(), image, replaced).await?;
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

    fn text(file: &ContainerFile) -> String {
        String::from_utf8(file.bytes().into_owned()).unwrap()
    }

    #[test]
    fn a_restore_returns_each_copy_to_its_moment_and_hands_over_what_it_replaces() {
        let then = copies(&[("/a", Some("early")), ("/b", None), ("/c", Some("lost"))]);
        let json = serde_json::to_vec(&WrittenFiles::of(then, Vec::new())).unwrap();
        let saved: WrittenFiles = serde_json::from_slice(&json).unwrap();
        let mut now = copies(&[("/a", Some("late")), ("/b", Some("new")), ("/d", Some("added"))]);

        let replaced = saved.put_into(&mut now, Timestamp::UNIX_EPOCH).unwrap();
        let kept: Vec<_> = replaced.iter().map(|it| format!("{} {}", it.path, text(it))).collect();
        assert_eq!(kept, ["a late", "b new"]);
        let written = now.values().map(|it| it.written.as_ref().map(text).unwrap_or_default());
        assert_eq!(written.collect::<Vec<_>>(), ["early", "", "lost", "added"]);
        assert!(saved.put_into(&mut now, Timestamp::UNIX_EPOCH).is_none());
    }
}
