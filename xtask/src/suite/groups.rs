//! Which command runs which tests, as nextest filtersets. A test's location decides its group:
//!
//! | Location | Group |
//! | --- | --- |
//! | a crate, or a module `main_flow` in `integration/tests` | [`main`] |
//! | `integration/tests/platform`, or a module `from_COMMIT` of any release but the newest | [`platform`] |
//! | anywhere else in `integration/tests` and `integration/drills` | [`long`] |

use anyhow::Result;
use smr_integration::{RELEASES, ReleasedCommit};

use crate::{paths::root, tidy::documents::guards};

const ON_HOSTS: &str = "(package(smr-integration) & kind(test) | package(smr-drills))";

/// The modules of `integration/tests` that CI runs whole. All of `--long` does not fit into a cold
/// run of 75 minutes, and these cover much for their CPU time.
const CI_AREAS: &[&str] = &[
    "access",
    "adoption",
    "alerts",
    "backup",
    "bad_input",
    "certs",
    "cluster",
    "dependencies",
    "dns_queries",
    "etcd",
    "examples",
    "failover",
    "gitops",
    "guides",
    "image_copies",
    "image_nodes",
    "images",
    "lab",
    "members",
    "network",
    "nix",
    "project_files",
    "project_releases",
    "released",
    "rig",
    "rollbacks",
    "rollouts",
    "sessions",
    "shop",
    "up",
    "upgrade_released",
    "usage",
    "users",
];

/// Returns the tests of `cargo xtask test`.
pub(super) fn main() -> String {
    format!("(not {ON_HOSTS} | test(::main_flow::))")
}

/// Returns the tests of `--platform`.
pub(super) fn platform() -> String {
    let [older @ .., _] = RELEASES.map(ReleasedCommit::name);
    format!("({ON_HOSTS} & test(/^platform::|::from_({})::/))", older.join("|"))
}

/// Returns the tests of `--long`.
pub(super) fn long() -> String {
    format!("(not {} & not {})", main(), platform())
}

/// Returns the tests of `--ci`: the part of `--long` that fits into a cold run.
pub(super) fn ci() -> Result<String> {
    let areas = CI_AREAS.join("|");
    let guards = guards(&root())?.join("|");
    Ok(format!("{} & test(/^({areas})::|::({guards})$/)", long()))
}

/// Returns the tests whose paths contain one of these names.
pub(super) fn named(names: &[&str]) -> String {
    names.iter().map(|name| format!("test(~{name})")).collect::<Vec<_>>().join(" | ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_area_of_ci_exists() {
        for area in CI_AREAS {
            assert!(root().join(format!("integration/tests/{area}.rs")).exists(), "{area}");
        }
    }
}
