//! The files on the host that hold the secrets of containers.
//!
//! Each container has a directory, `<root>/smr-secrets-<unique>/`, with one file per secret, named
//! by the secret's index. A bind mount refers to an inode, so the file of a running container is
//! modified in place and never replaced.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io,
    os::unix::fs::{
        DirBuilderExt as _, FileExt as _, MetadataExt as _, PermissionsExt as _, fchown,
    },
    path::{Path, PathBuf},
};

use rustix::{fs::XattrFlags, process::geteuid};
use smr_model::{ContainerFile, SecretFile};

/// The `statfs` types of tmpfs and ramfs.
const MEMORY_FILE_SYSTEMS: [u32; 2] = [0x0102_1994, 0x8584_58f6];
/// The mode of new directories. Secret files can have any owner and mode, so only the directory's
/// mode protects them.
const PRIVATE: u32 = 0o700;

/// Creates a directory that only the current user can access, or restricts an existing directory.
pub(super) fn create_private(dir: &Path) -> io::Result<()> {
    create_own(dir, |_| PRIVATE)
}

/// Like [`create_private`], but other users keep read access to an existing directory. It may be
/// `/run/secrets`, which other programs use too.
pub(super) fn create_parent(dir: &Path) -> io::Result<()> {
    create_own(dir, |mode| mode & 0o7755)
}

fn create_own(dir: &Path, restrict: fn(u32) -> u32) -> io::Result<()> {
    match DirBuilder::new().mode(PRIVATE).create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let found = fs::symlink_metadata(dir)?;
    if !found.is_dir() || found.uid() != geteuid().as_raw() {
        return Err(io::Error::other("it is a link, a file, or another user's directory"));
    }
    fs::set_permissions(dir, Permissions::from_mode(restrict(found.mode())))
}

/// Returns whether the files in a directory exist only in memory.
pub fn is_in_memory(dir: &Path) -> io::Result<bool> {
    Ok(MEMORY_FILE_SYSTEMS.contains(&(rustix::fs::statfs(dir)?.f_type as u32)))
}

/// Returns the path of the secret with this index.
pub(super) fn path(dir: &Path, index: usize) -> PathBuf {
    dir.join(index.to_string())
}

/// Returns the path of the marker for a pending signal. It is created before a secret is rewritten, so that
/// the signal is not lost if smr exits in between.
fn signal_marker(dir: &Path, index: usize) -> PathBuf {
    dir.join(format!("{index}.signal"))
}

/// Writes the files of a container that is not running. New files are created atomically.
pub(super) fn write_all(dir: &Path, secrets: &[SecretFile]) -> io::Result<()> {
    create_private(dir)?;
    for (index, secret) in secrets.iter().enumerate() {
        let (path, draft) = (path(dir, index), dir.join("draft"));
        // Another client may be starting the container, so keep the inode of an existing file.
        match File::options().write(true).open(&path) {
            Ok(file) => fill(&file, &secret.file)?,
            Err(error) => {
                // Some engines create a directory for a missing mount source.
                if error.kind() == io::ErrorKind::IsADirectory {
                    fs::remove_dir(&path)?;
                } else if error.kind() == io::ErrorKind::PermissionDenied {
                    fs::remove_file(&path)?;
                }
                fill(&File::create(&draft)?, &secret.file)?;
                fs::rename(&draft, &path)?;
            }
        }
    }
    clear_signals(dir, secrets)
}

/// Sets the SELinux label of a container's files.
pub(super) fn set_label(dir: &Path, secrets: &[SecretFile], label: &str) -> io::Result<()> {
    for index in 0..secrets.len() {
        let file = path(dir, index);
        rustix::fs::lsetxattr(&file, "security.selinux", label.as_bytes(), XattrFlags::empty())?;
    }
    Ok(())
}

/// Updates the files of a running container. Returns the signals to send to it; call
/// [`clear_signals`] after sending them. Fails if a file is missing, because the container's mount
/// would not show a recreated file.
pub(super) fn rewrite<'s>(dir: &Path, secrets: &'s [SecretFile]) -> io::Result<Vec<&'s str>> {
    let mut signals = Vec::new();
    for (index, secret) in secrets.iter().enumerate().filter(|(_, it)| it.is_rewritten) {
        let (path, marker) = (path(dir, index), signal_marker(dir, index));
        if fs::read(&path)? != *secret.file.bytes() {
            File::create(&marker)?;
            // Unless the node runs as root, it needs write permission even for its own file.
            fs::set_permissions(&path, Permissions::from_mode(mode(&secret.file) | 0o200))?;
            fill(&File::options().write(true).open(&path)?, &secret.file)?;
        }
        let signal = secret.signal.as_str();
        if marker.exists() && !signal.is_empty() && !signals.contains(&signal) {
            signals.push(signal);
        }
    }
    Ok(signals)
}

/// Removes the markers for pending signals, once the container is up to date with its files.
pub(super) fn clear_signals(dir: &Path, secrets: &[SecretFile]) -> io::Result<()> {
    (0..secrets.len()).try_for_each(|index| match fs::remove_file(signal_marker(dir, index)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    })
}

/// Returns the mode without the setuid and setgid bits. A secret has no use for them, and the
/// systemd unit forbids them.
fn mode(secret: &ContainerFile) -> u32 {
    secret.mode & 0o777
}

/// Sets the content, owner and mode. Does not truncate before writing, so that no reader sees an
/// empty file. Reserves space first, so that the old content survives a full file system.
fn fill(file: &File, secret: &ContainerFile) -> io::Result<()> {
    let bytes = secret.bytes();
    let len = bytes.len() as u64;
    // The client links this crate on other systems too, but never writes secrets.
    #[cfg(target_os = "linux")]
    match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, len.max(1)) {
        Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => {}
        Err(error) => return Err(error.into()),
    }
    file.write_all_at(&bytes, 0)?;
    file.set_len(len)?;
    // With a rootless engine, the current user already maps to root in containers.
    if geteuid().is_root() || (secret.uid, secret.gid) != (0, 0) {
        fchown(file, Some(secret.uid), Some(secret.gid))?;
    }
    file.set_permissions(Permissions::from_mode(mode(secret)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(content: &str, signal: &str) -> SecretFile {
        let file = ContainerFile { content: content.into(), mode: 0o4440, ..Default::default() };
        SecretFile { file, is_rewritten: true, signal: signal.into(), may_be_copied: false }
    }

    #[test]
    fn a_rewrite_keeps_the_inode_and_its_signal_is_due_until_it_is_cleared() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("a");
        let first = [secret("a long value", "SIGHUP"), secret("b", "SIGUSR1"), secret("c", "")];
        write_all(&dir, &first).unwrap();
        let mounted = File::open(path(&dir, 0)).unwrap();
        assert!(rewrite(&dir, &first).unwrap().is_empty());
        let next = [secret("short", "SIGHUP"), secret("b", "SIGUSR1"), secret("d", "")];
        assert_eq!(rewrite(&dir, &next).unwrap(), ["SIGHUP"]);
        assert_eq!(io::read_to_string(&mounted).unwrap(), "short");
        assert_eq!(mounted.metadata().unwrap().mode() & 0o7777, 0o440);
        assert_eq!(rewrite(&dir, &next).unwrap(), ["SIGHUP"], "as after a crash");
        clear_signals(&dir, &next).unwrap();
        assert!(rewrite(&dir, &next).unwrap().is_empty());
    }

    #[test]
    fn a_missing_file_is_written_before_a_start_but_not_for_a_running_container() {
        let root = tempfile::tempdir().unwrap();
        let (dir, secrets) = (root.path().join("a"), [secret("a", "")]);
        assert_eq!(rewrite(&dir, &secrets).unwrap_err().kind(), io::ErrorKind::NotFound);
        fs::create_dir_all(path(&dir, 0)).unwrap();
        write_all(&dir, &secrets).unwrap();
        assert_eq!(fs::read(path(&dir, 0)).unwrap(), b"a");
        assert_eq!(fs::metadata(&dir).unwrap().mode() & 0o777, PRIVATE);
    }

    #[test]
    fn a_link_is_no_private_directory() {
        let root = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(root.path(), root.path().join("link")).unwrap();
        assert!(create_private(&root.path().join("link")).is_err());
    }
}
