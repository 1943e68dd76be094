//! Debian for ARM64 with systemd and Docker: the kernel and the disk of an emulated machine.
//!
//! Installing packages runs their scripts, which for ARM64 would need an emulator registered with
//! this machine's kernel. So the packages are only unpacked, and [`configure`] does the few things
//! that systemd and Docker need from those scripts.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use super::{Kernel, Release, debian};
use crate::{
    cache::cached_build,
    packages::{Source, WorkDir, download, make_merged_usr, run, unpack},
};

/// The emulator.
pub(super) const PROGRAM: &str = "qemu-system-aarch64";

const PACKAGES: &[&str] = &[
    "base-files",
    "base-passwd",
    "busybox-static",
    "coreutils",
    "dash",
    "docker.io",
    "grep",
    "iproute2",
    "iptables",
    "kmod",
    "nftables",
    "procps",
    "systemd-sysv",
    "util-linux",
];

const KERNEL: &str = "linux-image-cloud-arm64";

/// Returns the cached kernel and disk image, building them if necessary.
pub(super) fn system(progress: &dyn Fn(&str)) -> Result<(Kernel, PathBuf)> {
    let recipe = format!("2 {PACKAGES:?} {KERNEL} {:?} {}", debian::MASKED, debian::SHELL);
    let what = "the disk of a virtual machine with Debian for ARM64";
    let home = cached_build("arm64", &recipe, what, progress, build)?;
    let kernel = Kernel::find(&home).context("the package has no kernel")?;
    Ok((Kernel { is_arm: true, busybox: home.join("busybox"), ..kernel }, home.join("disk")))
}

fn build(place: &Path) -> Result<()> {
    let work = WorkDir::create("arm64")?;
    let (root, archives) = (work.0.join("root"), work.0.join("archives"));
    let source = Source::Arm(Release::Bookworm.suite());
    make_merged_usr(&root)?;
    for package in download(source, PACKAGES, &archives, &work.0)? {
        unpack(&archives.join(package), &root)?;
    }
    fs::create_dir_all(place)?;
    // The kernel's other dependencies only build an initramfs.
    let kernel = download(source, &[KERNEL], &archives, &work.0)?;
    for package in kernel.iter().filter(|name| name.starts_with("linux-image-")) {
        unpack(&archives.join(package), &root)?;
        unpack(&archives.join(package), place)?;
    }
    let kernel = Kernel::find(place).context("the package has no kernel")?;
    let version = kernel.modules.file_name().context("modules are in a folder")?;
    run(Command::new("depmod").arg("--basedir").arg(&root).arg(version))?;
    configure(&root)?;
    debian::adapt_for_tests(&root)?;
    fs::copy(root.join("bin/busybox"), place.join("busybox"))?;
    debian::write_file_system(&root, &place.join("disk"))
}

/// Creates the accounts and links that the scripts of the packages would create.
fn configure(root: &Path) -> Result<()> {
    let accounts = root.join("usr/share/base-passwd");
    fs::copy(accounts.join("passwd.master"), root.join("etc/passwd"))?;
    let groups = fs::read_to_string(accounts.join("group.master"))?;
    fs::write(root.join("etc/group"), groups + "docker:*:101:\n")?;
    fs::write(root.join("etc/hosts"), "127.0.0.1 localhost\n")?;
    // Without this file, systemd would ask the questions of a first boot.
    fs::write(root.join("etc/machine-id"), "")?;
    for name in ["iptables", "ip6tables"] {
        for suffix in ["", "-save", "-restore"] {
            symlink("xtables-nft-multi", root.join(format!("usr/sbin/{name}{suffix}")))?;
        }
    }
    fs::remove_dir(root.join("var/run"))?;
    symlink("/run", root.join("var/run"))?;
    let units = root.join("etc/systemd/system");
    let wanted = units.join("multi-user.target.wants");
    fs::create_dir_all(&wanted)?;
    // Without udev, systemd would wait 90 s for the serial port.
    for unit in ["serial-getty@ttyAMA0.service", "getty-static.service"] {
        symlink("/dev/null", units.join(unit))?;
    }
    Ok(symlink("/lib/systemd/system/docker.service", wanted.join("docker.service"))?)
}
