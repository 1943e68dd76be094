//! Applies frames to the trees. Nothing else writes to them, so what was checked stays true.

use std::{
    ffi::OsStr,
    fs::{self, File, Permissions},
    io,
    os::unix::{
        ffi::OsStrExt as _,
        fs::{FileExt as _, OpenOptionsExt as _, PermissionsExt as _, lchown, symlink},
    },
    path::PathBuf,
};

use rustix::fs::{
    Advice, AtFlags, CWD, FallocateFlags, FileType, Mode, Timespec, Timestamps, XattrFlags,
};

use crate::{
    Root,
    frame::{Frame, malformed},
    hashes::BLOCK_BYTES,
    remove,
    space::{Measure, SpaceGuard},
    tree::{self, Attributes, ExtendedAttributes, Kind, Name},
};

/// How much of a file is handed to the disk at once.
const WRITEBACK_BYTES: u64 = 8 << 20;

pub(crate) struct Writer<'a> {
    roots: &'a [Root],
    /// A name that is a directory, as are all above it.
    checked: Name,
    /// The last file, with its name and size.
    file: Option<(File, Name, u64)>,
    /// For each root, if the reserve applies.
    space: Vec<SpaceGuard<'a>>,
    buffer: Vec<u8>,
}

/// Returns the lengths of the names between a root and `name`, except for `checked` and those above it.
/// Checking all of them for each entry would take cubic time in a deep tree.
pub(crate) fn unchecked_ancestors(name: &[u8], checked: &[u8]) -> Vec<usize> {
    let shared = name.iter().zip(checked.iter().chain(b"/")).take_while(|(a, b)| a == b).count();
    let root = name.iter().position(|it| *it == b'/').unwrap_or(name.len());
    (shared.max(root + 1)..name.len()).filter(|at| name[*at] == b'/').collect()
}

impl<'a> Writer<'a> {
    /// Without `measure`, it writes until a disk is full.
    pub(crate) fn new(roots: &'a [Root], measure: Option<Measure<'a>>) -> Self {
        let guard = |root: &'a Root| Some(SpaceGuard::new(&root.path, measure?));
        let space = roots.iter().filter_map(guard).collect();
        Self { roots, checked: Name::new(), file: None, space, buffer: vec![0; 64 << 10] }
    }

    pub(crate) fn apply(&mut self, frame: &Frame, data: &[u8]) -> io::Result<()> {
        let (name, result) = match frame {
            Frame::Remove(name) => (name, self.replaceable(name).and_then(|it| remove(&it))),
            Frame::Create(name, kind, size) => (name, self.create(name, *kind, *size, data)),
            Frame::Link { name, to } => (name, self.link(name, to)),
            Frame::Attributes(name, plain, extended) => (name, self.set(name, plain, extended)),
            Frame::Data(offset) => return self.write(*offset, data.len() as u64, Some(data)),
            Frame::Hole(offset, length) => return self.write(*offset, u64::from(*length), None),
            _ => return Err(malformed("a frame does not belong in a pass")),
        };
        result.map_err(tree::at(self.roots, name))
    }

    fn take_space(&mut self, name: &[u8], bytes: usize) -> io::Result<()> {
        let position = tree::position(self.roots, name)?;
        self.space.get_mut(position).map_or(Ok(()), |it| it.take(bytes))
    }

    /// Returns the path of a name, once all above it are directories and so no symbolic links. When a
    /// journal is applied again, a later frame may have replaced one.
    fn resolve(&mut self, name: &[u8]) -> io::Result<PathBuf> {
        let path = tree::path(self.roots, name)?;
        let Some(parent) = tree::parent(name).filter(|it| **it != self.checked) else {
            return Ok(path);
        };
        for end in unchecked_ancestors(name, &self.checked) {
            let directory = tree::path(self.roots, &name[..end])?;
            if !fs::symlink_metadata(&directory).is_ok_and(|it| it.is_dir()) {
                self.take_space(name, 0)?;
                remove(&directory)?;
                fs::create_dir(&directory)?;
            }
        }
        self.checked = parent.to_vec();
        Ok(path)
    }

    fn replaceable(&mut self, name: &[u8]) -> io::Result<PathBuf> {
        tree::parent(name).ok_or_else(|| malformed("it would replace a root"))?;
        self.resolve(name)
    }

    fn create(&mut self, name: &Name, kind: Kind, size: u64, target: &[u8]) -> io::Result<()> {
        let path = self.replaceable(name)?;
        self.take_space(name, 0)?;
        match (kind, fs::symlink_metadata(&path)) {
            (Kind::Directory, Ok(found)) if found.is_dir() => return Ok(()),
            (Kind::File, Ok(found)) if found.is_file() => {}
            (_, Ok(_)) => remove(&path)?,
            (_, Err(error)) if error.kind() == io::ErrorKind::NotFound => {}
            (_, Err(error)) => return Err(error),
        }
        match kind {
            Kind::Directory => fs::create_dir(path),
            Kind::Symlink => symlink(OsStr::from_bytes(target), path),
            Kind::Fifo => Ok(rustix::fs::mknodat(CWD, path, FileType::Fifo, Mode::empty(), 0)?),
            Kind::File => {
                let file = File::options()
                    .write(true)
                    .create(true)
                    .truncate(false)
                    .mode(0o600)
                    .open(path)?;
                file.set_len(size)?;
                self.file = Some((file, name.clone(), size));
                Ok(())
            }
        }
    }

    fn link(&mut self, name: &[u8], to: &[u8]) -> io::Result<()> {
        self.take_space(name, 0)?;
        let (existing, path) = (self.replaceable(to)?, self.replaceable(name)?);
        remove(&path)?;
        Ok(rustix::fs::linkat(CWD, existing, CWD, path, AtFlags::empty())?)
    }

    fn write(&mut self, offset: u64, length: u64, data: Option<&[u8]>) -> io::Result<()> {
        let (file, name, size) = self.file.take().ok_or_else(|| malformed("data has no file"))?;
        if length > BLOCK_BYTES || offset.saturating_add(length) > size {
            return Err(malformed("a block is outside its file"));
        }
        let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let written = self.take_space(&name, length as usize).and_then(|()| match data {
            Some(data) => file.write_all_at(data, offset),
            None => rustix::fs::fallocate(&file, punch, offset, length)
                .or_else(|_| file.write_all_at(&vec![0; length as usize], offset)),
        });
        written.map_err(tree::at(self.roots, &name))?;
        if (offset + length).is_multiple_of(WRITEBACK_BYTES) && length > 0 {
            // This starts to write dirty pages, and leaves them cached. The final sync then has little left.
            let (start, length) =
                (offset + length - WRITEBACK_BYTES, WRITEBACK_BYTES.try_into().ok());
            let _ = rustix::fs::fadvise(&file, start, length, Advice::DontNeed);
        }
        self.file = Some((file, name, size));
        Ok(())
    }

    /// A change of the owner clears setuid bits and capabilities, so it comes first.
    fn set(
        &mut self,
        name: &[u8],
        plain: &Attributes,
        extended: &ExtendedAttributes,
    ) -> io::Result<()> {
        let path = self.resolve(name)?;
        let is_symlink = fs::symlink_metadata(&path)?.is_symlink();
        lchown(&path, Some(plain.owner.0), Some(plain.owner.1))?;
        // A new entry inherits the default ACL of its directory.
        for attribute in tree::attribute_names(&path, &mut self.buffer)? {
            rustix::fs::lremovexattr(&path, &attribute[..])?;
        }
        for (attribute, value) in extended.iter().filter(|it| tree::is_copied(&it.0)) {
            self.take_space(name, value.len())?;
            rustix::fs::lsetxattr(&path, &attribute[..], value, XattrFlags::empty())?;
        }
        if !is_symlink {
            fs::set_permissions(&path, Permissions::from_mode(plain.mode & 0o7777))?;
        }
        let time = Timespec { tv_sec: plain.modified.0, tv_nsec: plain.modified.1 as _ };
        let times = Timestamps { last_access: time, last_modification: time };
        Ok(rustix::fs::utimensat(CWD, &path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }
}
