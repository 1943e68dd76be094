//! The hashes of a file's blocks. Only the first page is in memory, so a file's size costs none.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use ring::digest::{Context, SHA256};
use rustix::{fs::SeekFrom, io::Errno};

pub(crate) const BLOCK_BYTES: u64 = 64 << 10;
pub(crate) const PAGE_BLOCKS: usize = 64;
pub(crate) const PAGE_BYTES: u64 = BLOCK_BYTES * PAGE_BLOCKS as u64;

/// The first half of a BLAKE3 for a block, and of a SHA-256 for everything else.
pub(crate) type Hash = [u8; 16];
/// Stands for a block of zeros, and for one beyond the end of its file.
pub(crate) const ZEROS: Hash = [0; 16];
pub(crate) type Page = [Hash; PAGE_BLOCKS];

pub(crate) fn finish(context: Context) -> Hash {
    context.finish().as_ref().first_chunk().copied().unwrap_or_default()
}

pub(crate) fn hash(bytes: &[u8]) -> Hash {
    let mut context = Context::new(&SHA256);
    context.update(bytes);
    finish(context)
}

/// Returns a page without the zeros at its end.
pub(crate) fn trimmed(page: &Page) -> &[Hash] {
    &page[..page.iter().rposition(|it| *it != ZEROS).map_or(0, |last| last + 1)]
}

pub(crate) fn padded(hashes: &[Hash]) -> Page {
    std::array::from_fn(|at| hashes.get(at).copied().unwrap_or(ZEROS))
}

/// Reads the blocks of a file in order, without reading its holes.
pub(crate) struct Blocks<'a> {
    pub(crate) file: &'a File,
    pub(crate) size: u64,
    /// There are only zeros before this offset.
    pub(crate) next_data: u64,
}

impl Blocks<'_> {
    /// Returns the hash of the block at `offset`, and its bytes unless they are zeros. A file that has
    /// shrunk counts as padded with zeros.
    pub(crate) fn read<'b>(
        &mut self,
        offset: u64,
        buffer: &'b mut [u8],
    ) -> io::Result<(Hash, &'b [u8])> {
        let block = &mut buffer[..BLOCK_BYTES.min(self.size - offset) as usize];
        let end = offset + block.len() as u64;
        if end <= self.next_data {
            return Ok((ZEROS, &[]));
        }
        let mut filled = 0;
        while filled < block.len() {
            match self.file.read_at(&mut block[filled..], offset + filled as u64)? {
                0 => break,
                count => filled += count,
            }
        }
        block[filled..].fill(0);
        static EMPTY: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];
        if *block != EMPTY[..block.len()] {
            let hash = blake3::hash(block).as_bytes().first_chunk().copied();
            return Ok((hash.unwrap_or_default(), block));
        }
        self.next_data = match rustix::fs::seek(self.file, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => u64::MAX,
            found => found.unwrap_or(end),
        };
        Ok((ZEROS, &[]))
    }
}

/// The pages of one file after its first.
pub(crate) struct LaterPages(File);

impl LaterPages {
    pub(crate) fn path(directory: &Path, name: &[u8]) -> PathBuf {
        directory.join(hex::encode(hash(name)))
    }

    /// Opens them, and drops those of a file that is shorter than `size`.
    pub(crate) fn open(directory: &Path, name: &[u8], size: Option<u64>) -> io::Result<Self> {
        let mut options = File::options();
        let file = options.read(true).write(true).create(true).open(Self::path(directory, name))?;
        if let Some(size) = size {
            file.set_len(size.div_ceil(BLOCK_BYTES) * size_of::<Hash>() as u64)?;
        }
        Ok(Self(file))
    }

    pub(crate) fn read(&self, number: u64) -> io::Result<Page> {
        let mut page = [ZEROS; PAGE_BLOCKS];
        self.0.read_at(page.as_flattened_mut(), number * size_of::<Page>() as u64)?;
        Ok(page)
    }

    pub(crate) fn write(&self, number: u64, page: &Page) -> io::Result<()> {
        self.0.write_all_at(page.as_flattened(), number.saturating_mul(size_of::<Page>() as u64))
    }
}
