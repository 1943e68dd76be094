//! The images that carry large files to the cluster. They are written as they are sent, so no file is
//! ever in memory.

use std::{
    collections::BTreeMap,
    fmt,
    io::{self, BufWriter, Read, Write},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use smr_model::LargeFile;
use tokio::sync::mpsc;

const BLOCK_BYTES: u64 = 512;
const CHUNK_BYTES: usize = 256 << 10;
/// How each value that SOPS has encrypted begins, and how much of a file is searched for that.
const SOPS_MARK: &str = "ENC[AES256_GCM,";
const SOPS_SEARCH_BYTES: u64 = 4096;

/// Opens a file anew on each call.
pub type Content = Arc<dyn Fn() -> io::Result<Box<dyn Read + Send>> + Send + Sync>;

/// An image with one layer, in which files are named by their digests.
#[derive(Clone, Default)]
pub struct LargeImage {
    /// The name for messages, the size and the content of each file, by its digest.
    files: BTreeMap<String, (String, u64, Content)>,
}

impl fmt::Debug for LargeImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LargeImage({})", self.digest())
    }
}

impl PartialEq for LargeImage {
    fn eq(&self, other: &Self) -> bool {
        self.files.keys().eq(other.files.keys())
    }
}

impl Eq for LargeImage {}

impl LargeImage {
    /// Adds a file, and returns the digest of its content.
    pub(crate) fn add(&mut self, name: String, size: u64, content: Content) -> io::Result<String> {
        let mut head = Vec::new();
        content()?.take(SOPS_SEARCH_BYTES).read_to_end(&mut head)?;
        if String::from_utf8_lossy(&head).contains(SOPS_MARK) {
            let why = "it is encrypted with SOPS, and it or its directory is too large to decrypt";
            return Err(io::Error::other(why));
        }

        let digest = copy(&content, size, io::sink())?;
        self.files.insert(digest.clone(), (name, size, content));
        Ok(digest)
    }

    /// Returns the digest under which the cluster keeps it. It depends only on the contents.
    pub fn digest(&self) -> String {
        let all: String = self.files.keys().map(String::as_str).collect();
        format!("sha256:{}", hex::encode(Sha256::digest(all)))
    }

    /// Returns the size of its files in bytes.
    pub fn size(&self) -> u64 {
        self.files.values().map(|(_, size, _)| *size).sum()
    }

    /// Returns the names of its files for a message.
    pub fn describe(&self) -> String {
        let first = self.files.values().map(|(name, ..)| name.as_str()).min().unwrap_or_default();
        match self.files.len() {
            0 | 1 => format!("`{first}`"),
            count => format!("`{first}` and {} more", count - 1),
        }
    }

    /// Returns it as `docker save` would. If a file has changed, the stream fails before the manifest,
    /// without which no engine loads it.
    pub fn archive(&self) -> BoxStream<'static, io::Result<Bytes>> {
        let (sender, mut receiver) = mpsc::channel(4);
        let image = self.clone();
        std::thread::spawn(move || {
            let mut out = BufWriter::with_capacity(CHUNK_BYTES, Pipe(sender.clone()));
            if let Err(error) = image.write(&mut out).and_then(|()| out.flush()) {
                let _ = sender.blocking_send(Err(error));
            }
        });
        stream::poll_fn(move |context| receiver.poll_recv(context)).boxed()
    }

    fn write(&self, out: &mut impl Write) -> io::Result<()> {
        let sizes = self.files.values().map(|(_, size, _)| size.next_multiple_of(BLOCK_BYTES));
        let layer_size = sizes.map(|size| BLOCK_BYTES + size).sum::<u64>() + 2 * BLOCK_BYTES;
        out.write_all(header("layer.tar", layer_size)?.as_bytes())?;

        let mut layer = Hashing { out: &mut *out, hash: Sha256::new() };
        for (digest, (name, size, content)) in &self.files {
            layer.write_all(header(digest.trim_start_matches("sha256:"), *size)?.as_bytes())?;
            if copy(content, *size, &mut layer)? != *digest {
                return Err(io::Error::other(format!("`{name}` has changed while it was sent")));
            }
            layer.write_all(&vec![0; (size.next_multiple_of(BLOCK_BYTES) - size) as usize])?;
        }
        layer.write_all(&[0; 2 * BLOCK_BYTES as usize])?;
        let layer_digest = layer.digest();

        // Nothing runs it, so one architecture serves all nodes.
        let config = json!({
            "architecture": "amd64", "os": "linux", "config": {},
            "rootfs": {"type": "layers", "diff_ids": [layer_digest]},
        });
        let tag = LargeFile { image: self.digest(), ..LargeFile::default() }.tag();
        let manifest =
            json!([{"Config": "config.json", "RepoTags": [tag], "Layers": ["layer.tar"]}]);
        let mut rest = tar::Builder::new(out);
        for (name, content) in [("config.json", config), ("manifest.json", manifest)] {
            let content = content.to_string();
            rest.append(&header(name, content.len() as u64)?, content.as_bytes())?;
        }
        rest.finish()
    }
}

/// Only root can read a file in an image. Its mount decides who else can.
fn header(name: &str, size: u64) -> io::Result<tar::Header> {
    let mut header = tar::Header::new_gnu();
    header.set_path(name)?;
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o600);
    header.set_size(size);
    header.set_cksum();
    Ok(header)
}

/// Copies `size` bytes, and returns their digest.
fn copy(content: &Content, size: u64, out: impl Write) -> io::Result<String> {
    let mut out = Hashing { out, hash: Sha256::new() };
    if io::copy(&mut content()?.take(size), &mut out)? != size {
        return Err(io::Error::other("the file has shrunk while it was read"));
    }
    Ok(out.digest())
}

struct Hashing<W> {
    out: W,
    hash: Sha256,
}

impl<W> Hashing<W> {
    fn digest(self) -> String {
        format!("sha256:{}", hex::encode(self.hash.finalize()))
    }
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.out.write(bytes)?;
        self.hash.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Blocks while the stream is behind, and fails once it is dropped.
struct Pipe(mpsc::Sender<io::Result<Bytes>>);

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
