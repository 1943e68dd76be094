//! A VM with Debian, systemd and Docker on a persistent disk.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, bail};

use super::{
    Contents, Hardware, Kernel, PROGRAM, Release, Tap, Vm, address, archive::Archive, arm, folder,
    initrd, possible,
};
use crate::{Rig, images};

/// A rig host with a disk. It is powered on while a [`Vm`] for it exists.
pub struct Guest {
    number: u32,
    dir: PathBuf,
    tap: Tap,
    kernel: Kernel,
    disk: PathBuf,
    address: String,
}

impl Guest {
    /// Returns whether this host can run a guest of this release, building its image if necessary.
    /// If not, prints the reason.
    ///
    /// # Panics
    /// If it cannot and `SMR_LAB=required` is set.
    pub fn possible(release: Release) -> bool {
        let say = |line: &str| eprintln!("{line}");
        possible(&[PROGRAM, "qemu-img", "mmdebstrap", "mkfs.ext4"], || {
            images::prepare("busybox", &say)?;
            release.disk(&Kernel::get(&say)?, &say).map(drop)
        })
    }

    /// Attaches a powered-off guest to the rig. `number` must not be that of an existing host.
    pub fn new(rig: &Rig, number: u32, release: Release) -> Result<Self> {
        let say = |line: &str| eprintln!("{line}");
        let kernel = Kernel::get(&say)?;
        let base = release.disk(&kernel, &say)?;
        Self::attach(rig, number, kernel, &base)
    }

    /// Like [`possible`](Self::possible), for an ARM64 guest.
    ///
    /// # Panics
    /// If it cannot and `SMR_LAB=required` is set.
    pub fn possible_on_arm() -> bool {
        possible(&[arm::PROGRAM, "qemu-img", "depmod", "mkfs.ext4"], || {
            arm::system(&|line| eprintln!("{line}")).map(drop)
        })
    }

    /// Like [`new`](Self::new), for an ARM64 machine with Debian 12 whose engine has no images.
    pub fn new_on_arm(rig: &Rig, number: u32) -> Result<Self> {
        let (kernel, base) = arm::system(&|line| eprintln!("{line}"))?;
        Self::attach(rig, number, kernel, &base)
    }

    fn attach(rig: &Rig, number: u32, kernel: Kernel, base: &Path) -> Result<Self> {
        let dir = folder(rig, number)?;
        let disk = dir.join("disk");
        let output = Command::new("qemu-img")
            .args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b"])
            .arg(base)
            .arg(&disk)
            .stdin(Stdio::null())
            .output()
            .context("cannot run `qemu-img`")?;
        if !output.status.success() {
            bail!("qemu-img: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
        let (tap, address) = (rig.tap(number)?, address(rig, number));
        Ok(Self { number, dir, tap, kernel, disk, address })
    }

    /// Boots the guest with these files added to its disk, and waits for its shell. Systemd may
    /// still be starting other units.
    pub fn boot(&self, contents: &Contents) -> Result<Vm> {
        let mut archive = Archive::default();
        contents.add_to(&mut archive)?;
        let mut added = archive.finish();
        added.resize(added.len().next_multiple_of(512), 0);
        let files = self.dir.join("files");
        fs::write(&files, added)?;
        let initrd = initrd::of_disk(&self.kernel, &self.address, &format!("vm{}", self.number))?;
        Vm::power_on(
            &self.kernel,
            &Hardware {
                number: self.number,
                dir: &self.dir,
                tap: &self.tap,
                processors: 2,
                memory: 1024,
                initrd: &initrd,
                disks: &[(self.disk.clone(), "qcow2", true), (files, "raw", false)],
                arguments: "apparmor=0 systemd.show_status=0",
            },
        )
    }
}
