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
    frame::{MAX_BYTES, malformed, too_many_attributes},
    hashes::{self, Hash, ZEROS},
};

/// The longest path, a little below the kernel's `PATH_MAX`.
const MAX_NAME_BYTES: usize = 4000;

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
    let root = &roots[position(roots, name)?].path;
    if name.len() > MAX_NAME_BYTES {
        return Err(io::Error::other(format!("its path has more than {MAX_NAME_BYTES} bytes")));
    }
    let Some(below) = name.splitn(2, |it| *it == b'/').nth(1) else { return Ok(root.clone()) };
    if below.split(|it| *it == b'/').any(|part| matches!(part, b"" | b"." | b"..")) {
        return Err(malformed("a name leaves its directory"));
    }
    Ok(root.join(OsStr::from_bytes(below)))
}

/// Returns the position of the root of a name.
pub(crate) fn position(roots: &[Root], name: &[u8]) -> io::Result<usize> {
    let first = name.split(|it| *it == b'/').next().and_then(|it| str::from_utf8(it).ok());
    let position = first.and_then(|it| it.parse::<usize>().ok());
    position.filter(|it| *it < roots.len()).ok_or_else(|| malformed("a name has no root"))
}

pub(crate) fn parent(name: &[u8]) -> Option<&[u8]> {
    name.iter().rposition(|it| *it == b'/').map(|at| &name[..at])
}

fn display(roots: &[Root], name: &[u8]) -> String {
    let rest = &name[name.iter().position(|it| *it == b'/').unwrap_or(name.len())..];
    let root = position(roots, name).map_or("", |it| roots[it].name.as_str());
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
        postcard::to_extend(&(name.len(), kind, size, attributes), &mut bytes)
            .expect("numbers always serialize");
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
    let mut bytes = 0;
    for name in attribute_names(path, buffer)? {
        let length = match rustix::fs::lgetxattr(path, &name[..], &mut *buffer) {
            Err(Errno::NODATA | Errno::NOENT | Errno::NOTDIR) => continue,
            length => length?,
        };
        bytes += length;
        if bytes > MAX_BYTES {
            return Err(too_many_attributes());
        }
        all.push((name, buffer[..length].to_vec()));
    }
    Ok(all)
}

pub(crate) fn sync(roots: &[Root]) -> io::Result<()> {
    roots.iter().try_for_each(|root| Ok(rustix::fs::syncfs(File::open(&root.path)?)?))
}
