//! Returns memory that the node does not use to the operating system.

use std::{ffi::c_int, time::Duration};

/// Releasing memory has a small cost whenever it is needed again.
const INTERVAL: Duration = Duration::from_secs(30);

#[expect(unsafe_code, reason = "these have no safe wrappers")]
unsafe extern "C" {
    safe fn malloc_trim(pad: usize) -> c_int;
    safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
}

/// Starts a thread that periodically releases free memory. Otherwise glibc keeps most of it, for
/// example a hundred megabytes for objects that were deleted long ago.
pub(crate) fn start_releasing() {
    const M_TRIM_THRESHOLD: c_int = -1;
    const M_MMAP_THRESHOLD: c_int = -3;
    const M_ARENA_MAX: c_int = -8;
    // By default, one large allocation raises both for good, and `malloc_trim` does not shrink the
    // end of a thread's heap.
    mallopt(M_TRIM_THRESHOLD, 2 << 20);
    // Sled allocates 41 histograms of this size that it never uses. Mapped, they take no memory.
    mallopt(M_MMAP_THRESHOLD, 512 << 10);
    // By default there are eight arenas per core. Tasks move between threads, so over the hours
    // each arena grows to the peak of its own, and keeps the holes.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    mallopt(M_ARENA_MAX, cores.min(8) as c_int);
    let release = || {
        loop {
            std::thread::sleep(INTERVAL);
            malloc_trim(0);
        }
    };
    // The node also works without this thread.
    let _ = std::thread::Builder::new().name("memory".to_owned()).spawn(release);
}
