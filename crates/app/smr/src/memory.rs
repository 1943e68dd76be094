//! Returns memory that the node does not use to the operating system.

use std::{
    ffi::{c_int, c_void},
    fs,
    ops::Range,
    time::Duration,
};

/// Releasing memory has a small cost whenever it is needed again.
const INTERVAL: Duration = Duration::from_secs(30);

#[expect(unsafe_code, reason = "these have no safe wrappers")]
unsafe extern "C" {
    safe fn malloc_trim(pad: usize) -> c_int;
    safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
    fn madvise(address: *mut c_void, length: usize, advice: c_int) -> c_int;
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
        let constants = constants().unwrap_or_default();
        loop {
            std::thread::sleep(INTERVAL);
            malloc_trim(0);
            constants.iter().for_each(unmap);
        }
    };
    // The node also works without this thread.
    let _ = std::thread::Builder::new().name("memory".to_owned()).spawn(release);
}

/// Unmaps the pages of a range. The kernel maps far more of the binary than a node uses, and is slow to
/// reclaim mapped code. The pages stay in the page cache, so what is needed returns without a read.
#[expect(unsafe_code, reason = "`madvise` has no safe wrapper")]
fn unmap(constant: &Constant) {
    const MADV_DONTNEED: c_int = 4;
    let start = std::ptr::without_provenance_mut(constant.0.start);
    // SAFETY: the kernel maps the same content again on the next access.
    unsafe { madvise(start, constant.0.len(), MADV_DONTNEED) };
}

/// A read-only mapping of the running binary that equals the file.
struct Constant(Range<usize>);

/// Returns the binary's code and constants. Relocated data is read-only too, but has private pages.
fn constants() -> Option<Vec<Constant>> {
    let (binary, maps) =
        (fs::read_link("/proc/self/exe").ok()?, fs::read_to_string("/proc/self/smaps").ok()?);
    let (binary, mut found, mut candidate) = (format!(" {}", binary.to_str()?), Vec::new(), None);
    for line in maps.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [range, "r--p" | "r-xp", ..] if line.ends_with(&binary) => {
                let (start, end) = range.split_once('-')?;
                candidate = Some(
                    usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?,
                );
            }
            ["Anonymous:" | "Swap:", kib, _] if kib != "0" => candidate = None,
            // The last line of a mapping.
            ["VmFlags:", ..] => found.extend(candidate.take().map(Constant)),
            _ => {}
        }
    }
    Some(found)
}
