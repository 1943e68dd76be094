//! The binaries of earlier releases, for upgrade tests. `cargo xtask` builds each once from the
//! repository's history and caches it.

use std::{fs, os::unix::fs::symlink, path::PathBuf};

use anyhow::{Context as _, Result, ensure};

use crate::{Cluster, Node, cache::cache_dir, docker_version::test_name, smr_binary};

/// A commit that counts as a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReleasedCommit {
    /// The full hash.
    pub hash: &'static str,
}

/// All releases, oldest first.
pub const RELEASES: [ReleasedCommit; 6] = [
    ReleasedCommit { hash: "170e0246e70600ba1a00ad8081be002ac688ccf4" },
    ReleasedCommit { hash: "aa7979690a7811a9ef060e4f95de3282653c70ee" },
    ReleasedCommit { hash: "198f035e6082fda1805a790a08d531e864dc66d5" },
    ReleasedCommit { hash: "6f08f859dbd0bef34bb582dda22a509864089193" },
    ReleasedCommit { hash: "58640030cd527fc6473557aa7707408130c54e38" },
    ReleasedCommit { hash: "7f7816cfa5507276eb7c7998f0575cb7e0ee4750" },
];

impl ReleasedCommit {
    /// Returns the release with this name.
    pub fn named(name: &str) -> Result<Self> {
        RELEASES.into_iter().find(|release| release.name() == name).with_context(|| {
            format!("no release `{name}`; there are {}", RELEASES.map(Self::name).join(", "))
        })
    }

    /// Returns the first seven digits of the hash.
    pub fn name(self) -> &'static str {
        &self.hash[..7]
    }

    /// Returns whether a test is in a module `from_NAME`, which says that it needs this binary.
    pub fn is_needed_by(self, test: &str) -> bool {
        test.split("::").any(|part| part.strip_prefix("from_") == Some(self.name()))
    }

    /// Returns where the binary is cached.
    pub fn binary_path(self) -> PathBuf {
        cache_dir().join("released").join(self.hash).join("smr")
    }
}

/// Returns the binary of a release, such as `198f035`. The calling test must be in a module named
/// like `from_198f035`, so that `cargo xtask test` builds the binary first.
pub fn released_binary(name: &str) -> Result<PathBuf> {
    let release = ReleasedCommit::named(name)?;
    ensure!(
        test_name().is_none_or(|test| release.is_needed_by(&test)),
        "this test needs the binary of {name}; move it into a module `from_{name}`"
    );
    let place = release.binary_path();
    fs::canonicalize(&place).with_context(|| {
        format!("no binary at `{}`; run `cargo xtask released {name}`", place.display())
    })
}

impl Node<'_> {
    /// Replaces the binary of a stopped node, and its clients, with the current one.
    pub fn install_current_programs(&self) -> Result<()> {
        let current = smr_binary()?;
        for name in ["smrctl", "smrmgr"] {
            let link = self.dir().join("bin").join(name);
            fs::remove_file(&link)?;
            symlink(&current, link)?;
        }
        self.install_private_binary(&current).map(drop)
    }
}

impl Cluster<'_> {
    /// Upgrades all nodes in one step, as the upgrade notes describe it for older releases.
    pub fn upgrade_at_once(&mut self) -> Result<()> {
        let numbers: Vec<u32> = (1..=self.nodes().len() as u32).collect();
        self[1].ok(&["--context", "n1", "cluster", "settings", "down_after=10m"])?;

        for &number in &numbers {
            self.node(number).stop()?;
        }
        for node in self.nodes() {
            node.install_current_programs()?;
        }
        numbers.iter().try_for_each(|&number| self.node(number).spawn())?;
        numbers.iter().try_for_each(|&number| self.node(number).wait_ready())?;
        self.wait_ready()?;

        self[1].ok(&["--context", "n1", "cluster", "settings", "down_after=default"]).map(drop)
    }
}
