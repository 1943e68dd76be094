//! The backup file format: the store backup, a note about its origin, and a proof of authenticity.
//!
//! ```text
//! store backup (gzip) | note (JSON) | length of the note (4, big endian)
//!                     | SHA-256 of all before (32) | proof (64) | "smrbak2\n" (8)
//! ```
//!
//! The proof is an HMAC of the hash under the cluster's data key. The note may contain that key,
//! encrypted with a passphrase. Format 1 files consist of the store backup only.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read, Seek as _, SeekFrom, Write},
    path::Path,
};

use anyhow::{Context as _, bail, ensure};
use ring::digest::{Context as Hash, SHA256, SHA256_OUTPUT_LEN};
use serde::{Deserialize, Serialize};
use smr_pki::{DataKey, KeyLock, LockedKey, SecretString};

const MAGIC: &[u8; 8] = b"smrbak2\n";
const MAC_LEN: usize = 64;
/// Size of the trailer: hash, proof and magic.
const TRAILER_LEN: u64 = (SHA256_OUTPUT_LEN + MAC_LEN + MAGIC.len()) as u64;
/// Maximum size of a note. Real ones are a few hundred bytes.
const MAX_ORIGIN_BYTES: u32 = 64 << 10;
const BUFFER_BYTES: usize = 64 << 10;
/// The fingerprint label of the proof.
const MAC_LABEL: &str = "backup 2";

/// The origin of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BackupOrigin {
    /// Id of the cluster.
    pub(crate) cluster: String,
    /// Id of the node that made it.
    pub(crate) node: u64,
    /// Its name.
    pub(crate) name: String,
    /// That node's epoch, the number of times it had been started.
    pub(crate) epoch: u64,
    /// The encrypted data key, if a passphrase was given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<LockedKey>,
}

impl BackupOrigin {
    fn aad(&self) -> String {
        format!("backup of {}", self.cluster)
    }

    /// Encrypts the data key into the note.
    pub(crate) fn encrypt_key(&mut self, lock: &KeyLock, key: &DataKey) -> anyhow::Result<()> {
        self.key = Some(lock.encrypt(key, &self.aad())?);
        Ok(())
    }

    /// Decrypts the data key. Returns `None` if the backup was made without a passphrase.
    pub(crate) fn decrypt_key(&self, passphrase: &SecretString) -> anyhow::Result<Option<DataKey>> {
        let Some(locked) = &self.key else { return Ok(None) };
        Ok(Some(locked.decrypt(passphrase, &self.aad())?))
    }
}

/// A file that is complete and passes its checksum. Authenticating it requires the data key.
#[derive(Debug)]
pub(crate) struct CheckedBackup {
    /// `None` for a format 1 file.
    pub(crate) origin: Option<BackupOrigin>,
    hash: Vec<u8>,
    mac: Vec<u8>,
}

impl CheckedBackup {
    /// Returns whether the file was written with this data key and has not been modified.
    pub(crate) fn is_authentic(&self, key: &DataKey) -> bool {
        self.origin.is_some() && key.verifies(MAC_LABEL, &self.hash, &self.mac)
    }
}

/// Appends the note and the trailer to the store backup at `path`. Blocks.
pub(crate) fn finish(path: &Path, origin: &BackupOrigin, key: &DataKey) -> anyhow::Result<()> {
    let failed = || format!("cannot complete `{}`", path.display());
    let mut file = File::options().read(true).append(true).open(path).with_context(failed)?;
    let mut hash = Hash::new(&SHA256);
    let length = file.metadata().with_context(failed)?.len();
    copy_and_hash(&mut file, length, &mut hash, &mut io::sink()).with_context(failed)?;
    let text = serde_json::to_vec(origin).context("cannot write the backup metadata")?;
    let size = u32::try_from(text.len()).ok().filter(|size| *size <= MAX_ORIGIN_BYTES);
    let size = size.context("the backup metadata is too large")?.to_be_bytes();
    hash.update(&text);
    hash.update(&size);
    let hash = hash.finish();
    let mac = key.sign(MAC_LABEL, hash.as_ref());
    let end = [&text, &size[..], hash.as_ref(), mac.as_bytes(), MAGIC].concat();
    file.write_all(&end).and_then(|()| file.sync_all()).with_context(failed)
}

/// Reads the note without verifying it, to find out what to ask the user for. Returns `None` for
/// format 1.
pub(crate) fn peek_origin(path: &Path) -> anyhow::Result<Option<BackupOrigin>> {
    let mut file = open(path)?;
    let length = file.metadata()?.len();
    Ok(read_origin(&mut file, length)?.map(|(origin, _)| origin))
}

/// Reads `path` once and writes it to `copy`, so that the result also holds for the copy. Blocks.
pub(crate) fn read(path: &Path, copy: &mut impl Write) -> anyhow::Result<CheckedBackup> {
    let failed = || format!("cannot read or copy `{}`", path.display());
    let mut file = open(path)?;
    let length = file.metadata().with_context(failed)?.len();
    let Some((origin, body)) = read_origin(&mut file, length)? else {
        ensure!(ends_with_the_store(path)?, "the backup is truncated or corrupt; use another copy");
        file.seek(SeekFrom::Start(0)).with_context(failed)?;
        copy_and_hash(&mut file, length, &mut Hash::new(&SHA256), copy).with_context(failed)?;
        copy.flush().with_context(failed)?;
        return Ok(CheckedBackup { origin: None, hash: Vec::new(), mac: Vec::new() });
    };
    file.seek(SeekFrom::Start(0)).with_context(failed)?;
    let mut hash = Hash::new(&SHA256);
    copy_and_hash(&mut file, body, &mut hash, copy).with_context(failed)?;
    let mut tail = [0; TRAILER_LEN as usize];
    file.read_exact(&mut tail).with_context(failed)?;
    copy.write_all(&tail).and_then(|()| copy.flush()).with_context(failed)?;
    let (expected, rest) = tail.split_at(SHA256_OUTPUT_LEN);
    let hash = hash.finish().as_ref().to_vec();
    ensure!(hash == expected, "the backup is corrupt: checksum mismatch; use another copy");
    Ok(CheckedBackup { origin: Some(origin), hash, mac: rest[..MAC_LEN].to_vec() })
}

fn open(path: &Path) -> anyhow::Result<File> {
    File::open(path).with_context(|| format!("cannot open `{}`", path.display()))
}

/// Returns the note and the length of the hashed part, or `None` if the file has no trailer of this
/// format.
fn read_origin(file: &mut File, length: u64) -> anyhow::Result<Option<(BackupOrigin, u64)>> {
    let damaged = "the backup is corrupt: its metadata is unreadable; use another copy";
    let mut magic = [0; MAGIC.len()];
    let Some(hashed) = length.checked_sub(TRAILER_LEN).filter(|hashed| *hashed > 4) else {
        return Ok(None);
    };
    file.seek(SeekFrom::Start(length - MAGIC.len() as u64))?;
    file.read_exact(&mut magic)?;
    if magic != *MAGIC {
        return Ok(None);
    }
    let mut size = [0; 4];
    file.seek(SeekFrom::Start(hashed - 4))?;
    file.read_exact(&mut size)?;
    let size = u32::from_be_bytes(size);
    if size > MAX_ORIGIN_BYTES || u64::from(size) > hashed - 4 {
        bail!(damaged);
    }
    let mut text = vec![0; size as usize];
    file.seek(SeekFrom::Start(hashed - 4 - u64::from(size)))?;
    file.read_exact(&mut text)?;
    Ok(Some((serde_json::from_slice(&text).context(damaged)?, hashed)))
}

/// Returns whether the file ends with the store backup. Trailing data indicates a newer format with
/// a truncated or corrupt trailer.
fn ends_with_the_store(path: &Path) -> anyhow::Result<bool> {
    let mut stream = flate2::bufread::GzDecoder::new(BufReader::new(open(path)?));
    // Leave gzip errors to the store's verification, which reports them better.
    if io::copy(&mut stream, &mut io::sink()).is_err() {
        return Ok(true);
    }
    Ok(stream.into_inner().fill_buf()?.is_empty())
}

/// Copies and hashes exactly `length` bytes.
fn copy_and_hash(
    from: &mut impl Read,
    length: u64,
    hash: &mut Hash,
    to: &mut impl Write,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut left = length;
    while left > 0 {
        let limit = usize::try_from(left).map_or(BUFFER_BYTES, |left| left.min(BUFFER_BYTES));
        match from.read(&mut buffer[..limit])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => {
                hash.update(&buffer[..read]);
                to.write_all(&buffer[..read])?;
                left -= read as u64;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use std::path::PathBuf;

    use smr_pki::KdfCosts;

    use super::*;

    pub(crate) const CHEAP: KdfCosts = KdfCosts { memory_kib: 8, passes: 1 };

    pub(crate) fn phrase() -> SecretString {
        SecretString::from("correct horse battery".to_owned())
    }

    pub(crate) fn note() -> BackupOrigin {
        BackupOrigin { cluster: "c".into(), node: 3, name: "n3".into(), epoch: 7, key: None }
    }

    /// Writes a fake store backup; this module accepts any gzip stream.
    fn zipped(dir: &Path) -> PathBuf {
        let path = dir.join("b");
        let mut stream = flate2::write::GzEncoder::new(
            File::create(&path).unwrap(),
            flate2::Compression::fast(),
        );
        stream.write_all(&[7; 500]).unwrap();
        stream.finish().unwrap();
        path
    }

    #[test]
    fn any_changed_byte_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let path = zipped(dir.path());
        let key = DataKey::from_bytes(&[7; 32]);
        finish(&path, &note(), &key).unwrap();
        let mut copy = Vec::new();
        let complete = read(&path, &mut copy).unwrap();
        let good = std::fs::read(&path).unwrap();
        assert_eq!((copy, complete.origin.clone()), (good.clone(), Some(note())));
        assert!(complete.is_authentic(&key));
        assert!(!complete.is_authentic(&DataKey::from_bytes(&[8; 32])));

        let found = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            let read = read(&path, &mut io::sink());
            // Only the store can verify a format 1 file.
            !read.is_ok_and(|it| it.is_authentic(&key))
        };
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            assert!(found(&bad), "byte {at}");
        }
        for end in 0..good.len() {
            assert!(found(&good[..end]), "cut off at {end}");
        }
        assert!(found(&[&good[..], b"x"].concat()), "more than there was");
    }

    #[test]
    fn a_version_1_file_is_accepted_only_when_complete() {
        let dir = tempfile::tempdir().unwrap();
        let path = zipped(dir.path());
        assert_eq!(read(&path, &mut io::sink()).unwrap().origin, None);
        assert_eq!(peek_origin(&path).unwrap(), None);
        finish(&path, &note(), &DataKey::from_bytes(&[7; 32])).unwrap();
        assert_eq!(peek_origin(&path).unwrap(), Some(note()));
        let length = std::fs::metadata(&path).unwrap().len();
        File::options().write(true).open(&path).unwrap().set_len(length - 1).unwrap();
        let error = read(&path, &mut io::sink()).unwrap_err();
        assert!(error.to_string().contains("truncated"), "{error}");
    }

    #[test]
    fn the_backup_note_holds_the_key_encrypted_with_the_passphrase() {
        let key = DataKey::from_bytes(&[7; 32]);
        let mut note = note();
        assert!(note.decrypt_key(&phrase()).unwrap().is_none());
        note.encrypt_key(&KeyLock::new(&phrase(), CHEAP).unwrap(), &key).unwrap();
        let opened = note.decrypt_key(&phrase()).unwrap().unwrap();
        assert_eq!(opened.fingerprint("a", b"b"), key.fingerprint("a", b"b"));
        // The key cannot be decrypted from a note that names another cluster.
        note.cluster = "d".into();
        assert!(note.decrypt_key(&phrase()).is_err());
    }
}
