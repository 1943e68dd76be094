//! The facts about this machine that defaults depend on.

use std::path::PathBuf;

/// Host facts that some defaults depend on. The caller supplies them, because this crate does not
/// inspect the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// The machine's host name; its first label is the default of `node.name`.
    pub hostname: String,
    /// Home directory of the current user, which contains the default `contexts.dir`.
    pub home: PathBuf,
}
