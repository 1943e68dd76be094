//! The machine that a node manages. Start at [`Host`].
//!
//! In the image, `/etc`, `/run` and `PATH` are the container's, and `/proc/sys` is read-only. So
//! whatever belongs to the machine is read, written or started through [`Host`], which enters the
//! machine's mount namespace for that. The node's own files, which `smr.toml` names, are out of scope.
//!
//! Invariant: only a short-lived thread changes its namespace, never the process.

mod directories;
mod hook;
mod mounts;
mod namespace;
mod socket;

use std::{fs, io, os::unix::fs::MetadataExt as _, path::Path, sync::OnceLock};

use tokio::process::{Child, Command};

use self::namespace::Namespace;
pub use self::{directories::DirectoryPlace, mounts::engine_mount};

/// The binary's path in every image.
pub const IMAGE_PROGRAM: &str = "/smr";
/// Where distributions, NixOS included, keep their programs.
const PATH: &str =
    "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/run/current-system/sw/bin";

/// This process's access to the machine.
#[derive(Debug)]
pub struct Host(Access);

#[derive(Debug)]
enum Access {
    /// The process runs on the machine, or in a container that serves as one.
    Native,
    /// It runs in the image, and may enter the machine's namespace.
    Entering(Namespace),
    /// It runs in the image, and sees only what is mounted. Holds the flags that it lacks.
    Confined(&'static str),
}

impl Host {
    /// Returns the machine. The first call finds out how it can be reached.
    pub fn get() -> &'static Self {
        static HOST: OnceLock<Host> = OnceLock::new();
        HOST.get_or_init(|| {
            let is_own = |it| std::env::current_exe().is_ok_and(|own| own == it);
            let is_image = fs::canonicalize(IMAGE_PROGRAM).is_ok_and(is_own)
                && engine_mount(&mounts::own()).is_some();
            Self(match is_image.then(Namespace::of_engine) {
                None => Access::Native,
                Some(Ok(namespace)) => Access::Entering(namespace),
                Some(Err(flags)) => Access::Confined(flags),
            })
        })
    }

    /// Returns whether this process runs in a container of the image.
    pub fn is_image(&self) -> bool {
        !matches!(self.0, Access::Native)
    }

    /// Returns what the container may not do, with the flags that allow it.
    pub fn problem(&self) -> Option<String> {
        let Access::Confined(flags) = self.0 else { return None };
        Some(format!(
            "the node's container cannot use the host's programs, sysctls and CAs, which legacy iptables and DNS hooks \
             need; create it with `{flags}`"
        ))
    }

    /// Runs blocking `work` with the machine's file systems, or with the container's if it is confined.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        match &self.0 {
            Access::Entering(namespace) => namespace.run(|_| work()),
            Access::Native | Access::Confined(_) => work(),
        }
    }

    /// Reads a text file or a sysctl.
    ///
    /// # Errors
    /// As [`fs::read_to_string`].
    pub fn read(&self, path: impl AsRef<Path> + Send) -> io::Result<String> {
        self.enter(|| fs::read_to_string(path))
    }

    /// Writes a sysctl.
    ///
    /// # Errors
    /// As [`fs::write`].
    pub fn write(&self, path: impl AsRef<Path> + Send, text: &str) -> io::Result<()> {
        self.enter(|| fs::write(path, text))
    }

    /// Starts a program of the machine. One that the container can run itself takes precedence.
    ///
    /// # Errors
    /// As [`Command::spawn`].
    pub fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        match command.spawn() {
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.is_image() => {
                if let Some(problem) = self.problem() {
                    return Err(io::Error::new(error.kind(), problem));
                }
                let runtime = tokio::runtime::Handle::current();
                self.enter(|| {
                    let _context = runtime.enter();
                    command.env("PATH", PATH).spawn()
                })
            }
            spawned => spawned,
        }
    }

    /// Returns whether an absolute path means the same directory here as for the engine.
    pub fn shares(&self, directory: &Path) -> bool {
        let identity = || fs::metadata(directory).ok().map(|it| (it.dev(), it.ino()));
        match &self.0 {
            Access::Native => true,
            Access::Entering(_) => identity() == self.enter(identity),
            Access::Confined(_) => mounts::is_mounted_in_place(&mounts::own(), directory),
        }
    }

    /// Resolves when the engine has made a new socket in place of a mounted one. The mount keeps
    /// the old file, so only a restart of the container reaches the engine again.
    pub async fn socket_replaced(&self, path: &Path) {
        if self.is_image()
            && fs::canonicalize(path).is_ok_and(|it| mounts::is_mount_point(&mounts::own(), &it))
        {
            return socket::replaced(path).await;
        }
        std::future::pending().await
    }
}
