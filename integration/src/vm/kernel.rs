//! Debian's kernel, for features that the host kernel lacks. It is unpacked from its package, never
//! installed.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail};

use crate::cache::cache_dir;

/// The metapackage of the latest kernel for VMs.
const PACKAGE: &str = "linux-image-cloud-amd64";

/// A kernel and its modules.
#[derive(Debug, Clone)]
pub struct Kernel {
    /// The file to boot.
    pub image: PathBuf,
    /// The root directory of the modules.
    pub(super) modules: PathBuf,
    /// Whether it is for ARM64 instead of x86-64.
    pub(super) is_arm: bool,
    /// A static busybox of the same architecture, for the initramfs.
    pub(super) busybox: PathBuf,
}

impl Kernel {
    /// Returns the cached kernel, downloading it if necessary. Call it beforehand if there will be
    /// no network, as in a lab.
    pub fn get(progress: &dyn Fn(&str)) -> Result<Self> {
        if std::env::consts::ARCH != "x86_64" {
            bail!("virtual machines are for x86-64 so far");
        }
        let home = cache_dir().join("kernel");
        if let Some(kernel) = Self::find(&home) {
            return Ok(kernel);
        }
        progress("fetching a kernel for virtual machines from Debian's packages");
        let work = home.with_extension(format!("{}.part", std::process::id()));
        let fetched = fetch(&work);
        let moved = fetched.and_then(|()| Ok(fs::rename(&work, &home)?));
        if let Err(error) = moved {
            let _ = fs::remove_dir_all(&work);
            // Another run may have finished first.
            return Self::find(&home).ok_or(error);
        }
        Self::find(&home).context("the package has no kernel")
    }

    /// Returns the kernel whose package is unpacked in `home`.
    pub(super) fn find(home: &Path) -> Option<Self> {
        let entries = fs::read_dir(home.join("boot")).ok()?;
        let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let version =
            names.filter_map(|name| Some(name.strip_prefix("vmlinuz-")?.to_owned())).max()?;
        let modules = home.join("lib/modules").join(&version);
        let image = home.join("boot").join(format!("vmlinuz-{version}"));
        modules.is_dir().then_some(Self {
            image,
            modules,
            is_arm: false,
            busybox: "/bin/busybox".into(),
        })
    }

    /// Returns the files of these modules and their dependencies in load order. Names without a
    /// module file are skipped, since they may be built in.
    pub fn modules(&self, names: &[&str]) -> Result<Vec<PathBuf>> {
        let mut all = Vec::new();
        list(&self.modules, &mut all)?;
        let mut chosen = Vec::new();
        for name in names {
            add(&all, name, &mut chosen)?;
        }
        Ok(chosen)
    }
}

/// Fetches the package and unpacks the kernel and the modules.
fn fetch(work: &Path) -> Result<()> {
    fs::create_dir_all(work)?;
    let package = match newest() {
        Ok(package) => package,
        Err(_) => {
            run(Command::new("apt-get").args(["-qq", "update"]))?;
            newest()?
        }
    };
    let download =
        || run(Command::new("apt-get").args(["-qq", "download", &package]).current_dir(work));
    if download().is_err() {
        // The package lists may be stale.
        run(Command::new("apt-get").args(["-qq", "update"]))?;
        download()?;
    }
    let script = "set -e; for p in *.deb; do dpkg-deb --fsys-tarfile \"$p\" | tar -x --no-same-owner ./boot ./lib/modules; \
                  rm \"$p\"; done";
    run(Command::new("sh").args(["-c", script]).current_dir(work)).map(drop)
}

/// Returns the package name of the latest kernel.
fn newest() -> Result<String> {
    let listed = run(Command::new("apt-cache").args(["depends", PACKAGE]))?;
    let depends = listed.lines().filter_map(|line| line.trim().strip_prefix("Depends: "));
    let package = depends.map(str::trim).find(|name| name.starts_with("linux-image-"));
    package.map(str::to_owned).with_context(|| format!("no package `{PACKAGE}`"))
}

fn list(folder: &Path, into: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() && !path.is_symlink() {
            list(&path, into)?;
        } else if path.extension().is_some_and(|it| it == "ko") {
            into.push(path);
        }
    }
    Ok(())
}

fn add(all: &[PathBuf], name: &str, chosen: &mut Vec<PathBuf>) -> Result<()> {
    let plain = |text: &str| text.replace('-', "_");
    let is_it = |path: &&PathBuf| {
        path.file_stem()
            .and_then(|stem| stem.to_str())
            .is_some_and(|stem| plain(stem) == plain(name))
    };
    let Some(path) = all.iter().find(is_it) else { return Ok(()) };
    if chosen.contains(path) {
        return Ok(());
    }
    for other in needs(&fs::read(path)?) {
        add(all, &other, chosen)?;
    }
    chosen.push(path.clone());
    Ok(())
}

/// Parses a module's dependencies from its NUL-delimited `depends=a,b` field.
fn needs(module: &[u8]) -> Vec<String> {
    const FIELD: &[u8] = b"\0depends=";
    let Some(at) = module.windows(FIELD.len()).position(|window| window == FIELD) else {
        return Vec::new();
    };
    let rest = &module[at + FIELD.len()..];
    let end = rest.iter().position(|byte| *byte == 0).unwrap_or(rest.len());
    let text = String::from_utf8_lossy(&rest[..end]);
    text.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn run(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    if !output.status.success() {
        bail!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_dependencies_are_read_from_the_module() {
        assert_eq!(
            needs(b"\x7fELF\0license=GPL\0depends=udp_tunnel,libx\0name=y\0"),
            ["udp_tunnel", "libx"]
        );
        assert!(needs(b"\0depends=\0").is_empty());
    }
}
