//! The mount namespace of the engine that started this container.

use std::{
    fs::{self, File},
    io, panic, thread,
};

/// The flags of `docker run` that open the way to it.
const NAMESPACES: &str = "--network host --pid host";
const PRIVILEGES: &str = "--cap-add SYS_ADMIN --cap-add SYS_PTRACE --security-opt apparmor=unconfined --security-opt label=disable";

#[derive(Debug)]
pub(crate) struct Namespace(File);

impl Namespace {
    /// Opens the namespace of the nearest ancestor outside the container, or returns the missing flags.
    pub(crate) fn of_engine() -> Result<Self, &'static str> {
        let link = |process: &str, kind: &str| {
            fs::read_link(format!("/proc/{process}/ns/{kind}")).or(Err(PRIVILEGES))
        };
        let mut process = "self".to_owned();
        while link(&process, "mnt")? == link("self", "mnt")? {
            let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
            let parent = status.lines().find_map(|it| it.strip_prefix("PPid:")).map(str::trim);
            parent.filter(|it| *it != "0").ok_or(NAMESPACES)?.clone_into(&mut process);
        }
        // The host's resolvers and firewall say nothing about another network.
        if link(&process, "net")? != link("self", "net")? {
            return Err(NAMESPACES);
        }
        let namespace = Self(File::open(format!("/proc/{process}/ns/mnt")).or(Err(PRIVILEGES))?);
        namespace.run(|entered| entered).or(Err(PRIVILEGES))?;
        Ok(namespace)
    }

    /// Runs `work` on a new thread, and tells it whether that has entered the namespace.
    pub(crate) fn run<T: Send>(&self, work: impl FnOnce(io::Result<()>) -> T + Send) -> T {
        let done = thread::scope(|scope| scope.spawn(|| work(enter(&self.0))).join());
        done.unwrap_or_else(|cause| panic::resume_unwind(cause))
    }
}

#[cfg(target_os = "linux")]
fn enter(namespace: &File) -> io::Result<()> {
    use std::os::fd::AsFd as _;

    use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space};

    // The kernel refuses a thread that shares its root directory with others.
    #[expect(deprecated, reason = "it is unsound only for file descriptors")]
    rustix::thread::unshare(UnshareFlags::FS)?;
    Ok(move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Mount))?)
}

#[cfg(not(target_os = "linux"))]
fn enter(_: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
