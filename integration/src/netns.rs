//! Runs a test's own sockets in the network namespace of a host or container.

use std::{fs::File, os::fd::AsFd as _, thread};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Moves this thread into the network namespace of a process.
pub fn enter_network(pid: u32) {
    let namespace = File::open(format!("/proc/{pid}/ns/net")).expect("the process is running");
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
        .expect("tests with hosts run as root");
}

/// Runs `work` on a thread in the network namespace of a process. Sockets and child processes that
/// it creates stay in that namespace.
pub fn in_network<T: Send>(pid: u32, work: impl FnOnce() -> T + Send) -> T {
    let work = || {
        enter_network(pid);
        work()
    };
    thread::scope(|scope| scope.spawn(work).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
