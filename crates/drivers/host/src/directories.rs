//! The identities of directories, which tell a deletion from a disk that is not mounted.

use std::{
    fs::{self, Metadata},
    io,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::UNIX_EPOCH,
};

use crate::{Access, Host};

/// The type of `tmpfs` in `statfs(2)`.
const TMPFS_MAGIC: u32 = 0x0102_1994;

/// Where a directory is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DirectoryPlace {
    /// In memory.
    Memory,
    /// In the directory with this identity, on the same file system.
    Parent(String),
    /// It is a mount point, a link or a file.
    Other,
}

impl Host {
    /// Returns where a directory of the machine is, or `None` if it does not exist or is out of sight.
    pub fn directory_place(&self, path: &Path) -> Option<DirectoryPlace> {
        self.look_at(|| {
            let own = fs::symlink_metadata(path).ok()?;
            let parent = fs::metadata(path.parent()?).ok()?;
            if !own.is_dir() || own.dev() != parent.dev() {
                return Some(DirectoryPlace::Other);
            }

            let kind = rustix::fs::statfs(path).ok()?.f_type;
            let is_in_memory = u32::try_from(kind).is_ok_and(|kind| kind == TMPFS_MAGIC);
            Some(if is_in_memory {
                DirectoryPlace::Memory
            } else {
                DirectoryPlace::Parent(identity(&parent))
            })
        })
    }

    /// Returns the identity of a path's parent, if the path itself does not exist.
    pub fn parent_of_missing(&self, path: &Path) -> Option<String> {
        self.look_at(|| {
            fs::symlink_metadata(path).err().filter(|it| it.kind() == io::ErrorKind::NotFound)?;
            Some(identity(&fs::metadata(path.parent()?).ok()?))
        })
    }

    /// A confined node would see the directories of its own container.
    fn look_at<T: Send>(&self, look: impl FnOnce() -> Option<T> + Send) -> Option<T> {
        if matches!(self.0, Access::Confined(_)) { None } else { self.enter(look) }
    }
}

/// Device numbers change between boots, so the time of creation is preferred where a file system has it.
fn identity(directory: &Metadata) -> String {
    let created = directory.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());

    match created.filter(|time| !time.is_zero()) {
        Some(time) => format!("{:x}-{:x}", directory.ino(), time.as_nanos()),
        None => format!("{:x}@{:x}", directory.ino(), directory.dev()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_directory_has_its_parent_and_a_replaced_parent_is_another() {
        let host = Host(Access::Native);
        let root = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let parent = root.path().join("app");
        let cache = parent.join("cache");

        fs::create_dir_all(&cache).unwrap();
        let place = host.directory_place(&cache);
        assert_eq!(host.parent_of_missing(&cache), None);

        fs::remove_dir(&cache).unwrap();
        assert_eq!(host.directory_place(&cache), None);
        assert_eq!(host.parent_of_missing(&cache).map(DirectoryPlace::Parent), place);

        fs::rename(&parent, root.path().join("away")).unwrap();
        fs::create_dir(&parent).unwrap();
        assert_ne!(host.parent_of_missing(&cache).map(DirectoryPlace::Parent), place);
    }

    #[test]
    fn a_mount_point_has_no_parent_that_could_vouch_for_it() {
        let place = Host(Access::Native).directory_place(Path::new("/proc"));
        assert_eq!(place, Some(DirectoryPlace::Other));
    }
}
