//! The names of the cache directories for clones and packs.

use smr_git::RepoUrl;
use smr_model::{ObjectKey, spec::GitopsSpec};

use crate::source::is_pack;

/// Returns the cache directory name for an object's source.
pub(crate) fn cache_dir_name(key: &ObjectKey, spec: &GitopsSpec) -> Option<String> {
    if is_pack(spec) {
        return Some(folder_of(key, spec));
    }
    let address = RepoUrl::parse(&spec.repo_url).ok()?;
    Some(clone_dir_name(&address, &spec.revision))
}

/// Returns the directory name of the clone for a repository and revision.
pub(crate) fn clone_dir_name(address: &RepoUrl, revision: &str) -> String {
    let identity = address.to_string();
    let identity = if revision.is_empty() { identity } else { format!("{identity} {revision}") };
    hashed_dir_name(address.name(), &identity)
}

/// Builds a directory name from a readable name and a hash of the address.
pub(crate) fn hashed_dir_name(name: &str, address: &str) -> String {
    // FNV-1a: the hash must be stable across runs but need not be cryptographic.
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for byte in address.bytes() {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    let is_plain = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let name: String = name.chars().filter(is_plain).take(40).collect();
    format!("{name}-{hash:016x}")
}

/// Returns the cache directory name for an object's pack.
pub(crate) fn folder_of(key: &ObjectKey, spec: &GitopsSpec) -> String {
    let name = spec.repo_url.rsplit('/').next().unwrap_or_default();
    hashed_dir_name(name, &format!("{} {key}", spec.repo_url))
}
