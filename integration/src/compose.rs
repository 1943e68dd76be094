//! The real Docker Compose as a reference: the plugins from Debian 13 and 14, which also run on
//! Debian 12.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail};

use crate::cache::cache_dir;

/// The plugin's path in Debian's packages.
const PLUGIN: &str = "usr/libexec/docker/cli-plugins/docker-compose";

/// Returns the locally installed Compose v2 plugin, or else the cached one from Debian 13.
pub fn program() -> Result<PathBuf> {
    let own = Path::new("/").join(PLUGIN);
    if own.exists() {
        return Ok(own);
    }
    Version::Older.program()
}

/// The versions of Compose that smr is compared with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// 2.26.1, from Debian 13.
    Older,
    /// 2.40.3, from Debian 14.
    Newer,
}

impl Version {
    /// Both versions.
    pub const ALL: [Self; 2] = [Self::Older, Self::Newer];

    /// Returns the binary of this version, downloading it on first use.
    pub fn program(self) -> Result<PathBuf> {
        self.plugin("compose")
    }

    /// Returns the buildx plugin of the same Debian release (0.13 or 0.29), downloading it on first
    /// use.
    pub fn buildx(self) -> Result<PathBuf> {
        self.plugin("buildx")
    }

    fn plugin(self, name: &str) -> Result<PathBuf> {
        let (suffix, suite) = match self {
            Self::Older => ("", "trixie"),
            Self::Newer => ("-forky", "forky"),
        };
        let (home, package) =
            (cache_dir().join(format!("{name}{suffix}")), format!("docker-{name}"));
        let program = home.join("tree").join(PLUGIN).with_file_name(&package);
        fs::create_dir_all(&home).with_context(|| format!("create `{}`", home.display()))?;
        // One process downloads while the others wait for the lock.
        let lock = File::create(home.join("lock"))?;
        lock.lock()?;
        if !program.exists() {
            fetch(&home, suite, &package)?;
        }
        Ok(program)
    }
}

fn fetch(home: &Path, suite: &str, package: &str) -> Result<()> {
    let work = home.join("work");
    let _ = fs::remove_dir_all(&work);
    for dir in ["lists/partial", "cache/archives/partial"] {
        fs::create_dir_all(work.join(dir))?;
    }
    let sources = work.join("sources.list");
    let key = "/usr/share/keyrings/debian-archive-keyring.gpg";
    fs::write(
        &sources,
        format!("deb [signed-by={key}] http://deb.debian.org/debian {suite} main\n"),
    )?;
    let apt = |arguments: &[&str]| {
        let option = |name: &str, path: &Path| format!("-o{name}={}", path.display());
        let mut command = Command::new("apt-get");
        command
            .current_dir(&work)
            .arg("-qq")
            .arg("-oAPT::Sandbox::User=root")
            .arg(option("Dir::Etc::sourcelist", &sources))
            .arg(option("Dir::Etc::sourceparts", Path::new("/dev/null")))
            .arg(option("Dir::State::lists", &work.join("lists")))
            .arg(option("Dir::Cache", &work.join("cache")))
            .args(arguments);
        run(&mut command)
    };
    apt(&["update"])?;
    apt(&["download", package])?;
    let packages = fs::read_dir(&work)?.flatten().map(|entry| entry.path());
    let package = packages.into_iter().find(|path| path.extension().is_some_and(|it| it == "deb"));
    let package = package.context("apt-get has downloaded no package")?;
    let tree = work.join("tree");
    run(Command::new("dpkg-deb").arg("-x").arg(package).arg(&tree))?;
    let _ = fs::remove_dir_all(home.join("tree"));
    fs::rename(&tree, home.join("tree"))?;
    fs::remove_dir_all(&work)?;
    Ok(())
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    if !output.status.success() {
        bail!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
