//! The file of the Unix socket. Everyone who can connect is an administrator, so it is accessible
//! only to its owner and to the group that may use the engine.

use std::{
    fs::{self, DirBuilder, Permissions},
    io,
    os::unix::fs::{
        DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _,
        PermissionsExt as _, chown,
    },
    path::{Path, PathBuf},
};

use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::UnixListener;

/// The listen backlog.
const BACKLOG: i32 = 1024;

/// The file of a listening socket, which is removed on drop.
#[derive(Debug)]
pub struct SocketFile {
    path: PathBuf,
    inode: u64,
}

impl SocketFile {
    /// Creates the socket and its directory, for this user and the group with id `group`. Replaces
    /// a socket that nothing listens on, and an empty directory.
    pub fn bind(path: &Path, group: Option<u32>) -> io::Result<(Self, UnixListener)> {
        let directory = path.parent().filter(|it| !it.as_os_str().is_empty());
        let directory = directory.unwrap_or(Path::new("."));
        if !directory.exists() {
            DirBuilder::new().recursive(true).mode(0o755).create(directory)?;
            // The umask may have removed the group's access.
            fs::set_permissions(directory, Permissions::from_mode(0o755))?;
        }
        // Lock so that two nodes starting concurrently do not mistake each other's socket for a
        // stale one. Use a private lock file, because any user could lock the directory.
        let mut lock = fs::File::options();
        let lock =
            lock.create(true).append(true).mode(0o600).open(path.with_added_extension("lock"))?;
        lock.try_lock().map_err(io::Error::from)?;
        let address = SockAddr::unix(path)?;
        if is_stale(path, &address)? {
            fs::remove_file(path)?;
        } else if fs::symlink_metadata(path).is_ok_and(|it| it.is_dir()) {
            // The engine creates one if it starts a container with this mount before the node is up.
            fs::remove_dir(path)?;
        }
        let socket = unix_socket()?;
        socket.bind(&address)?;
        let file = Self { path: path.to_owned(), inode: fs::symlink_metadata(path)?.ino() };
        // Connections are refused until `listen`, so it is safe to set the permissions after
        // `bind`.
        let is_shared = group.is_some_and(|gid| {
            let changed = chown(path, None, Some(gid));
            changed
                .inspect_err(
                    |error| tracing::warn!(%error, gid, "cannot share Docker's API with the group"),
                )
                .is_ok()
        });
        fs::set_permissions(path, Permissions::from_mode(if is_shared { 0o660 } else { 0o600 }))?;
        socket.listen(BACKLOG)?;
        Ok((file, UnixListener::from_std(socket.into())?))
    }

    /// Returns the id of a group, given as a name or a number. An empty `name` selects the group of
    /// the engine's socket by id, because group names in a container differ from the host's.
    pub fn group_id(name: &str, engine_socket: &Path) -> io::Result<Option<u32>> {
        if name.is_empty() {
            let socket = fs::metadata(engine_socket).ok();
            // Users of a rootless engine are not root on the node, and must not gain root access.
            return Ok(socket
                .filter(|it| it.uid() == 0 && it.mode() & 0o020 != 0)
                .map(|it| it.gid()));
        }
        if let Ok(id) = name.parse() {
            return Ok(Some(id));
        }
        let id = find_group(&smr_host::Host::get().read("/etc/group")?, name);
        id.map(Some).ok_or_else(|| {
            io::Error::other(format!("group `{name}` is not in the host's `/etc/group`"))
        })
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if fs::symlink_metadata(&self.path).is_ok_and(|it| it.ino() == self.inode) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn unix_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Returns whether the path is a socket that nothing listens on. Only a refused connection shows
/// this; a full backlog or missing permissions cause other errors.
fn is_stale(path: &Path, address: &SockAddr) -> io::Result<bool> {
    let is_socket = fs::symlink_metadata(path).is_ok_and(|it| it.file_type().is_socket());
    let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    Ok(is_socket && unix_socket()?.connect(address).is_err_and(is_refused))
}

fn find_group(groups: &str, name: &str) -> Option<u32> {
    let line = groups.lines().find(|line| line.split(':').next() == Some(name))?;
    line.split(':').nth(2)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_stale_socket_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("run/docker.sock");
        let mode = || fs::metadata(&path).unwrap().mode() & 0o777;
        let (first, listener) = SocketFile::bind(&path, None).unwrap();
        assert_eq!(mode(), 0o600);
        assert_eq!(SocketFile::group_id("", &path).unwrap(), None);
        let error = SocketFile::bind(&path, None).err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        drop(listener);
        std::mem::forget(first);

        let gid = fs::metadata(&path).unwrap().gid();
        let second = SocketFile::bind(&path, Some(gid)).unwrap();
        assert_eq!(mode(), 0o660);
        let is_of_root = fs::metadata(&path).unwrap().uid() == 0;
        assert_eq!(SocketFile::group_id("", &path).unwrap(), is_of_root.then_some(gid));
        drop(second);
        assert!(!path.exists());

        fs::write(&path, "data").unwrap();
        assert!(SocketFile::bind(&path, None).is_err());
        assert_eq!(fs::read(&path).unwrap(), b"data");
    }

    #[tokio::test]
    async fn a_directory_is_replaced_only_if_it_is_empty() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("docker.sock");
        fs::create_dir_all(path.join("data")).unwrap();
        assert_eq!(
            SocketFile::bind(&path, None).unwrap_err().kind(),
            io::ErrorKind::DirectoryNotEmpty
        );
        fs::remove_dir(path.join("data")).unwrap();
        let _bound = SocketFile::bind(&path, None).unwrap();
        assert!(fs::metadata(&path).unwrap().file_type().is_socket());
    }

    #[test]
    fn a_group_is_found_by_its_whole_name() {
        let groups = "dockerroot:x:5:\ndocker:x:998:kim\n";
        assert_eq!(find_group(groups, "docker"), Some(998));
        assert_eq!(find_group(groups, "dock"), None);
    }
}
