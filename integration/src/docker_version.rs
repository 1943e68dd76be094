//! The Docker versions under test, taken from three Debian releases.
//!
//! A version other than the installed one is a directory with the binaries and their libraries.
//! Prepending it to `PATH` is enough for the engine and its client; nothing is installed.

use std::{env, fmt, path::PathBuf, process::Command, sync::OnceLock, thread};

use anyhow::{Context as _, Result};

use crate::{
    cache::cached_build,
    packages::{extract_programs, run},
};

/// The environment variable that selects the version for all test hosts.
const VARIABLE: &str = "SMR_ENGINE";

/// The binaries of the engine and client, by their paths in Debian's packages.
const PROGRAMS: &[&str] = &[
    "usr/bin/containerd",
    "usr/bin/containerd-shim-runc-v2",
    "usr/bin/docker",
    "usr/bin/docker-init",
    "usr/sbin/docker-proxy",
    "usr/sbin/dockerd",
    "usr/sbin/runc",
];

/// A version of Docker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DockerVersion {
    /// 20.10, from Debian 12.
    V20,
    /// 26.1, from Debian 13.
    V26,
    /// 28.5 from Debian 14, with the classic image store.
    V28Classic,
    /// 28.5 with two defaults of version 29, which Debian does not ship: the containerd image store
    /// and a minimum API version of 1.44.
    V28,
}

impl DockerVersion {
    /// All versions.
    pub const ALL: [Self; 4] = [Self::V20, Self::V26, Self::V28Classic, Self::V28];

    /// Parses a version name as used in `SMR_ENGINE`.
    pub fn named(name: &str) -> Result<Self> {
        let known = Self::ALL.into_iter().find(|version| version.to_string() == name);
        known.with_context(|| {
            let names = Self::ALL.map(|version| format!("`{version}`"));
            format!("no Docker version `{name}` here; there are {}", names.join(", "))
        })
    }

    /// Returns the version for hosts that ask for none: `SMR_ENGINE`, or what a new server gets.
    pub fn selected() -> Result<Self> {
        match env::var(VARIABLE).as_deref() {
            Ok("") | Err(_) => Ok(Self::V28),
            Ok(name) => Self::named(name).context(VARIABLE),
        }
    }

    /// Returns the Debian suite that ships this version.
    fn suite(self) -> &'static str {
        match self {
            Self::V20 => "bookworm",
            Self::V26 => "trixie",
            Self::V28Classic | Self::V28 => "forky",
        }
    }

    /// Returns the binaries of this version, downloading them if necessary.
    pub fn programs(self, progress: &dyn Fn(&str)) -> Result<DockerPrograms> {
        let (number, _) = self.number();
        if own_version().starts_with(&format!("{number}.")) {
            return Ok(DockerPrograms { version: self, tree: None });
        }
        let suite = self.suite();
        let prefix = format!("docker-{suite}");
        let recipe = format!("1 {PROGRAMS:?}");
        let what = format!("Docker {number} from packages of Debian {suite}");
        let mut packages = vec!["docker.io", "containerd", "runc"];
        if suite != "bookworm" {
            // The client has been a separate package since Debian 13.
            packages.push("docker-cli");
        }
        cached_build(&prefix, &recipe, &what, progress, |place| {
            extract_programs(suite, &packages, PROGRAMS, place)
        })
        .map(|tree| DockerPrograms { version: self, tree: Some(tree) })
    }

    /// Returns the major version and the variant suffix.
    fn number(self) -> (&'static str, &'static str) {
        match self {
            Self::V20 => ("20", ""),
            Self::V26 => ("26", ""),
            Self::V28Classic => ("28", "-classic"),
            Self::V28 => ("28", ""),
        }
    }
}

impl fmt::Display for DockerVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (number, variant) = self.number();
        write!(f, "{number}{variant}")
    }
}

/// The local binaries of one Docker version.
#[derive(Debug, Clone)]
pub struct DockerPrograms {
    version: DockerVersion,
    /// The directory that has them in `usr/bin` and `usr/sbin`, or `None` if this version is the
    /// installed one.
    tree: Option<PathBuf>,
}

impl DockerPrograms {
    /// Prepends these binaries to the command's `PATH`.
    pub fn put_on_path(&self, command: &mut Command) {
        let Some(tree) = self.tree.as_ref().map(|tree| tree.display()) else { return };
        let own = env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{tree}/usr/sbin:{tree}/usr/bin:{own}"));
    }

    /// Like [`put_on_path`](Self::put_on_path), and appends the version's settings. The command
    /// must end with the arguments of `dockerd`.
    pub fn configure_engine(&self, command: &mut Command) {
        self.put_on_path(command);
        if self.version == DockerVersion::V28 {
            command.args(["--feature", "containerd-snapshotter=true"]);
            command.env("DOCKER_MIN_API_VERSION", "1.44");
        }
    }
}

/// Returns the current test's name from nextest or from the thread name, or `None` outside a test.
pub(crate) fn test_name() -> Option<String> {
    let thread = || thread::current().name().filter(|name| *name != "main").map(str::to_owned);
    env::var("NEXTEST_TEST_NAME").ok().or_else(thread)
}

/// Returns the version of the installed engine, or an empty string.
fn own_version() -> &'static str {
    static VERSION: OnceLock<String> = OnceLock::new();
    VERSION.get_or_init(|| {
        let output = run(Command::new("dockerd").arg("--version")).unwrap_or_default();
        output.strip_prefix("Docker version ").unwrap_or_default().to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_they_are_written() {
        for version in DockerVersion::ALL {
            assert_eq!(DockerVersion::named(&version.to_string()).unwrap(), version);
        }
        let refused = DockerVersion::named("29").unwrap_err().to_string();
        assert!(refused.contains("`28-classic`"), "{refused}");
    }
}
