//! Walks trees, and reads what is kept of their entries.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::{self, File, Metadata},
    io,
    os::unix::{
        ffi::OsStrExt as _,
        fs::{FileTypeExt as _, MetadataExt as _},
    },
    path::{Path, PathBuf},
};

use ring::digest::{Context, SHA256};
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
};
use serde::{Deserialize, Serialize};

use crate::{
    Report, Root,
    frame::malformed,
    hashes::{self, Hash, ZEROS},
};

/// The longest path, a little below the kernel's `PATH_MAX`.
const MAX_NAME_BYTES: usize = 4000;
/// The share of a disk that stays free, and the most bytes that this means.
const RESERVE: (u64, u64) = (20, 10 << 30);

/// The position of a root, and the path below it: `0/base/1`. A directory sorts before its entries.
pub(crate) type Name = Vec<u8>;
pub(crate) type ExtendedAttributes = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Directory,
    File,
    Symlink,
    Fifo,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attributes {
    pub(crate) owner: (u32, u32),
    pub(crate) mode: u32,
    pub(crate) modified: (i64, i64),
}

/// Changes with every change to an inode, except for a write through `mmap` to a dirty page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Version {
    inode: u64,
    pub(crate) changed: (i64, i64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) kind: Kind,
    pub(crate) size: u64,
    pub(crate) attributes: Attributes,
    /// The hash of all names of its inode, if it has several.
    pub(crate) links: Hash,
    pub(crate) version: Option<Version>,
}

impl Entry {
    pub(crate) fn new(found: &Metadata) -> Option<Self> {
        let kind = match found.file_type() {
            it if it.is_file() => Kind::File,
            it if it.is_dir() => Kind::Directory,
            it if it.is_symlink() => Kind::Symlink,
            it if it.is_fifo() => Kind::Fifo,
            _ => return None,
        };
        Some(Self {
            kind,
            size: if kind == Kind::File { found.size() } else { 0 },
            attributes: Attributes {
                owner: (found.uid(), found.gid()),
                mode: if kind == Kind::Symlink { 0 } else { found.mode() & 0o7777 },
                modified: (found.mtime(), found.mtime_nsec()),
            },
            links: ZEROS,
            version: Some(Version {
                inode: found.ino(),
                changed: (found.ctime(), found.ctime_nsec()),
            }),
        })
    }
}

/// The entries of all roots.
#[derive(Default)]
pub(crate) struct Scan {
    pub(crate) entries: BTreeMap<Name, Entry>,
    /// The sorted names of each inode that has several.
    pub(crate) links: BTreeMap<Hash, Vec<Name>>,
    /// The space that the files take up.
    pub(crate) bytes: u64,
}

/// Returns whether an error means that an entry was removed or replaced since it was seen.
pub(crate) fn is_gone(error: &io::Error) -> bool {
    let gone = [Errno::NOENT, Errno::NOTDIR, Errno::LOOP, Errno::INVAL, Errno::NXIO];
    Errno::from_io_error(error).is_some_and(|it| gone.contains(&it))
}

fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if is_gone(&error) { Ok(None) } else { Err(error) })
}

/// Returns the path of a name, which may come from the other end.
pub(crate) fn path(roots: &[Root], name: &[u8]) -> io::Result<PathBuf> {
    let mut parts = name.split(|it| *it == b'/');
    let root = root(roots, parts.next()).ok_or_else(|| malformed("a name has no root"))?;
    if name.len() > MAX_NAME_BYTES {
        return Err(io::Error::other(format!("its path has more than {MAX_NAME_BYTES} bytes")));
    }
    let mut path = root.path.clone();
    for part in parts {
        if matches!(part, b"" | b"." | b"..") {
            return Err(malformed("a name leaves its directory"));
        }
        path.push(OsStr::from_bytes(part));
    }
    Ok(path)
}

fn root<'r>(roots: &'r [Root], position: Option<&[u8]>) -> Option<&'r Root> {
    roots.get(str::from_utf8(position?).ok()?.parse::<usize>().ok()?)
}

pub(crate) fn parent(name: &[u8]) -> Option<&[u8]> {
    name.iter().rposition(|it| *it == b'/').map(|at| &name[..at])
}

fn display(roots: &[Root], name: &[u8]) -> String {
    let (position, rest) =
        name.split_at(name.iter().position(|it| *it == b'/').unwrap_or(name.len()));
    let root = root(roots, Some(position)).map_or("", |it| &it.name);
    format!("`{root}{:.200}`", String::from_utf8_lossy(rest).escape_debug().to_string())
}

/// Returns a function that adds a name to an error.
pub(crate) fn at<'a>(roots: &'a [Root], name: &'a [u8]) -> impl Fn(io::Error) -> io::Error + 'a {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", display(roots, name)))
}

pub(crate) fn scan(roots: &[Root], report: &mut dyn FnMut(Report)) -> io::Result<Scan> {
    let (mut scan, mut inodes) = (Scan::default(), BTreeMap::<_, Vec<Name>>::new());
    let mut entries = Vec::new();
    for (position, root) in roots.iter().enumerate() {
        let top = Entry::new(&fs::metadata(&root.path)?).filter(|it| it.kind == Kind::Directory);
        let top =
            top.ok_or_else(|| io::Error::other(format!("`{}` is no directory", root.name)))?;
        let mut pending = vec![position.to_string().into_bytes()];
        entries.push((pending[0].clone(), top));
        while let Some(directory) = pending.pop() {
            let listing = path(roots, &directory).and_then(|it| unless_gone(fs::read_dir(it)));
            for child in listing.map_err(at(roots, &directory))?.into_iter().flatten() {
                let Some(child) = unless_gone(child).map_err(at(roots, &directory))? else { break };
                let name = [&directory, &b"/"[..], child.file_name().as_bytes()].concat();
                let found = unless_gone(child.metadata()).map_err(at(roots, &name))?;
                let Some(found) = found.filter(|it| !it.file_type().is_socket()) else { continue };
                let Some(entry) = Entry::new(&found) else {
                    report(Report::Skipped(display(roots, &name)));
                    continue;
                };
                if entry.kind == Kind::Directory {
                    pending.push(name.clone());
                } else if found.nlink() > 1 {
                    let inode = (position, found.dev(), found.ino());
                    inodes.entry(inode).or_default().push(name.clone());
                }
                scan.bytes += entry.size.min(found.blocks() * 512) / found.nlink().max(1);
                entries.push((name, entry));
            }
        }
    }
    scan.entries = entries.into_iter().collect();
    for mut names in inodes.into_values().filter(|it| it.len() > 1) {
        names.sort_unstable();
        let links = hashes::hash(&names.join(&0));
        for name in &names {
            scan.entries.entry(name.clone()).and_modify(|it| it.links = links);
        }
        scan.links.insert(links, names);
    }
    Ok(scan)
}

/// Returns a hash of everything about the entries except for their contents.
pub(crate) fn digest<'a>(entries: impl IntoIterator<Item = (&'a Name, &'a Entry)>) -> Hash {
    let (mut context, mut bytes) = (Context::new(&SHA256), Vec::new());
    for (name, Entry { kind, size, attributes, .. }) in entries {
        bytes.clear();
        bytes =
            postcard::to_extend(&(name.len(), kind, size, attributes), bytes).unwrap_or_default();
        bytes.extend_from_slice(name);
        context.update(&bytes);
    }
    hashes::finish(context)
}

/// Opens a file for reading. Returns `None` if it is gone, or is no file by now.
pub(crate) fn open(path: &Path) -> io::Result<Option<(File, Entry)>> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let opened = rustix::fs::open(path, flags, Mode::empty()).map_err(io::Error::from);
    let Some(file) = unless_gone(opened)?.map(File::from) else { return Ok(None) };
    Ok(Entry::new(&file.metadata()?).filter(|it| it.kind == Kind::File).map(|it| (file, it)))
}

/// Returns whether an extended attribute is copied. Labels of SELinux, for example, belong to a host.
pub(crate) fn is_copied(attribute: &[u8]) -> bool {
    attribute.starts_with(b"user.")
        || attribute.starts_with(b"system.posix_acl_")
        || attribute == b"security.capability"
}

/// Returns the names of the extended attributes that are copied. `buffer` has 64 KiB.
pub(crate) fn attribute_names(path: &Path, buffer: &mut [u8]) -> io::Result<Vec<Vec<u8>>> {
    let length = match rustix::fs::llistxattr(path, &mut *buffer) {
        Err(Errno::NOTSUP | Errno::NOENT | Errno::NOTDIR) => 0,
        length => length?,
    };
    let names = buffer[..length].split(|it| *it == 0);
    Ok(names.filter(|it| is_copied(it)).map(<[u8]>::to_vec).collect())
}

pub(crate) fn extended_attributes(
    path: &Path,
    buffer: &mut [u8],
) -> io::Result<ExtendedAttributes> {
    let mut all = Vec::new();
    for name in attribute_names(path, buffer)? {
        match rustix::fs::lgetxattr(path, &name[..], &mut *buffer) {
            Err(Errno::NODATA | Errno::NOENT | Errno::NOTDIR) => {}
            length => all.push((name, buffer[..length?].to_vec())),
        }
    }
    Ok(all)
}

pub(crate) fn sync(roots: &[Root]) -> io::Result<()> {
    roots.iter().try_for_each(|root| Ok(rustix::fs::syncfs(File::open(&root.path)?)?))
}

/// Returns the bytes that may still be written to the disk of a path.
pub(crate) fn spare_bytes(path: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(path)?;
    let reserve = (disk.f_blocks * disk.f_frsize / RESERVE.0).min(RESERVE.1);
    let has_inodes = disk.f_files == 0 || disk.f_favail > disk.f_files / RESERVE.0;
    Ok(if has_inodes { (disk.f_bavail * disk.f_frsize).saturating_sub(reserve) } else { 0 })
}

/// Keeps writes from filling a disk, without asking the kernel before each.
#[derive(Default)]
pub(crate) struct SpaceGuard(u64);

impl SpaceGuard {
    pub(crate) fn take(&mut self, path: &Path, bytes: usize) -> io::Result<()> {
        // An empty file takes up space too.
        let bytes = bytes as u64 + 4096;
        if self.0 < bytes {
            self.0 = spare_bytes(path)?.min(8 << 20);
        }
        self.0 = self.0.checked_sub(bytes).ok_or_else(no_space)?;
        Ok(())
    }
}

pub(crate) fn no_space() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "less than 5 % of the disk would be free")
}
