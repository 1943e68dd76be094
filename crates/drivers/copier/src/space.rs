//! Decides how much of a disk a copy may take.
//!
//! The receiver leaves a reserve free, but only up to a commit: stopping after it would leave half an
//! update. The sender may use the reserve, because a full disk is a reason to move away.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Read},
    os::unix::fs::MetadataExt as _,
    path::Path,
};

use crate::{
    Root,
    frame::{Frame, cut_off},
    hashes,
    tree::{self, Kind},
};

/// One part in this many of a disk stays free.
const RESERVE_PARTS: u64 = 20;
const MAX_RESERVE_BYTES: u64 = 10 << 30;
/// The usual block of a file system.
pub(crate) const DISK_BLOCK_BYTES: u64 = 4096;
/// An inode, and its entry in a directory.
const ENTRY_BYTES: u64 = 1024;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Space {
    pub(crate) bytes: u64,
    pub(crate) inodes: u64,
}

/// A file system at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Disk {
    pub(crate) device: u64,
    pub(crate) block_bytes: u64,
    /// It has no inodes if their number is not limited.
    pub(crate) size: Space,
    /// What is free for every user.
    pub(crate) available: Space,
    /// Includes the blocks that only root may use.
    pub(crate) free_bytes: u64,
}

/// Returns the disk of a path.
pub(crate) type Measure<'a> = &'a dyn Fn(&Path) -> io::Result<Disk>;

pub(crate) fn measure(path: &Path) -> io::Result<Disk> {
    let found = rustix::fs::statvfs(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
    // ZFS and NFS report their largest record here, which a small file does not take.
    let is_block = (DISK_BLOCK_BYTES..=64 << 10).contains(&found.f_frsize);
    Ok(Disk {
        device: fs::metadata(path)?.dev(),
        block_bytes: if is_block { found.f_frsize } else { DISK_BLOCK_BYTES },
        size: Space { bytes: bytes(found.f_blocks), inodes: found.f_files },
        available: Space { bytes: bytes(found.f_bavail), inodes: found.f_favail },
        free_bytes: bytes(found.f_bfree),
    })
}

fn no_space(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, message)
}

impl Disk {
    fn reserve(&self) -> Space {
        Space {
            bytes: (self.size.bytes / RESERVE_PARTS).min(MAX_RESERVE_BYTES),
            inodes: self.size.inodes / RESERVE_PARTS,
        }
    }

    fn spare_bytes(&self) -> u64 {
        self.available.bytes.saturating_sub(self.reserve().bytes)
    }

    /// Fails unless the reserve stays free.
    fn check(&self, needed: Space) -> io::Result<()> {
        let reserve = self.reserve();
        if needed.bytes > self.spare_bytes() {
            let [free, kept] = [self.available.bytes, reserve.bytes].map(|it| it / 1_000_000);
            return Err(no_space(format!(
                "the disk has {free} MB free, and must keep {kept} MB; free some space, or use another node"
            )));
        }
        let (free, kept) = (self.available.inodes, reserve.inodes);
        if self.size.inodes > 0 && needed.inodes > free.saturating_sub(kept) {
            return Err(no_space(format!(
                "the disk has {free} inodes free, and must keep {kept}; delete some files, or use another node"
            )));
        }
        Ok(())
    }
}

/// Returns the bytes that may still be written to the disks of the roots.
pub(crate) fn spare_bytes(roots: &[Root], measure: Measure<'_>) -> io::Result<u64> {
    let mut by_device = BTreeMap::new();
    for root in roots {
        let disk = measure(&root.path)?;
        by_device.insert(disk.device, disk.spare_bytes());
    }
    Ok(by_device.into_values().fold(0, u64::saturating_add))
}

/// Fails unless the disks of the roots have room for all that a journal writes. What it removes or
/// overwrites counts as still there, as it is on a file system with snapshots.
pub(crate) fn check_journal(
    roots: &[Root],
    measure: Measure<'_>,
    journal: &mut dyn Read,
) -> io::Result<()> {
    let disks = roots.iter().map(|it| measure(&it.path)).collect::<io::Result<Vec<_>>>()?;
    let mut needs = BTreeMap::<u64, Space>::new();
    let mut created = BTreeSet::new();
    let mut buffer = Vec::new();
    // The position of the root of the last file.
    let mut of_file = 0;
    loop {
        let (frame, data) = Frame::read(journal, &mut buffer)?.ok_or_else(cut_off)?;
        let position = match &frame {
            Frame::End { commit: Some(_), .. } => break,
            Frame::Create(name, ..) | Frame::Link { name, .. } | Frame::Attributes(name, ..) => {
                tree::position(roots, name)?
            }
            Frame::Data(_) => of_file,
            _ => continue,
        };
        let Some(disk) = disks.get(position) else { continue };
        let in_blocks = |bytes: u64| bytes.next_multiple_of(disk.block_bytes);
        let needed = needs.entry(disk.device).or_default();
        match &frame {
            Frame::Create(name, kind, _) => {
                if *kind == Kind::File {
                    of_file = position;
                }
                // After a reboot of the sender, a pass names every entry again.
                if !exists(&tree::path(roots, name)?, *kind) && created.insert(hashes::hash(name)) {
                    let has_block = matches!(kind, Kind::Directory | Kind::Symlink);
                    needed.bytes += ENTRY_BYTES + in_blocks(u64::from(has_block));
                    needed.inodes += 1;
                }
            }
            Frame::Attributes(name, _, extended) if !extended.is_empty() => {
                let bytes: u64 = extended.iter().map(|it| (it.0.len() + it.1.len()) as u64).sum();
                let is_new = created.contains(&hashes::hash(name));
                needed.bytes += if is_new { in_blocks(bytes) } else { bytes };
            }
            Frame::Link { .. } => needed.bytes += ENTRY_BYTES,
            _ => needed.bytes += in_blocks(data.len() as u64),
        }
    }

    for disk in &disks {
        let Some(needed) = needs.remove(&disk.device) else { continue };
        disk.check(needed).map_err(|error| {
            let (megabytes, inodes) = (needed.bytes.div_ceil(1_000_000), needed.inodes);
            no_space(format!("the update needs {megabytes} MB and {inodes} inodes, but {error}"))
        })?;
    }
    Ok(())
}

fn exists(path: &Path, kind: Kind) -> bool {
    let found = fs::symlink_metadata(path).ok();
    found.as_ref().and_then(tree::Entry::new).is_some_and(|it| it.kind == kind)
}

/// Keeps the receiver's writes out of the reserve, without asking the kernel before each.
pub(crate) struct SpaceGuard<'a> {
    path: &'a Path,
    measure: Measure<'a>,
    /// What may be written before the next look.
    allowed_bytes: u64,
}

impl<'a> SpaceGuard<'a> {
    pub(crate) fn new(path: &'a Path, measure: Measure<'a>) -> Self {
        Self { path, measure, allowed_bytes: 0 }
    }

    pub(crate) fn take(&mut self, bytes: usize) -> io::Result<()> {
        // An empty file takes up space too.
        let bytes = bytes as u64 + DISK_BLOCK_BYTES;
        if self.allowed_bytes < bytes {
            let disk = (self.measure)(self.path)?;
            disk.check(Space { bytes, inodes: 1 })?;
            self.allowed_bytes = disk.spare_bytes().min(8 << 20);
        }
        self.allowed_bytes = self.allowed_bytes.saturating_sub(bytes);
        Ok(())
    }
}

/// What the sender may write for itself. Its service shares the disk, and keeps the reserve or half of what is free.
#[derive(Default)]
pub(crate) struct Budget {
    bytes: u64,
    taken: u64,
}

impl Budget {
    pub(crate) fn new(disk: &Disk) -> Self {
        Self { bytes: disk.spare_bytes().max(disk.free_bytes / 2), taken: 0 }
    }

    /// `what` names the contents, in the plural.
    pub(crate) fn take(&mut self, bytes: u64, what: &str) -> io::Result<()> {
        self.taken += bytes;
        if self.taken > self.bytes {
            let megabytes = self.bytes / 1_000_000;
            return Err(no_space(format!(
                "{what} need more than the {megabytes} MB that Docker's disk can spare; free some space"
            )));
        }
        Ok(())
    }
}
