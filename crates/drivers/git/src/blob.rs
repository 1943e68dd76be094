//! Files of a commit that are read later, as a stream.
//!
//! libgit2 can only inflate a packed object as a whole, so large ones are read from their packfile here.
//! What is stored as a delta is left to libgit2, which had it in memory during the fetch anyway.

use std::{
    fs::{self, File},
    io::{self, BufReader, Cursor, Read, Seek as _, SeekFrom},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use flate2::bufread::ZlibDecoder;
use git2::Oid;

/// Smaller files are not worth a search of the packfiles.
const STREAMED_BYTES: u64 = 1 << 20;
/// The start of a pack index of version 2, and where its object IDs begin.
const INDEX_MAGIC: [u8; 8] = [0xff, b't', b'O', b'c', 0, 0, 0, 2];
const INDEX_IDS: u64 = 8 + 256 * 4;
/// The type of a packed file that is no delta.
const WHOLE_BLOB: u8 = 3;

/// A file of a commit whose content has not been read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blob {
    /// The path relative to the requested directory.
    pub path: String,
    /// The size in bytes.
    pub size: u64,
    /// Whether the file is executable.
    pub executable: bool,
    pub(crate) clone_dir: PathBuf,
    pub(crate) id: Oid,
}

impl Blob {
    /// Opens the content. The caller must have checked [`size`](Self::size).
    ///
    /// # Errors
    /// Fails if the clone no longer has it.
    pub fn open(&self) -> io::Result<Box<dyn Read + Send>> {
        if self.size > STREAMED_BYTES
            && let Some(packed) = self.open_packed()?
        {
            return Ok(Box::new(ZlibDecoder::new(packed).take(self.size)));
        }
        let repository = git2::Repository::open_bare(&self.clone_dir).map_err(io::Error::other)?;
        let bytes = repository.find_blob(self.id).map_err(io::Error::other)?.content().to_vec();
        Ok(Box::new(Cursor::new(bytes)))
    }

    /// Returns a packfile at the start of the compressed content, if one has it as a whole.
    fn open_packed(&self) -> io::Result<Option<BufReader<File>>> {
        for entry in fs::read_dir(self.clone_dir.join("objects/pack"))? {
            let index = entry?.path();
            if index.extension().is_none_or(|it| it != "idx") {
                continue;
            }
            let Some(offset) = find_offset(&index, self.id)? else { continue };

            let mut pack = BufReader::new(File::open(index.with_extension("pack"))?);
            pack.seek(SeekFrom::Start(offset))?;
            let mut byte = [0_u8];
            pack.read_exact(&mut byte)?;
            if (byte[0] >> 4) & 7 != WHOLE_BLOB {
                continue;
            }
            // The size follows, for as long as the high bit is set.
            while byte[0] & 0x80 != 0 {
                pack.read_exact(&mut byte)?;
            }
            return Ok(Some(pack));
        }
        Ok(None)
    }
}

/// Looks an object up in a pack index, which has these tables: the number of IDs up to each first byte, the
/// IDs, their checksums, their offsets, and the offsets above 2 GiB.
fn find_offset(index: &Path, id: Oid) -> io::Result<Option<u64>> {
    let index = File::open(index)?;
    if bytes_at::<8>(&index, 0)? != INDEX_MAGIC {
        return Ok(None);
    }
    let number = |at: u64| bytes_at(&index, at).map(|it| u64::from(u32::from_be_bytes(it)));
    let (first_byte, count) = (u64::from(id.as_bytes()[0]), number(INDEX_IDS - 4)?);
    let start = if first_byte == 0 { 0 } else { number(4 + 4 * first_byte)? };

    for position in start..number(8 + 4 * first_byte)? {
        if bytes_at::<20>(&index, INDEX_IDS + 20 * position)?.as_slice() != id.as_bytes() {
            continue;
        }
        let offset = number(INDEX_IDS + 24 * count + 4 * position)?;
        return Ok(Some(match offset.checked_sub(1 << 31) {
            Some(far) => u64::from_be_bytes(bytes_at(&index, INDEX_IDS + 28 * count + 8 * far)?),
            None => offset,
        }));
    }
    Ok(None)
}

fn bytes_at<const N: usize>(file: &File, offset: u64) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact_at(&mut bytes, offset)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_packed_file_is_streamed_and_a_loose_one_is_found_too() {
        let dir = tempfile::tempdir().unwrap();
        let repository = git2::Repository::init_bare(dir.path()).unwrap();
        let content: Vec<u8> = (0..2_u32 << 20).map(|it| (it % 251) as u8).collect();
        let blob = Blob {
            path: "dump".to_owned(),
            size: content.len() as u64,
            executable: false,
            clone_dir: dir.path().to_owned(),
            id: repository.blob(&content).unwrap(),
        };
        let is_read = || {
            let mut bytes = Vec::new();
            blob.open().unwrap().read_to_end(&mut bytes).unwrap();
            bytes == content
        };
        assert!(blob.open_packed().unwrap().is_none() && is_read());

        let (mut builder, mut pack) = (repository.packbuilder().unwrap(), git2::Buf::new());
        for other in 0..600_u32 {
            builder.insert_object(repository.blob(&other.to_be_bytes()).unwrap(), None).unwrap();
        }
        builder.insert_object(blob.id, None).unwrap();
        builder.write_buf(&mut pack).unwrap();
        let objects = repository.odb().unwrap();
        let mut writer = objects.packwriter().unwrap();
        writer.write_all(&pack).unwrap();
        writer.commit().unwrap();
        assert!(blob.open_packed().unwrap().is_some() && is_read());
    }
}
