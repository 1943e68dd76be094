//! Debian with systemd and Docker: a cached root tree for each release, and a disk image of it.
//!
//! Building needs root and Debian's packages, but no loop device or boot loader.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail};

use super::Kernel;
use crate::{DockerVersion, Lab, cache::cached_build};

/// Packages in addition to Debian's essential ones.
const PACKAGES: &[&str] = &[
    "busybox-static",
    "dbus",
    "docker.io",
    "iproute2",
    "iptables",
    "iputils-ping",
    "kmod",
    "nftables",
    "procps",
    "systemd-sysv",
];

/// Units that only cost time in a test. Without udev, systemd never sees the terminals.
pub(super) const MASKED: &[&str] = &[
    "apt-daily-upgrade.timer",
    "apt-daily.timer",
    "console-getty.service",
    "dpkg-db-backup.timer",
    "e2scrub_all.timer",
    "e2scrub_reap.service",
    "fstrim.timer",
    "getty@tty1.service",
    "serial-getty@ttyS0.service",
    "systemd-networkd-wait-online.service",
    "systemd-timesyncd.service",
];

/// The unit for the shell that tests use, on a port that only VMs have. It needs no terminal
/// features.
pub(super) const SHELL: &str = "[Unit]
DefaultDependencies=no
ConditionVirtualization=vm
[Service]
Environment=HOME=/root
ExecStart=/bin/sh -c 'exec 3<>$$(ls /dev/vport*p1); while :; do cat <&3; sleep 0.1; done | setsid sh >&3 2>&1'
Restart=always
[Install]
WantedBy=sysinit.target
";

/// The apparent size of the sparse disk image.
const DISK_SIZE: &str = "4G";

/// A release of Debian.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    /// Debian 12, with systemd 252.
    Bookworm,
    /// Debian 13, with systemd 257.
    Trixie,
}

impl Release {
    /// Returns the suite name in Debian's archive.
    pub fn suite(self) -> &'static str {
        match self {
            Self::Bookworm => "bookworm",
            Self::Trixie => "trixie",
        }
    }

    /// Returns the packages to install. The Docker client has been a separate package since Debian
    /// 13.
    fn packages(self) -> Vec<&'static str> {
        let client = (self == Self::Trixie).then_some("docker-cli");
        PACKAGES.iter().copied().chain(client).collect()
    }

    /// Returns the cached root tree, building it if necessary. Tests must not write to it.
    pub fn tree(self, progress: &dyn Fn(&str)) -> Result<PathBuf> {
        let recipe = format!("1 {:?} {MASKED:?} {SHELL}", self.packages());
        let what = format!("Debian {} with systemd and Docker", self.suite());
        cached_build(self.suite(), &recipe, &what, progress, |place| self.build_tree(place))
    }

    /// Returns the cached disk image with this kernel's modules, building it if necessary. Machines
    /// boot from a copy-on-write overlay.
    pub fn disk(self, kernel: &Kernel, progress: &dyn Fn(&str)) -> Result<PathBuf> {
        let tree = self.tree(progress)?;
        let recipe = format!("2 {} {} {DISK_SIZE}", tree.display(), kernel.image.display());
        let prefix = format!("disk-{}", self.suite());
        let what = format!("the disk of a virtual machine with Debian {}", self.suite());
        cached_build(&prefix, &recipe, &what, progress, |place| build_disk(&tree, kernel, place))
    }

    fn build_tree(self, place: &Path) -> Result<()> {
        let mut command = Command::new("mmdebstrap");
        command
            .args(["--quiet", "--mode=root", "--variant=minbase", "--skip=check/empty"])
            // The cache may be accessible only to root.
            .arg("--aptopt=APT::Sandbox::User \"root\"")
            .args(
                ["doc", "info", "locale", "man"]
                    .map(|folder| format!("--dpkgopt=path-exclude=/usr/share/{folder}/*")),
            )
            .arg(format!("--include={}", self.packages().join(",")))
            .arg(self.suite())
            .arg(place);
        run(&mut command)?;
        // The settings that kept the tree small must not affect packages that tests install.
        for settings in ["etc/dpkg/dpkg.cfg.d/99mmdebstrap", "etc/apt/apt.conf.d/99mmdebstrap"] {
            fs::remove_file(place.join(settings))?;
        }
        adapt_for_tests(place)
    }
}

/// Adds the test shell to a root tree, and turns off what only costs time.
pub(super) fn adapt_for_tests(place: &Path) -> Result<()> {
    let units = place.join("etc/systemd/system");
    for unit in MASKED {
        symlink("/dev/null", units.join(unit))?;
    }
    fs::write(units.join("test-shell.service"), SHELL)?;
    fs::create_dir_all(units.join("sysinit.target.wants"))?;
    symlink("../test-shell.service", units.join("sysinit.target.wants/test-shell.service"))?;
    fs::write(place.join("etc/hostname"), "debian\n")?;
    // Make DNS queries fail immediately instead of timing out on an unreachable resolver.
    fs::remove_file(place.join("etc/resolv.conf")).ok();
    fs::write(place.join("etc/resolv.conf"), "nameserver 127.0.0.1\n")?;
    Ok(())
}

/// Builds a file system image from a hard-linked copy of the tree, the kernel modules and an
/// engine's image store.
fn build_disk(tree: &Path, kernel: &Kernel, place: &Path) -> Result<()> {
    let root = place.with_extension("root");
    let _ = fs::remove_dir_all(&root);
    run(Command::new("cp").arg("-al").arg(tree).arg(&root))?;
    let made = (|| {
        let modules = root.join("usr/lib/modules");
        fs::create_dir_all(&modules)?;
        run(Command::new("cp").arg("-a").arg(&kernel.modules).arg(&modules))?;
        let version = kernel.modules.file_name().context("modules are in a folder")?;
        run(Command::new("chroot").arg(&root).arg("depmod").arg(version))?;
        // Import the busybox image natively, since that is slow under emulation. Use the oldest
        // engine: later ones can read its data.
        let lab = Lab::start_on(DockerVersion::V20)?;
        lab.stop_dockerd()?;
        let engine = root.join("var/lib/docker");
        let _ = fs::remove_dir_all(&engine);
        run(Command::new("cp").arg("-a").arg(lab.dir().join("data")).arg(&engine))?;
        write_file_system(&root, place)
    })();
    fs::remove_dir_all(&root)?;
    made
}

/// Writes a disk image with the files of a root tree.
pub(super) fn write_file_system(root: &Path, place: &Path) -> Result<()> {
    run(Command::new("truncate").args(["-s", DISK_SIZE]).arg(place))?;
    // Disabling metadata checksums saves half a second per emulated boot.
    let options = ["-q", "-F", "-O", "^metadata_csum", "-E", "lazy_itable_init=0", "-d"];
    run(Command::new("mkfs.ext4").args(options).arg(root).arg(place))
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    if !output.status.success() {
        bail!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
