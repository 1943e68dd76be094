//! The stream between both ends: two lengths and a checksum, then a header and its data.

use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};

use crate::{
    hashes::Hash,
    tree::{Attributes, ExtendedAttributes, Kind, Name},
};

/// The largest header, and the most data after one.
pub(crate) const MAX_BYTES: usize = 1 << 20;
/// The two lengths and the checksum.
const PREFIX_BYTES: usize = 12;

/// Applying the frames of an update again, after any part of them, gives the same trees.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Frame {
    Remove(Name),
    /// Replaces what is there, except for a directory or file of the same kind. A file gets this size,
    /// and the data is the target of a symbolic link.
    Create(Name, Kind, u64),
    /// Has the data at this offset of the last file.
    Data(u64),
    /// An offset and a length of zeros in the last file.
    Hole(u64, u32),
    /// A new name for an entry that this pass has created.
    Link {
        name: Name,
        to: Name,
    },
    Attributes(Name, Attributes, ExtendedAttributes),
    /// Ends a pass, with the digest of the trees and the id of the update that it completes.
    End {
        digest: Hash,
        commit: Option<String>,
    },
    /// In a listing: an entry, and the hash of the names of its inode.
    Listed(Name, Kind, Hash),
    /// In a listing: a page of the hashes of the last file.
    Hashes(u64, Vec<Hash>),
    /// Ends a listing, with the number of bytes that the trees may have.
    Ready {
        is_current: bool,
        capacity: u64,
    },
    Failed(String),
}

pub(crate) fn malformed(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the stream is malformed: {what}"))
}

/// Only the frame with the extended attributes of an entry grows with the data.
pub(crate) fn too_many_attributes() -> io::Error {
    io::Error::other("its extended attributes take more than 1 MiB; remove some of them")
}

/// Returns the length of the complete frames at the start of a stream.
pub fn whole_frames(stream: &[u8]) -> usize {
    let length = |at: usize| Some(u32::from_le_bytes(*stream.get(at..)?.first_chunk()?) as usize);
    let next = |&start: &usize| {
        let end = start + PREFIX_BYTES + length(start)? + length(start + 4)?;
        (end <= stream.len()).then_some(end)
    };
    std::iter::successors(Some(0), next).last().unwrap_or_default()
}

/// Returns the frame that ends a listing which has failed. A broken stream would not tell the sender why.
pub fn failure_frame(why: &str) -> io::Result<Vec<u8>> {
    let mut frame = Vec::new();
    Frame::Failed(format!("{why:.1000}")).write(&[], &mut frame)?;
    Ok(frame)
}

fn checksum(header: &[u8], data: &[u8]) -> u32 {
    let mut sum = crc32fast::Hasher::new();
    sum.update(header);
    sum.update(data);
    sum.finalize()
}

impl Frame {
    pub(crate) fn write(&self, data: &[u8], output: &mut dyn Write) -> io::Result<()> {
        let header = postcard::to_vec(self).map_err(io::Error::other)?;
        if header.len() > MAX_BYTES {
            return Err(too_many_attributes());
        }
        let numbers = [header.len() as u32, data.len() as u32, checksum(&header, data)];
        output.write_all(numbers.map(u32::to_le_bytes).as_flattened())?;
        output.write_all(&header)?;
        output.write_all(data)
    }

    /// Returns the next frame and its data, or `None` if the stream ends before it is complete.
    pub(crate) fn read<'b>(
        input: &mut dyn Read,
        buffer: &'b mut Vec<u8>,
    ) -> io::Result<Option<(Self, &'b [u8])>> {
        let mut fill = |bytes: &mut [u8]| match input.read_exact(bytes) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            result => result.map(|()| true),
        };
        let mut numbers = [[0; 4]; 3];
        if !fill(numbers.as_flattened_mut())? {
            return Ok(None);
        }
        let [header, data, sum] = numbers.map(u32::from_le_bytes);
        let (header, data) = (header as usize, data as usize);
        if header.max(data) > MAX_BYTES {
            return Err(malformed("a frame is larger than 1 MiB"));
        }
        buffer.resize(buffer.len().max(header + data), 0);
        if !fill(&mut buffer[..header + data])? {
            return Ok(None);
        }
        let (header, data) = buffer[..header + data].split_at(header);
        if checksum(header, data) != sum {
            return Err(malformed("a checksum is wrong"));
        }
        let frame = postcard::from_bytes(header).map_err(|_| malformed("a frame is unknown"))?;
        Ok(Some((frame, data)))
    }
}

pub(crate) fn cut_off() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the stream was interrupted")
}
