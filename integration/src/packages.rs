//! Use of Debian packages without installing them: downloads them with their dependencies and
//! extracts files with the libraries they need.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Component, Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail, ensure};

/// A temporary directory, removed on drop.
pub(crate) struct WorkDir(pub(crate) PathBuf);

impl WorkDir {
    pub(crate) fn create(name: &str) -> Result<Self> {
        let path = std::env::temp_dir().join(format!("smr-packages-{name}-{}", std::process::id()));
        fs::create_dir_all(&path).with_context(|| format!("create `{}`", path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Creates `/bin`, `/sbin`, `/lib` and `/lib64` as symlinks into `/usr`, as on Debian.
pub(crate) fn make_merged_usr(root: &Path) -> Result<()> {
    for name in ["bin", "sbin", "lib", "lib64"] {
        fs::create_dir_all(root.join("usr").join(name))?;
        symlink(format!("usr/{name}"), root.join(name))?;
    }
    Ok(())
}

/// A package source.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Source {
    /// The machine's configured APT sources.
    Machine,
    /// Only this Debian suite.
    Suite(&'static str),
    /// Only this Debian suite, for ARM64.
    Arm(&'static str),
}

impl Source {
    /// Returns the `apt-get` options. A suite keeps its package lists under `work`, separate from
    /// the machine's.
    fn options(self, work: &Path) -> Result<Vec<String>> {
        let (Self::Suite(suite) | Self::Arm(suite)) = self else { return Ok(Vec::new()) };
        let key = "/usr/share/keyrings/debian-archive-keyring.gpg";
        let list = work.join("sources.list");
        fs::write(&list, format!("deb [signed-by={key}] {} {suite} main\n", mirror()))?;
        fs::create_dir_all(work.join("lists/partial"))?;
        let path = |name: &str| work.join(name).display().to_string();
        let mut settings = vec![
            format!("Dir::Etc::sourcelist={}", list.display()),
            "Dir::Etc::sourceparts=/dev/null".to_owned(),
            format!("Dir::State::lists={}", path("lists")),
            format!("Dir::Cache={}", path("cache")),
            "Acquire::Languages=none".to_owned(),
            // The lists of a development suite expire after a week, and sooner on a lagging mirror.
            "Acquire::Check-Valid-Until=false".to_owned(),
        ];
        if matches!(self, Self::Arm(_)) {
            settings.extend(["APT::Architecture=arm64".into(), "APT::Architectures=arm64".into()]);
        }
        Ok(settings.into_iter().flat_map(|setting| ["-o".to_owned(), setting]).collect())
    }
}

/// Returns the Debian mirror that this machine uses.
fn mirror() -> String {
    const DEBIAN: &str = "http://deb.debian.org/debian/";
    let targets = ["indextargets", "--format", "$(REPO_URI)", "Created-By: Packages"];
    let known = run(Command::new("apt-get").args(targets)).unwrap_or_default();
    known.lines().find(|uri| uri.ends_with("/debian/")).unwrap_or(DEBIAN).to_owned()
}

/// Downloads packages with their dependencies and returns the file names. Cached packages are not
/// downloaded again.
pub(crate) fn download(
    source: Source,
    packages: &[&str],
    cache: &Path,
    work: &Path,
) -> Result<Vec<String>> {
    fs::create_dir_all(cache.join("partial"))?;
    let status = work.join("status");
    fs::write(&status, "")?;
    let options = source.options(work)?;
    let update = || run(Command::new("apt-get").args(["-qq", "update"]).args(&options));
    let apt = |archives: &Path, mode: &str| {
        let mut command = Command::new("apt-get");
        command
            .args(["-qq", "-y", "-o", "APT::Install-Recommends=false"])
            .args(["-o", "Debug::NoLocking=1", "-o", "APT::Sandbox::User=root"])
            .args(&options)
            // Use an empty status file, so that no package counts as installed.
            .args(["-o", &format!("Dir::State::status={}", status.display())])
            .args(["-o", &format!("Dir::Cache::archives={}/", archives.display())])
            .arg(mode)
            .arg("install")
            .args(packages);
        command
    };
    if !matches!(source, Source::Machine) {
        update()?;
    }
    if run(&mut apt(cache, "--download-only")).is_err() {
        // The package lists may be missing or stale.
        update()?;
        run(&mut apt(cache, "--download-only"))?;
    }
    // APT does not print cached packages, so query with an empty cache.
    let listed = run(&mut apt(&work.join("nothing"), "--print-uris"))?;
    Ok(listed.lines().filter_map(|line| line.split(' ').nth(1)).map(str::to_owned).collect())
}

/// Unpacks a package into a tree.
pub(crate) fn unpack(package: &Path, to: &Path) -> Result<()> {
    let script = "set -e; dpkg-deb --fsys-tarfile \"$1\" | tar -x -C \"$2\" --keep-directory-symlink --no-same-owner";
    run(Command::new("sh").args(["-c", script, "sh"]).arg(package).arg(to)).map(drop)
}

/// Returns the paths under `root` that match a pattern in which `*` matches any part of one
/// component.
pub(crate) fn expand(root: &Path, pattern: &str) -> Result<Vec<PathBuf>> {
    let mut found = vec![PathBuf::new()];
    for part in pattern.split('/') {
        let mut next = Vec::new();
        for base in found {
            if let Some((before, after)) = part.split_once('*') {
                let Ok(entries) = fs::read_dir(root.join(&base)) else { continue };
                for entry in entries {
                    let name = entry?.file_name();
                    let fits = name.to_str().is_some_and(|name| {
                        name.len() >= part.len() - 1
                            && name.starts_with(before)
                            && name.ends_with(after)
                    });
                    if fits {
                        next.push(base.join(name));
                    }
                }
            } else if root.join(&base).join(part).symlink_metadata().is_ok() {
                next.push(base.join(part));
            }
        }
        next.sort();
        found = next;
    }
    Ok(found)
}

/// A copier of selected files from one tree to another.
pub(crate) struct Selection {
    /// The tree of unpacked packages.
    pub(crate) from: PathBuf,
    /// The destination tree.
    pub(crate) to: PathBuf,
}

impl Selection {
    /// Copies a file or directory, including symlink targets and the libraries of binaries.
    pub(crate) fn keep(&mut self, path: &Path) -> Result<()> {
        let (source, target) = (self.from.join(path), self.to.join(path));
        if target.symlink_metadata().is_ok_and(|meta| !meta.is_dir()) {
            return Ok(());
        }
        if let Some(parent) = target.parent() {
            fs::create_dir_all(parent)?;
        }
        let meta = source.symlink_metadata().with_context(|| format!("`{}`", path.display()))?;
        if meta.is_symlink() {
            let to = fs::read_link(&source)?;
            symlink(&to, &target)?;
            let base = path.parent().unwrap_or(Path::new(""));
            let resolved = normalize(&base.join(&to));
            if self.from.join(&resolved).exists() {
                self.keep(&resolved)?;
            }
        } else if meta.is_dir() {
            fs::create_dir_all(&target)?;
            for entry in fs::read_dir(&source)? {
                self.keep(&path.join(entry?.file_name()))?;
            }
        } else {
            fs::copy(&source, &target)?;
            self.keep_libraries(&source)?;
        }
        Ok(())
    }

    fn keep_libraries(&mut self, file: &Path) -> Result<()> {
        if !fs::read(file)?.starts_with(b"\x7fELF") {
            return Ok(());
        }
        let headers = run(Command::new("readelf").arg("-ld").arg(file))?;
        for line in headers.lines() {
            if let Some((_, rest)) = line.split_once("program interpreter: ") {
                let interpreter = rest.trim_end_matches(']').trim_start_matches('/');
                self.keep(&merged(interpreter))?;
            } else if line.contains("(NEEDED)")
                && let Some((_, rest)) = line.split_once('[')
            {
                let library = self.library(rest.trim_end_matches(']'))?;
                self.keep(&library)?;
            }
        }
        Ok(())
    }

    /// Finds a library in the standard and multiarch library directories and their subdirectories.
    fn library(&self, name: &str) -> Result<PathBuf> {
        for pattern in ["usr/lib/*-linux-gnu", "usr/lib", "usr/lib/*-linux-gnu/*", "usr/lib64"] {
            for folder in expand(&self.from, pattern)? {
                if self.from.join(&folder).join(name).exists() {
                    return Ok(folder.join(name));
                }
            }
        }
        bail!("library `{name}` is in none of the packages")
    }
}

/// Extracts programs and their libraries from a suite's packages, so that they run on any release.
pub(crate) fn extract_programs(
    suite: &'static str,
    packages: &[&str],
    programs: &[&str],
    place: &Path,
) -> Result<()> {
    // The directory loses its `.part` suffix once it is complete.
    let last = place.with_extension("");
    let work = WorkDir::create(&format!("{}-{suite}", packages[0]))?;
    let mut selection = Selection { from: work.0.join("unpacked"), to: place.to_owned() };
    for tree in [&selection.from, &selection.to] {
        make_merged_usr(tree)?;
    }
    let archives = work.0.join("archives");
    for package in download(Source::Suite(suite), packages, &archives, &work.0)? {
        unpack(&archives.join(package), &selection.from)?;
    }
    for pattern in programs {
        let files = expand(&selection.from, pattern)?;
        ensure!(!files.is_empty(), "`{pattern}` is in none of the packages");
        for file in files {
            selection.keep(&file)?;
            bind_to_libraries(place, &file, &last)?;
        }
    }
    Ok(())
}

/// Patches a binary to use the bundled loader and libraries. A wrapper script would not work,
/// because shims and engines re-execute themselves through `/proc/self/exe`.
fn bind_to_libraries(place: &Path, program: &Path, last: &Path) -> Result<()> {
    let file = fs::canonicalize(place.join(program))?;
    let Ok(loader) = run(Command::new("patchelf").arg("--print-interpreter").arg(&file)) else {
        // It is statically linked, or a plugin, which inherits the search path of its program.
        return Ok(());
    };
    let loader = loader.trim().trim_start_matches('/');
    let libraries = expand(place, "usr/lib/*-linux-gnu")?;
    let Some(libraries) = libraries.first() else {
        bail!("`{}` came without libraries", program.display())
    };
    // The programs of systemd share a private library.
    let search_path = format!("{0}:{0}/systemd", last.join(libraries).display());
    run(Command::new("patchelf")
        .arg("--set-interpreter")
        .arg(last.join(loader))
        .args(["--force-rpath", "--set-rpath"])
        .arg(search_path)
        .arg(&file))
    .map(drop)
}

/// Maps a path under `/lib*` to its merged-`/usr` location.
fn merged(path: &str) -> PathBuf {
    if path.starts_with("lib") { Path::new("usr").join(path) } else { PathBuf::from(path) }
}

/// Resolves `.` and `..` and strips the leading `/`.
fn normalize(path: &Path) -> PathBuf {
    let mut out = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => drop(out.pop()),
            Component::Normal(name) => out.push(name),
            Component::RootDir => out.clear(),
            Component::CurDir | Component::Prefix(_) => {}
        }
    }
    out
}

/// Runs a command to completion and returns its stdout.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().with_context(|| format!("cannot run `{program}`"))?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        bail!("`{program}` ended with {}: {}", output.status, message.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_resolved_inside_the_tree() {
        assert_eq!(normalize(Path::new("usr/bin/../lib/./x")), Path::new("usr/lib/x"));
        assert_eq!(normalize(Path::new("/etc/y")), Path::new("etc/y"));
    }

    #[test]
    fn the_loader_is_found_below_usr() {
        assert_eq!(
            merged("lib64/ld-linux-x86-64.so.2"),
            Path::new("usr/lib64/ld-linux-x86-64.so.2")
        );
    }
}
