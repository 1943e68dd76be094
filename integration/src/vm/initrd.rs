//! The initramfs of a VM: either its whole system, or just enough to mount its disk.

use std::{fs, path::Path};

use anyhow::{Context as _, Result};

use super::{Contents, Kernel, archive::Archive};

/// The modules for networking and the shell port.
const MODULES: &[&str] = &["virtio_pci", "virtio_net", "virtio_console"];

/// The modules that network tests need in an in-memory VM.
const NETWORK: &[&str] = &[
    "crc32c_generic",
    "nf_tables",
    "nfnetlink",
    "nft_chain_nat",
    "nft_nat",
    "nft_masq",
    "nft_ct",
    "wireguard",
];

/// The modules for mounting a disk.
const DISK: &[&str] = &["virtio_blk", "crc32c_generic", "ext4"];

/// Host binaries that an in-memory VM gets, if they are installed.
const PROGRAMS: &[&str] = &["wg", "nft"];

/// Builds the initramfs of an in-memory VM: busybox and `contents`.
pub(super) fn in_memory(kernel: &Kernel, address: &str, contents: &Contents) -> Result<Vec<u8>> {
    let (mut archive, mut init) = begin(kernel, address, NETWORK)?;
    // The shell has no terminal, so it prints no prompts.
    init.push_str(
        "until ls /dev/vport*p1; do sleep 0.1; done\n\
         exec 3<>$(ls /dev/vport*p1)\nwhile :; do cat <&3; sleep 0.1; done | setsid sh >&3 2>&1\npoweroff -f\n",
    );
    archive.file("init", 0o755, init.as_bytes());
    for program in PROGRAMS {
        let folders = ["/usr/bin", "/usr/sbin", "/bin", "/sbin"];
        let found = folders.map(|folder| Path::new(folder).join(program));
        if let Some(path) = found.iter().find(|path| path.exists()) {
            archive.program(path, &format!("sbin/{program}"))?;
        }
    }
    contents.add_with_libraries(&mut archive)?;
    Ok(archive.finish())
}

/// Builds an initramfs that sets up the network, unpacks the second disk over the first, and
/// switches root to it.
pub(super) fn of_disk(kernel: &Kernel, address: &str, name: &str) -> Result<Vec<u8>> {
    let (mut archive, mut init) = begin(kernel, address, DISK)?;
    archive.folder("new");
    init.push_str(&format!(
        "until [ -b /dev/vda ]; do sleep 0.1; done\nmount -t ext4 -o noatime /dev/vda /new\n\
         [ ! -b /dev/vdb ] || (cd /new && cpio -idmu </dev/vdb)\necho {name} >/new/etc/hostname\n\
         for folder in proc sys dev; do mount --move /$folder /new/$folder; done\numount /tmp\n\
         exec switch_root /new /sbin/init\n"
    ));
    archive.file("init", 0o755, init.as_bytes());
    Ok(archive.finish())
}

/// Returns an archive with busybox, and an init script that loads modules and sets up the network.
fn begin(kernel: &Kernel, address: &str, modules: &[&str]) -> Result<(Archive, String)> {
    let mut archive = Archive::default();
    for folder in ["dev", "proc", "sys", "tmp", "root", "var/run", "etc", "bin", "sbin"] {
        archive.folder(folder);
    }
    archive.program(&kernel.busybox, "bin/busybox")?;
    archive.link("bin/sh", "busybox");
    archive.file("etc/hosts", 0o644, b"127.0.0.1 localhost\n");
    let mut init = String::from(
        "#!/bin/busybox sh\n/bin/busybox --install -s /bin\nexport PATH=/bin:/sbin HOME=/root\n\
         mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t devtmpfs dev /dev; mount -t tmpfs tmp /tmp\n",
    );
    for module in kernel.modules(&[MODULES, modules].concat())? {
        let name =
            module.file_name().context("a module has a name")?.to_string_lossy().into_owned();
        archive.file(&format!("modules/{name}"), 0o644, &fs::read(&module)?);
        init.push_str(&format!("insmod /modules/{name}\n"));
    }
    init.push_str(&format!(
        "ip link set lo up; ip link set eth0 up; ip addr add {address} dev eth0\n"
    ));
    Ok((archive, init))
}
