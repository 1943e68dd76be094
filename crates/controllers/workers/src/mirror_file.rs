//! The file from which a worker starts while no manager is reachable: a log of frames.
//!
//! An outdated mirror would have the agent remove new containers and volumes. So a frame is synced
//! before it is applied, and a file that may lack one is deleted.
//!
//! ```text
//! "smrmir1\n" | id of the key for secrets (16) | { length (4) | CRC-32 (4) | frame } ...
//! ```

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use smr_pki::{ensure_private_dir, write_private};
use smr_projection::Frame;
use smr_store::Mirror;

use crate::protocol::encode_frame;

const MAGIC: &[u8] = b"smrmir1\n";
const KEY_ID_BYTES: usize = 16;
/// How much the log may grow, beyond the size of its first frame, before it is written anew.
const MIN_GROWTH_BYTES: usize = 1 << 20;

/// The mirror's directory, locked.
#[derive(Debug)]
pub struct MirrorFile {
    path: PathBuf,
    _lock: File,
    /// The open log, and how many more bytes it takes.
    log: Option<(File, usize)>,
}

impl MirrorFile {
    /// Creates and locks the directory.
    ///
    /// # Errors
    /// Fails if it cannot be written, or another process has it.
    pub fn open(dir: &Path) -> io::Result<Self> {
        ensure_private_dir(dir).map_err(io::Error::other)?;
        let lock = File::create(dir.join("lock"))?;
        lock.try_lock().map_err(|_| io::Error::other("another process has locked it"))?;
        Ok(Self { path: Self::rows_path(dir), _lock: lock, log: None })
    }

    /// Returns the file with the rows in a mirror's directory.
    pub fn rows_path(dir: &Path) -> PathBuf {
        dir.join("rows")
    }

    /// Fills a mirror, and returns the id of the key that its secrets are encrypted with. A damaged
    /// file leaves the mirror empty.
    pub fn load(&self, mirror: &Mirror) -> Option<String> {
        let bytes = fs::read(&self.path).ok()?;
        let Some((key_id, frames)) = parse(&bytes) else {
            tracing::warn!(path = %self.path.display(), "the mirror is damaged; waiting for a manager");
            return None;
        };
        for Frame { revision, puts, deletes, .. } in frames {
            mirror.apply(revision, puts, &deletes);
        }
        Some(key_id)
    }

    /// Syncs a frame that `mirror` has yet to apply. `is_first` starts a new file. Blocks.
    pub fn append(&mut self, frame: &Frame, mirror: &Mirror, key_id: &str, is_first: bool) {
        let record = record(frame);
        let log = self.log.take().filter(|(_, room)| !is_first && *room >= record.len());
        let written = match log {
            Some((mut file, room)) => file
                .write_all(&record)
                .and_then(|()| file.sync_data())
                .map(|()| (file, room - record.len())),
            None => self.rewrite(frame, mirror, key_id),
        };
        match written {
            Ok(log) => self.log = Some(log),
            Err(error) if fs::remove_file(&self.path).is_ok() => {
                tracing::warn!(%error, "cannot save the mirror; until it can, a start needs a manager");
            }
            Err(error) => tracing::debug!(%error, "cannot save the mirror"),
        }
    }

    fn rewrite(&self, frame: &Frame, mirror: &Mirror, key_id: &str) -> io::Result<(File, usize)> {
        let changed: std::collections::BTreeSet<&String> =
            frame.puts.iter().map(|kv| &kv.key).chain(&frame.deletes).collect();
        let mut puts = mirror.rows().kvs;
        puts.retain(|kv| !changed.contains(&kv.key));
        puts.extend(frame.puts.iter().cloned());
        let all = record(&Frame { revision: frame.revision, puts, ..Frame::default() });
        write_private(&self.path, &[MAGIC, key_id.as_bytes(), &all].concat())
            .map_err(io::Error::other)?;
        Ok((File::options().append(true).open(&self.path)?, all.len().max(MIN_GROWTH_BYTES)))
    }
}

fn record(frame: &Frame) -> Vec<u8> {
    let body = encode_frame(frame);
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
    [&length.to_be_bytes()[..], &crc32fast::hash(&body).to_be_bytes(), &body].concat()
}

/// Returns `None` for any damage, also a last record that is cut off: it cannot be told from one
/// with a damaged length.
fn parse(bytes: &[u8]) -> Option<(String, Vec<Frame>)> {
    let (key_id, mut rest) = bytes.strip_prefix(MAGIC)?.split_at_checked(KEY_ID_BYTES)?;
    let mut frames = Vec::new();
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk()?;
        let (checksum, after) = after.split_first_chunk()?;
        let (body, after) = after.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        (crc32fast::hash(body) == u32::from_be_bytes(*checksum)).then_some(())?;
        frames.push(postcard::from_bytes(body).ok()?);
        rest = after;
    }
    Some((String::from_utf8_lossy(key_id).into_owned(), frames))
}
