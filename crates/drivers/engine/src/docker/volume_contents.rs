//! Finds out whether a volume or host path has files. It reads the archive of a helper container that
//! never starts, so it also works with remote and rootless engines.

use bollard::models::{Mount as ApiMount, MountType};
use jiff::Timestamp;
use smr_model::{FileSample, VolumeContents};

use super::{
    DockerEngine,
    containers::ARCHIVE_PROBE_BYTES,
    failure::OperationContext,
    file_volume::{MOUNT_POINT, new_name, volume_mount},
    files,
};
use crate::error::Error;

impl DockerEngine {
    /// Returns whether a volume has no entry at all, so that deleting it loses nothing.
    pub(super) async fn is_volume_empty(&self, name: &str) -> Result<bool, Error> {
        let context = OperationContext::volume("check the contents of", name);
        let head = self.read_head(&context, name).await?.ok_or_else(|| context.not_found())?;
        Ok(files::is_empty_directory(&head))
    }

    pub(super) async fn examine(&self, source: &str) -> Result<VolumeContents, Error> {
        let context = OperationContext::volume("check the contents of", source);
        let head = match self.read_head(&context, source).await {
            Err(_) if self.lacks_directory(&context, source).await => None,
            head => head?,
        };
        let Some(head) = head else { return Ok(VolumeContents::Missing) };
        Ok(match last_change_if_empty(&head) {
            None => VolumeContents::Files(sample(&head)),
            Some(modified) => VolumeContents::Empty { modified },
        })
    }

    /// Returns whether the directory of a local volume is gone, as when its disk was unmounted. The engine
    /// still lists such a volume, and fails to mount it.
    async fn lacks_directory(&self, context: &OperationContext, name: &str) -> bool {
        let Ok(Some(volume)) = self.find_volume(name).await else { return false };
        let is_bind = volume.options.get("o").is_some_and(|flags| flags.contains("bind"));
        let directory = volume.options.get("device").filter(|_| is_bind);
        let directory = directory.unwrap_or(&volume.mount_point);
        volume.driver == "local"
            && directory.starts_with('/')
            && matches!(self.read_head(context, directory).await, Ok(None))
    }

    /// Returns the start of the archive of a volume or host path, or `None` if that does not exist.
    async fn read_head(
        &self,
        context: &OperationContext,
        source: &str,
    ) -> Result<Option<Vec<u8>>, Error> {
        let images = self.list_images().await?;
        let mut mount = volume_mount(source);
        if source.starts_with('/') {
            mount = ApiMount { typ: Some(MountType::BIND), volume_options: None, ..mount };
        } else if self.find_volume(source).await?.is_none() {
            // Mounting it would create it.
            return Ok(None);
        }
        let Some(image) = images.iter().min_by_key(|image| image.size) else {
            return Err(Error::ImageMissing { image: "any image".to_owned(), source: None });
        };
        let helper =
            match self.create_mount_helper(context, &new_name(), &image.id, vec![mount]).await {
                Err(Error::NoDirectory { .. }) => return Ok(None),
                created => created?,
            };
        let head = self.archive_head(context, &helper, MOUNT_POINT).await;
        self.remove_helper(&helper).await;
        head.map(Some)
    }
}

/// Returns the latest modification time in an archive that has only directories and
/// empty files. `lost+found` and the mount points of nested mounts are such entries.
fn last_change_if_empty(head: &[u8]) -> Option<Timestamp> {
    if head.len() >= ARCHIVE_PROBE_BYTES {
        return None;
    }
    let mut latest = None;
    for entry in tar::Archive::new(head).entries().ok()? {
        let entry = entry.ok()?;
        let kind = entry.header().entry_type();
        if !kind.is_dir() && (!kind.is_file() || entry.size() > 0) {
            return None;
        }
        latest = latest.max(Some(entry.header().mtime().ok()?));
    }
    Timestamp::from_second(latest?.try_into().ok()?).ok()
}

fn sample(head: &[u8]) -> FileSample {
    let mut sample =
        FileSample { is_complete: head.len() < ARCHIVE_PROBE_BYTES, ..FileSample::default() };
    let mut archive = tar::Archive::new(head);
    let entries = archive.entries().into_iter().flatten().map_while(Result::ok);
    for entry in entries.filter(|entry| entry.size() > 0) {
        let path = entry.path_bytes();
        // The first part is the mount point.
        let name = path.split(|byte| *byte == b'/').nth(1).filter(|name| !name.starts_with(b"."));
        sample.names.extend(name.map(crc32fast::hash));

        let seconds = entry.header().mtime().ok().and_then(|it| i64::try_from(it).ok());
        let modified = seconds.and_then(|it| Timestamp::from_second(it).ok());
        sample.modified = sample.modified.max(modified.filter(|_| name.is_some()));
    }
    sample
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each entry is a path, its content and its modification time.
    fn archive(entries: &[(&str, &str, u64)]) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for (path, content, time) in entries {
            let mut header = tar::Header::new_gnu();
            if path.ends_with('/') {
                header.set_entry_type(tar::EntryType::Directory);
            }
            header.set_size(content.len() as u64);
            header.set_mtime(*time);
            archive.append_data(&mut header, path, content.as_bytes()).unwrap();
        }
        archive.into_inner().unwrap()
    }

    fn last_change(entries: &[(&str, &str, u64)]) -> Option<i64> {
        last_change_if_empty(&archive(entries)).map(Timestamp::as_second)
    }

    #[test]
    fn a_sample_has_the_visible_names_with_data_even_if_their_file_is_cut_off() {
        let names = std::collections::BTreeSet::from([crc32fast::hash(b"base")]);
        let small = archive(&[("d/.gitignore", "*", 1), ("d/base/1", "x", 1), ("d/lock", "", 1)]);
        let modified = Timestamp::from_second(1).ok();
        assert_eq!(
            sample(&small),
            FileSample { names: names.clone(), is_complete: true, modified }
        );
        let large = archive(&[("d/base/2", &"x".repeat(ARCHIVE_PROBE_BYTES), 1)]);
        assert_eq!(
            sample(&large[..ARCHIVE_PROBE_BYTES]),
            FileSample { names, is_complete: false, modified }
        );
    }

    #[test]
    fn mount_points_are_no_data_and_any_deletion_counts_as_a_change() {
        assert_eq!(
            last_change(&[("d/", "", 1), ("d/queue/", "", 7), ("d/app.conf", "", 2)]),
            Some(7)
        );
        assert_eq!(last_change(&[("d/", "", 1), ("d/a/", "", 1), ("d/a/row", "x", 1)]), None);
        assert_eq!(last_change(&[("single-file", "", 1)]), Some(1));
        assert_eq!(last_change(&[("single-file", "x", 1)]), None);
        assert_eq!(last_change(&[]), None, "a socket has no entry");
        assert_eq!(last_change(&[("d/", "", 1); 40]), None, "the rest may have files");
    }
}
