//! Event history, stored in append-only files next to sled.
//!
//! History is appended at the end, compacted from the start and never modified. Append-only files
//! with an in-memory index are much cheaper for this than sled. A file begins with [`MAGIC`]. A
//! record consists of key length, value length, checksum, key and value. Numbers are little-endian.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use smr_state::{HISTORY_END, HISTORY_START, View, Visitor};

use super::{fault::Fault, queue_map::QueueMap};
use crate::dir::{create_dir, create_file};

/// Size at which a new file is started.
const FILE_BYTES: u64 = 1024 * 1024;
/// First bytes of a file, with the version of its format.
const MAGIC: &[u8; 8] = b"smrpast\x01";
/// Size of a record's header.
const RECORD_HEADER_BYTES: usize = 9;

/// A history storage key: a prefix byte, the revision and the position within the revision.
type Key = [u8; 13];

/// Returns whether a storage key belongs to history.
pub(super) fn is_history_key(key: &[u8]) -> bool {
    (HISTORY_START..HISTORY_END).contains(&key)
}

/// The location of a value.
#[derive(Debug, Clone, Copy)]
pub(super) struct ValueLocation {
    sequence: u64,
    offset: u64,
    length: u32,
    checksum: u32,
}

/// Appended entries that [`HistoryIndex::insert_all`] has yet to make visible.
pub(super) type Appended = Vec<(Key, ValueLocation)>;

/// Obsolete files, whose removal is deferred because it is slow.
#[derive(Debug, Default)]
#[must_use]
pub(super) struct ObsoleteFiles(Vec<PathBuf>);

impl ObsoleteFiles {
    /// Removes the files. The next start cleans up any that remain.
    pub(super) fn remove(self) {
        for path in self.0 {
            if let Err(error) = fs::remove_file(&path) {
                tracing::warn!(error = %error, file = %path.display(), "cannot remove an old history file");
            }
        }
    }
}

/// A history file and its number of live values.
#[derive(Debug, Default)]
struct HistoryFile {
    live: usize,
}

/// The in-memory index of the history files.
#[derive(Debug, Default)]
pub(super) struct HistoryIndex {
    dir: PathBuf,
    files: BTreeMap<u64, HistoryFile>,
    locations: QueueMap<Key, ValueLocation>,
    /// The most recently read file. Only one is kept open, because there may be more files than the
    /// descriptor limit allows.
    open_file: Mutex<Option<(u64, Arc<File>)>>,
}

/// Appends to the newest file.
#[derive(Debug)]
pub(super) struct Writer {
    dir: PathBuf,
    sequence: u64,
    file: File,
    bytes: u64,
}

impl HistoryIndex {
    /// Loads the index from `dir`, creating the directory if needed. `is_live` selects the live
    /// storage keys: newer ones will be rewritten on replay, and older ones are compacted.
    pub(super) fn open(
        dir: PathBuf,
        is_live: impl Fn(&[u8]) -> bool,
    ) -> Result<(Self, Writer), Fault> {
        create_dir(&dir).map_err(fault)?;
        let mut sequences = Vec::new();
        for entry in fs::read_dir(&dir).map_err(fault)? {
            let name = entry.map_err(fault)?.file_name();
            sequences.extend(name.to_str().and_then(|name| name.parse::<u64>().ok()));
        }
        sequences.sort_unstable();
        let mut index = Self { dir: dir.clone(), ..Self::default() };
        for &sequence in &sequences {
            index.load_file(sequence, &is_live)?;
        }
        let writer = Writer::start(dir, sequences.last().map_or(1, |last| last + 1))?;
        index.take_obsolete(&writer).remove();
        Ok((index, writer))
    }

    fn load_file(&mut self, sequence: u64, is_live: &impl Fn(&[u8]) -> bool) -> Result<(), Fault> {
        let path = path(&self.dir, sequence);
        let bytes = fs::read(&path).map_err(fault)?;
        self.files.entry(sequence).or_default();
        if !bytes.starts_with(MAGIC) {
            return if MAGIC.starts_with(&bytes) { Ok(()) } else { Err(Fault::Marker) };
        }
        let mut at = MAGIC.len();
        // An incomplete record was being written when the process died.
        while let Some((key, location)) = read_record(&bytes, at, sequence) {
            at = location.offset as usize + location.length as usize;
            if is_live(&key) {
                self.insert(key, location);
            }
        }
        Ok(())
    }

    /// Makes appended entries visible to readers.
    pub(super) fn insert_all(&mut self, appended: Appended) {
        for (key, location) in appended {
            self.insert(key, location);
        }
    }

    fn insert(&mut self, key: Key, location: ValueLocation) {
        self.files.entry(location.sequence).or_default().live += 1;
        if let Some(old) = self.locations.insert(key, location) {
            self.release(old);
        }
    }

    /// Removes one value from the index.
    pub(super) fn remove(&mut self, key: &[u8]) {
        if let Some(old) = self.locations.remove(key) {
            self.release(old);
        }
    }

    fn release(&mut self, location: ValueLocation) {
        if let Some(file) = self.files.get_mut(&location.sequence) {
            file.live -= 1;
        }
    }

    /// Drops files without live values from the index and returns them for removal.
    pub(super) fn take_obsolete(&mut self, writer: &Writer) -> ObsoleteFiles {
        self.files.entry(writer.sequence).or_default();
        let dir = &self.dir;
        let mut obsolete = ObsoleteFiles::default();
        let mut open = self.open_file.lock().unwrap_or_else(PoisonError::into_inner);
        self.files.retain(|sequence, file| {
            let keep = file.live > 0 || *sequence == writer.sequence;
            if !keep {
                // An open file would keep its disk space.
                open.take_if(|(open, _)| open == sequence);
                obsolete.0.push(path(dir, *sequence));
            }
            keep
        });
        obsolete
    }

    /// Returns whether history covers every revision after `compacted` up to `newest`. Revision 1
    /// is the empty keyspace and has no events.
    pub(super) fn is_complete(&self, compacted: u64, newest: u64) -> bool {
        let mut seen = compacted.max(1);
        for found in self.locations.keys().map(|key| revision(key)) {
            match found {
                Some(found) if found == seen + 1 => seen = found,
                Some(found) if found == seen && seen > compacted.max(1) => {}
                _ => return false,
            }
        }
        seen == newest.max(1)
    }

    /// Returns the number of values.
    pub(super) fn count(&self) -> u64 {
        self.locations.len() as u64
    }

    /// Returns the number of values after applying `changes`.
    pub(super) fn count_after<'a>(
        &self,
        changes: impl Iterator<Item = (&'a Vec<u8>, &'a Option<Vec<u8>>)>,
    ) -> u64 {
        changes.fold(self.count(), |count, (key, change)| {
            match (self.locations.get(key).is_some(), change) {
                (false, Some(_)) => count + 1,
                (true, None) => count - 1,
                _ => count,
            }
        })
    }

    fn read(&self, key: &[u8], location: ValueLocation) -> Result<Vec<u8>, Fault> {
        let mut value = vec![0; location.length as usize];
        let file = self.file(location.sequence).map_err(fault)?;
        file.read_exact_at(&mut value, location.offset).map_err(fault)?;
        if checksum(key, &value) == location.checksum { Ok(value) } else { Err(damaged(key)) }
    }

    fn file(&self, sequence: u64) -> io::Result<Arc<File>> {
        let mut open = self.open_file.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, file)) = open.as_ref().filter(|(open, _)| *open == sequence) {
            return Ok(Arc::clone(file));
        }
        let file = Arc::new(File::open(path(&self.dir, sequence))?);
        *open = Some((sequence, Arc::clone(&file)));
        Ok(file)
    }
}

impl View for HistoryIndex {
    type Error = Fault;

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        self.locations.get(key).map(|location| self.read(key, *location)).transpose()
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visitor<'_>) -> Result<(), Fault> {
        for (key, location) in self.locations.range(start, end) {
            if visit(key, &self.read(key, *location)?).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn keys(&self, start: &[u8], end: &[u8]) -> Result<BTreeSet<Vec<u8>>, Fault> {
        Ok(self.locations.range(start, end).map(|(key, _)| key.to_vec()).collect())
    }
}

impl Writer {
    fn start(dir: PathBuf, sequence: u64) -> Result<Self, Fault> {
        let path = path(&dir, sequence);
        let created =
            create_file(&path, true).and_then(|file| file.write_all_at(MAGIC, 0).map(|()| file));
        let file = created.inspect_err(|_| {
            // The disk may be full: do not leave an empty file behind.
            let _ = fs::remove_file(&path);
        });
        Ok(Self { dir, sequence, file: file.map_err(fault)?, bytes: MAGIC.len() as u64 })
    }

    /// Appends values, in one write, to the newest file or to a new one.
    pub(super) fn append<'a>(
        &mut self,
        entries: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<Appended, Fault> {
        if self.bytes >= FILE_BYTES {
            *self = Self::start(self.dir.clone(), self.sequence + 1)?;
        }
        let mut records = Vec::new();
        let mut appended = Vec::new();
        for (key, value) in entries {
            let name = Key::try_from(key).map_err(|_| damaged(key))?;
            let checksum = checksum(key, value);
            records.push(key.len() as u8);
            records.extend_from_slice(&(value.len() as u32).to_le_bytes());
            records.extend_from_slice(&checksum.to_le_bytes());
            records.extend_from_slice(key);
            let offset = self.bytes + records.len() as u64;
            records.extend_from_slice(value);
            let length = value.len() as u32;
            let location = ValueLocation { sequence: self.sequence, offset, length, checksum };
            appended.push((name, location));
        }
        self.file.write_all_at(&records, self.bytes).map_err(fault)?;
        self.bytes += records.len() as u64;
        Ok(appended)
    }
}

fn read_record(bytes: &[u8], at: usize, sequence: u64) -> Option<(Key, ValueLocation)> {
    let head = bytes.get(at..at + RECORD_HEADER_BYTES)?;
    let key_end = at + RECORD_HEADER_BYTES + usize::from(head[0]);
    let length = u32::from_le_bytes(head[1..5].try_into().ok()?);
    let sum = u32::from_le_bytes(head[5..9].try_into().ok()?);
    let key = bytes.get(at + RECORD_HEADER_BYTES..key_end)?;
    let value = bytes.get(key_end..key_end.checked_add(length as usize)?)?;
    let location = ValueLocation { sequence, offset: key_end as u64, length, checksum: sum };
    let is_valid = is_history_key(key) && checksum(key, value) == sum;
    Some((key.try_into().ok().filter(|_| is_valid)?, location))
}

/// Returns the revision in a history storage key.
pub(super) fn revision(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.get(1..9)?.try_into().ok()?))
}

fn checksum(key: &[u8], value: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(key);
    hasher.update(value);
    hasher.finalize()
}

fn path(dir: &Path, sequence: u64) -> PathBuf {
    dir.join(format!("{sequence:020}"))
}

fn damaged(key: &[u8]) -> Fault {
    Fault::Corrupt { key: key.escape_ascii().to_string() }
}

fn fault(error: io::Error) -> Fault {
    Fault::Sled { source: sled::Error::Io(error) }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use super::*;

    fn key(revision: u64) -> Key {
        [&b"h"[..], &revision.to_be_bytes(), &[0; 4]].concat().try_into().unwrap()
    }

    fn append(
        past: &mut HistoryIndex,
        writer: &mut Writer,
        revisions: std::ops::Range<u64>,
        bytes: usize,
    ) {
        let entries: Vec<_> = revisions.map(|it| (key(it), vec![it as u8; bytes])).collect();
        let entries = entries.iter().map(|(key, value)| (key.as_slice(), value.as_slice()));
        let appended = writer.append(entries).unwrap();
        past.insert_all(appended);
        past.take_obsolete(writer).remove();
    }

    fn found(past: &HistoryIndex) -> Vec<u64> {
        let mut found = Vec::new();
        let scanned = past.scan(HISTORY_START, HISTORY_END, &mut |key, value| {
            let revision = revision(key).unwrap();
            assert!(value.iter().all(|byte| *byte == revision as u8));
            found.push(revision);
            ControlFlow::Continue(())
        });
        scanned.unwrap();
        found
    }

    #[test]
    fn history_is_read_back_and_unused_files_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let (mut past, mut writer) = HistoryIndex::open(dir.path().to_owned(), |_| true).unwrap();
        for from in (2..40).step_by(2) {
            append(&mut past, &mut writer, from..from + 2, 200_000);
        }
        assert!(past.is_complete(0, 39) && !past.is_complete(0, 40));
        assert_eq!(found(&past), (2..40).collect::<Vec<_>>());
        let files = past.files.len();
        assert!(files > 3, "{files}");
        (2..30).for_each(|it| past.remove(&key(it)));
        append(&mut past, &mut writer, 40..41, 1);
        assert!(past.files.len() < files);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), past.files.len());
        assert!(past.is_complete(29, 40) && !past.is_complete(28, 40) && !past.is_complete(30, 40));

        drop((past, writer));
        let wanted = |key: &[u8]| revision(key).is_some_and(|it| it > 31 && it < 40);
        let (past, _) = HistoryIndex::open(dir.path().to_owned(), wanted).unwrap();
        assert_eq!(found(&past), (32..40).collect::<Vec<_>>());
        assert_eq!(past.get(&key(33)).unwrap(), Some(vec![33; 200_000]));
        assert_eq!(past.get(&key(31)).unwrap(), None);
    }

    #[test]
    fn a_torn_end_is_left_out_and_damage_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let (mut past, mut writer) = HistoryIndex::open(dir.path().to_owned(), |_| true).unwrap();
        append(&mut past, &mut writer, 2..5, 100);
        writer.file.write_all_at(&[0], past.locations.get(&key(3)).unwrap().offset).unwrap();
        assert!(matches!(past.get(&key(3)), Err(Fault::Corrupt { .. })));
        assert!(past.get(&key(2)).is_ok());
        drop((past, writer));
        let (past, _) = HistoryIndex::open(dir.path().to_owned(), |_| true).unwrap();
        assert_eq!(found(&past), [2]);
        assert!(!past.is_complete(1, 4), "the store rebuilds it");
    }

    #[test]
    fn gaps_are_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let (mut past, mut writer) = HistoryIndex::open(dir.path().to_owned(), |_| true).unwrap();
        assert!(past.is_complete(7, 7), "all of it was dropped");
        append(&mut past, &mut writer, 5..8, 1);
        assert!(past.is_complete(4, 7));
        past.remove(&key(6));
        assert!(!past.is_complete(4, 7));
    }
}
