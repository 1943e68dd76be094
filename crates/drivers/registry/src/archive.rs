//! Reproducible compressed archives of a pack's files.

mod bad_archive;
mod unpack;
mod zip;

use std::{
    fs::{self, File},
    io::{self, Read as _, Write},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use flate2::{Compression, write::GzEncoder};
use sha2::{Digest as _, Sha256};
use tar::{Builder, EntryType, Header};

pub(crate) use self::unpack::{list, read, unpack_layer};
pub use self::{
    bad_archive::BadArchive,
    unpack::{Access, PackedFile, is_archive, unpack},
};
use crate::{Error, FILE_LIMIT, PACK_LIMIT, UNPACKED_LIMIT, digest::Digest};

/// The archive of a pack.
#[derive(Debug)]
pub(crate) struct Layer {
    /// The compressed archive.
    pub compressed: Vec<u8>,
    /// The digest of the uncompressed archive.
    pub uncompressed: Digest,
}

/// Archives a directory in sorted order, omitting timestamps, owners and hidden files.
pub(crate) fn pack(dir: &Path) -> Result<Layer, Error> {
    let mut found = Vec::new();
    collect_entries(dir, Path::new(""), &mut found)?;
    if found.iter().filter(|it| !it.is_directory).count() > FILE_LIMIT {
        return Err(Error::TooManyFiles { dir: dir.to_owned() });
    }
    let too_large =
        |limit| Error::TooLarge { what: format!("the pack `{}`", dir.display()), limit };
    let packed = |source| Error::Read { path: dir.to_owned(), source };
    let encoder = GzEncoder::new(Vec::new(), Compression::best());
    let mut archive = Builder::new(HashingWriter { inner: encoder, hasher: Sha256::new() });
    let mut total = 0;
    for PackEntry { path, is_directory } in found {
        let source = dir.join(&path);
        let failed = |err| Error::Read { path: source.clone(), source: err };
        let mut header = Header::new_gnu();
        header.set_mtime(0);
        header.set_uid(0);
        header.set_gid(0);
        let mut contents = Vec::new();
        if is_directory {
            header.set_entry_type(EntryType::Directory);
            header.set_mode(0o755);
        } else {
            let file = File::open(&source).map_err(failed)?;
            let mode = file.metadata().map_err(failed)?.permissions().mode();
            header.set_mode(if mode & 0o100 == 0 { 0o644 } else { 0o755 });
            file.take(UNPACKED_LIMIT + 1 - total).read_to_end(&mut contents).map_err(failed)?;
            total += contents.len() as u64;
            if total > UNPACKED_LIMIT {
                return Err(too_large(UNPACKED_LIMIT));
            }
        }
        header.set_size(contents.len() as u64);
        archive.append_data(&mut header, &path, contents.as_slice()).map_err(packed)?;
    }
    let HashingWriter { inner, hasher } = archive.into_inner().map_err(packed)?;
    let compressed = inner.finish().map_err(packed)?;
    if compressed.len() as u64 > PACK_LIMIT {
        return Err(too_large(PACK_LIMIT));
    }
    Ok(Layer { compressed, uncompressed: Digest::from_hasher(hasher) })
}

/// A directory entry with its relative path.
struct PackEntry {
    path: PathBuf,
    is_directory: bool,
}

/// Collects the entries of a pack, each directory before its contents. Like Git, skips directories
/// without files.
fn collect_entries(root: &Path, below: &Path, found: &mut Vec<PackEntry>) -> Result<(), Error> {
    let dir = root.join(below);
    let failed = |source| Error::Read { path: dir.clone(), source };
    let entries = fs::read_dir(&dir).map_err(failed)?;
    let mut entries = entries.collect::<Result<Vec<_>, _>>().map_err(failed)?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let name = entry.file_name();
        if name.as_encoded_bytes().starts_with(b".") {
            continue;
        }
        let path = below.join(name);
        let kind = entry.file_type().map_err(failed)?;
        if kind.is_dir() {
            let before = found.len();
            found.push(PackEntry { path: path.clone(), is_directory: true });
            collect_entries(root, &path, found)?;
            found.truncate(if found.len() == before + 1 { before } else { found.len() });
        } else if kind.is_file() {
            found.push(PackEntry { path, is_directory: false });
        } else {
            return Err(Error::NotAFile { path: entry.path() });
        }
        // The list includes directories, so allow twice the limit. Files are counted later.
        if found.len() > 2 * FILE_LIMIT {
            return Err(Error::TooManyFiles { dir: root.to_owned() });
        }
    }
    Ok(())
}

/// A writer that hashes the bytes it forwards.
struct HashingWriter<W> {
    inner: W,
    hasher: Sha256,
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.hasher.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests;
