//! The binary to package: its architecture, a stripped copy, and its shared libraries.

use std::{
    env::consts::ARCH,
    fs,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail};
use object::{Architecture, Object as _};
use tempfile::TempDir;

use crate::{apt, cross, run::output};

/// The names that the binary responds to. The first is its file name.
pub(crate) const NAMES: [&str; 3] = ["smr", "smrctl", "smrmgr"];

/// The names that have shell completions.
pub(crate) const COMPLETED: [&str; 2] = ["smr", "smrctl"];

/// A stripped binary.
#[derive(Debug)]
pub(crate) struct Binary {
    /// A temporary copy, which is deleted with this value. See [`Self::keep`].
    pub(crate) file: PathBuf,
    /// Its target architecture.
    pub(crate) machine: &'static TargetArchitecture,
    /// Its shared libraries and their loader. Empty if it is static.
    pub(crate) libraries: Vec<PathBuf>,
    _folder: TempDir,
}

/// An architecture with its names in other formats.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TargetArchitecture {
    architecture: Architecture,
    /// The OCI architecture name.
    pub(crate) oci: &'static str,
    /// The OCI variant.
    pub(crate) variant: Option<&'static str>,
    /// The Debian architecture name.
    pub(crate) debian: &'static str,
    /// The Rust target.
    pub(crate) triple: &'static str,
}

const fn machine(
    architecture: Architecture,
    oci: &'static str,
    variant: Option<&'static str>,
    debian: &'static str,
    triple: &'static str,
) -> TargetArchitecture {
    TargetArchitecture { architecture, oci, variant, debian, triple }
}

const MACHINES: &[TargetArchitecture] = &[
    machine(Architecture::X86_64, "amd64", None, "amd64", "x86_64-unknown-linux-gnu"),
    machine(Architecture::Aarch64, "arm64", Some("v8"), "arm64", "aarch64-unknown-linux-gnu"),
    machine(Architecture::Arm, "arm", Some("v7"), "armhf", "armv7-unknown-linux-gnueabihf"),
    machine(Architecture::I386, "386", None, "i386", "i686-unknown-linux-gnu"),
    machine(Architecture::Riscv64, "riscv64", None, "riscv64", "riscv64gc-unknown-linux-gnu"),
    machine(Architecture::PowerPc64, "ppc64le", None, "ppc64el", "powerpc64le-unknown-linux-gnu"),
    machine(Architecture::S390x, "s390x", None, "s390x", "s390x-unknown-linux-gnu"),
];

/// The architectures of releases.
pub(crate) const AMD64: &TargetArchitecture = &MACHINES[0];
pub(crate) const ARM64: &TargetArchitecture = &MACHINES[1];

impl TargetArchitecture {
    /// Returns the architecture of this machine.
    pub(crate) fn native() -> Result<&'static Self> {
        let native = MACHINES.iter().find(|machine| machine.is_native());
        native.with_context(|| format!("there are no packages for {ARCH}"))
    }

    /// Returns the architecture with this OCI name, or this name of `uname -m`.
    pub(crate) fn named(name: &str) -> Result<&'static Self> {
        match name {
            "amd64" | "x86_64" => Ok(AMD64),
            "arm64" | "aarch64" => Ok(ARM64),
            _ => bail!("no architecture `{name}`; there are `amd64` and `arm64`"),
        }
    }

    /// Returns whether it is the architecture of this machine.
    pub(crate) fn is_native(&self) -> bool {
        self.triple.starts_with(if ARCH == "x86" { "i686" } else { ARCH })
    }

    /// Returns whether this machine builds and runs its programs with the tools of [`cross`].
    pub(crate) fn is_cross(&self) -> bool {
        self == ARM64 && AMD64.is_native()
    }
}

impl Binary {
    /// Copies a binary, stripping it if `strip` supports its architecture.
    pub(crate) fn read(file: &Path) -> Result<Self> {
        let bytes = fs::read(file).with_context(|| format!("read `{}`", file.display()))?;
        let (machine, is_dynamic) =
            inspect(&bytes).with_context(|| format!("`{}`", file.display()))?;
        drop(bytes);
        let libraries = if is_dynamic { libraries(file)? } else { Vec::new() };
        let folder = tempfile::tempdir()?;
        let stripped = folder.path().join("smr");
        if machine.is_cross() {
            apt::ensure(&[apt::ARM])?;
            output(Command::new(cross::STRIP).arg("-o").arg(&stripped).arg(file))?;
        } else if output(Command::new("strip").arg("-o").arg(&stripped).arg(file)).is_err() {
            fs::copy(file, &stripped)?;
        }
        Ok(Self { file: stripped, machine, libraries, _folder: folder })
    }

    /// Returns a copy that outlives this value, in a directory of `parent` named by its checksum.
    pub(crate) fn keep(self, parent: &Path) -> Result<PathBuf> {
        let folder = parent.join(&crate::checksum::sha256(&self.file)?[..12]);
        fs::create_dir_all(&folder)?;
        let file = folder.join("smr");
        fs::copy(&self.file, &file).with_context(|| format!("write `{}`", file.display()))?;
        Ok(file)
    }

    /// Runs the binary under one of its names, with root's `HOME` and an otherwise empty
    /// environment, and returns its output.
    pub(crate) fn run(&self, name: &str, arguments: &[&str]) -> Result<String> {
        let mut command;
        if self.machine.is_cross() {
            command = Command::new(cross::EMULATOR);
            command.args(["-0", name]).arg(&self.file);
        } else {
            command = Command::new(&self.file);
            command.arg0(name);
        }
        output(command.args(arguments).env_clear().env("HOME", "/root"))
    }

    /// Returns whether the binary is statically linked.
    pub(crate) fn is_static(&self) -> bool {
        self.libraries.is_empty()
    }
}

/// Returns a binary's architecture and whether it needs a dynamic loader.
fn inspect(bytes: &[u8]) -> Result<(&'static TargetArchitecture, bool)> {
    let file = object::File::parse(bytes).context("is no program for Linux")?;
    let architecture = file.architecture();
    let machine = MACHINES.iter().find(|machine| machine.architecture == architecture);
    let machine = machine.with_context(|| format!("is for {architecture:?}, which has no name"))?;
    Ok((machine, file.section_by_name(".interp").is_some()))
}

/// Returns a binary's shared libraries and loader as resolved on this machine.
fn libraries(file: &Path) -> Result<Vec<PathBuf>> {
    let message = output(Command::new("ldd").arg(file)).with_context(|| {
        format!("`{}` needs libraries that are not on this machine", file.display())
    })?;
    if let Some(missing) = message.lines().find(|line| line.contains("not found")) {
        bail!("`{}` lacks a library: {}", file.display(), missing.trim());
    }
    Ok(message
        .lines()
        .filter_map(|line| line.split_whitespace().find(|word| word.starts_with('/')))
        .map(PathBuf::from)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_architecture_and_libraries_of_a_binary_are_found() {
        let own = std::env::current_exe().unwrap();
        let program = Binary::read(&own).unwrap();
        let oci = if cfg!(target_arch = "x86_64") { "amd64" } else { program.machine.oci };
        assert_eq!(program.machine.oci, oci);
        assert!(!program.is_static());
        let is = |name: &str| program.libraries.iter().any(|l| l.to_string_lossy().contains(name));
        assert!(is("/libc.so") && is("/ld-linux"), "{:?}", program.libraries);
        assert!(fs::metadata(&program.file).unwrap().len() < fs::metadata(&own).unwrap().len());
    }

    #[test]
    fn a_kept_binary_stays_and_has_the_same_path_each_time() {
        let folder = tempfile::tempdir().unwrap();
        let keep = |file| Binary::read(Path::new(file)).unwrap().keep(folder.path()).unwrap();
        let kept = keep("/bin/true");
        assert!(Command::new(&kept).status().unwrap().success());
        assert_eq!(keep("/bin/true"), kept);
        assert_ne!(keep("/bin/false"), kept);
    }

    #[test]
    fn a_script_is_not_a_binary() {
        let error = inspect(b"#!/bin/sh\necho not a program\n").unwrap_err();
        assert_eq!(error.to_string(), "is no program for Linux");
    }
}
