//! Host name resolution in the static binary.
//!
//! glibc resolves names through the NSS plug-ins listed in `/etc/nsswitch.conf`. A static binary
//! contains its own glibc, while plug-ins load the host's. If the two versions differ, lookups
//! crash or find nothing.

/// Restricts lookups to `/etc/hosts` and the resolvers in `/etc/resolv.conf`, which need no
/// plug-ins. Must be called before anything else.
#[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
#[expect(unsafe_code, reason = "`__nss_configure_lookup` has no safe wrapper")]
pub(crate) fn disable_plugins() {
    use std::ffi::{c_char, c_int};

    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }

    // SAFETY: both arguments are static C strings, and no other thread exists yet that could look
    // up a name.
    unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
}

/// Does nothing: the host's own C library loads compatible plug-ins.
#[cfg(not(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static")))]
pub(crate) fn disable_plugins() {}
