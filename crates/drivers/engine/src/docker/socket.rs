//! Avoids restarting a stopped engine through socket activation.
//!
//! After the engine is stopped, systemd may keep holding its socket (`docker.socket`) and starts
//! the engine again on the next connection. So smr does not reconnect while only systemd holds the
//! socket.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

/// The flag of a listening socket in `/proc/net/unix`.
const LISTENING_FLAG: u32 = 0x1_0000;

/// A guard that tracks which process holds the engine's socket.
#[derive(Debug)]
pub(super) struct SocketActivationGuard {
    proc: PathBuf,
    /// Whether the engine has ever responded to this process. Until then, it is not assumed to be
    /// stopped on purpose.
    has_responded: AtomicBool,
    /// The result of the last search, which reads the descriptors of many processes.
    holder: Mutex<Holder>,
}

/// The evidence that a connection starts no engine.
#[derive(Debug, Default)]
enum Holder {
    #[default]
    Unknown,
    /// The socket file with this inode and change time is not systemd's, and never will be.
    NotSystemd((u64, i64, i64)),
    /// A descriptor of the socket in a process other than systemd, and its link target.
    Engine(PathBuf, PathBuf),
}

impl Default for SocketActivationGuard {
    fn default() -> Self {
        Self::new(PathBuf::from("/proc"))
    }
}

impl SocketActivationGuard {
    fn new(proc: PathBuf) -> Self {
        Self { proc, has_responded: AtomicBool::new(false), holder: Mutex::default() }
    }

    /// Records that the engine has responded.
    pub(super) fn record_response(&self) {
        self.has_responded.store(true, Ordering::Relaxed);
    }

    /// Fails if connecting to `socket` would start a stopped engine.
    pub(super) fn check(&self, socket: &Path) -> io::Result<()> {
        if !self.has_responded.load(Ordering::Relaxed) || !self.is_held_by_systemd_only(socket) {
            return Ok(());
        }
        let message = "the engine is stopped; start it with `systemctl start docker`";
        Err(io::Error::new(io::ErrorKind::ConnectionRefused, message))
    }

    /// Returns whether only systemd holds the socket. Returns `false` if that cannot be determined.
    fn is_held_by_systemd_only(&self, socket: &Path) -> bool {
        let mut holder = self.holder.lock().unwrap_or_else(PoisonError::into_inner);
        let Ok(file) = fs::metadata(socket) else { return false };
        let file = (file.ino(), file.ctime(), file.ctime_nsec());
        match &*holder {
            Holder::NotSystemd(known) if *known == file => return false,
            Holder::Engine(path, link) if fs::read_link(path).is_ok_and(|it| it == *link) => {
                return false;
            }
            _ => {}
        }
        let link = self.listener_link(socket);
        let Some(link) = link.filter(|it| self.find_descriptor("1", it).is_some()) else {
            *holder = Holder::NotSystemd(file);
            return false;
        };
        let processes = fs::read_dir(&self.proc).into_iter().flatten().flatten();
        let found = processes
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter(|name| name != "1" && name.bytes().all(|byte| byte.is_ascii_digit()))
            .find_map(|process| self.find_descriptor(&process, &link));
        *holder = found.map_or(Holder::Unknown, |descriptor| Holder::Engine(descriptor, link));
        matches!(*holder, Holder::Unknown)
    }

    /// Returns the descriptor link target (`socket:[inode]`) of the socket listening at this path.
    fn listener_link(&self, socket: &Path) -> Option<PathBuf> {
        let canonical = fs::canonicalize(socket).ok()?;
        let sockets = fs::read_to_string(self.proc.join("net/unix")).ok()?;
        sockets.lines().find_map(|line| {
            // Num RefCount Protocol Flags Type St Inode Path
            let words: Vec<&str> = line.split_whitespace().collect();
            let [_, _, _, flags, _, _, inode, path] = words.as_slice() else { return None };
            let listens = u32::from_str_radix(flags, 16).is_ok_and(|it| it & LISTENING_FLAG != 0);
            let is_same_path = fs::canonicalize(path).is_ok_and(|path| path == canonical);
            (listens && is_same_path).then(|| PathBuf::from(format!("socket:[{inode}]")))
        })
    }

    /// Returns the file descriptor of `process` with this link target.
    fn find_descriptor(&self, process: &str, link: &Path) -> Option<PathBuf> {
        let descriptors = fs::read_dir(self.proc.join(process).join("fd")).ok()?.flatten();
        let mut paths = descriptors.map(|entry| entry.path());
        paths.find(|path| fs::read_link(path).is_ok_and(|found| found == link))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_stopped_engine_is_not_socket_activated_by_a_probe() {
        let dir = tempfile::TempDir::new().unwrap();
        let (socket, proc) = (dir.path().join("docker.sock"), dir.path().join("proc"));
        fs::write(&socket, "").unwrap();
        fs::create_dir_all(proc.join("net")).unwrap();
        let line = format!("0000: 00000002 00000000 00010000 0001 01 77 {}\n", socket.display());
        fs::write(proc.join("net/unix"), format!("Num RefCount Protocol\n{line}")).unwrap();
        let open = |process: &str| {
            fs::create_dir_all(proc.join(process).join("fd")).unwrap();
            symlink("socket:[77]", proc.join(process).join("fd/3")).unwrap();
        };
        let guard = SocketActivationGuard::new(proc.clone());
        open("200");
        guard.record_response();
        assert!(guard.check(&socket).is_ok(), "the engine made its socket itself");
        fs::write(dir.path().join("new"), "").unwrap();
        fs::rename(dir.path().join("new"), &socket).unwrap();
        open("1");
        assert!(guard.check(&socket).is_ok(), "the engine has it from systemd");
        fs::remove_dir_all(proc.join("200")).unwrap();
        assert!(guard.check(&socket).is_err());
        assert!(
            SocketActivationGuard::new(proc.clone()).check(&socket).is_ok(),
            "nobody stopped it"
        );
        open("300");
        assert!(guard.check(&socket).is_ok(), "it was started again");
    }
}
