//! Returns freed heap memory to the operating system.

/// Trim interval. Trimming has a small cost whenever the memory is needed again.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
const EVERY: std::time::Duration = std::time::Duration::from_secs(30);

/// Starts a thread that periodically releases free memory. Otherwise glibc keeps most of it, for
/// example a hundred megabytes for objects that were deleted long ago.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "`malloc_trim` has no safe wrapper")]
pub(crate) fn start() {
    use std::ffi::c_int;

    unsafe extern "C" {
        fn malloc_trim(pad: usize) -> c_int;
    }

    let give_back = || {
        loop {
            std::thread::sleep(EVERY);
            // SAFETY: `malloc_trim` takes no pointers, locks what it changes and only touches free
            // memory.
            unsafe { malloc_trim(0) };
        }
    };
    // The node also works without this thread.
    let _ = std::thread::Builder::new().name("memory".to_owned()).spawn(give_back);
}

/// Does nothing: other C libraries release memory on their own.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub(crate) fn start() {}
