//! Streaming operations on image archives: omitting entries, compressing, and reading the layer
//! list. Only a few chunks are buffered at a time.

use std::{
    collections::BTreeSet,
    io::{self, BufWriter, Read, Write},
};

use bytes::{Buf as _, Bytes};
use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};
use futures_util::{FutureExt as _, StreamExt, stream};
use serde::Deserialize;
use tokio::sync::mpsc;

use crate::{error::Error, image_store::Archive};

/// Channel capacity, in chunks.
const CHANNEL_CAPACITY: usize = 8;
/// Size of an output chunk in bytes.
const CHUNK_BYTES: usize = 256 << 10;
/// Maximum size of the manifest in bytes.
const MAX_MANIFEST_BYTES: u64 = 4 << 20;
/// The most entries before the manifest. An image has at most 128 layers for each platform.
const MAX_ENTRIES: usize = 10_000;

/// Streams the archive without the named entries, in the format of gzip.
pub(super) fn for_transfer(
    archive: Archive<Error>,
    names: BTreeSet<String>,
    failed: impl Fn(String) -> Error + Send + Sync + 'static,
) -> Archive<Error> {
    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    let mut chunks = StreamReader::from_archive(archive);
    let end = sender.clone();
    tokio::task::spawn_blocking(move || {
        let mut output = BufWriter::with_capacity(CHUNK_BYTES, GzipWriter(sender));
        let copied = if names.is_empty() {
            io::copy(&mut chunks, &mut output).and_then(|_| output.flush())
        } else {
            copy(chunks, output, &names)
        };
        if let Err(error) = copied {
            // Pass the error on. If the receiver is gone, it no longer matters.
            let _ = end.blocking_send(Err(error));
        }
    });
    let chunks = stream::unfold(receiver, |mut receiver| async move {
        receiver.recv().await.map(|chunk| (chunk, receiver))
    });
    chunks.map(move |chunk| chunk.map_err(|error| failed(error.to_string()))).boxed()
}

/// Copies an archive, skipping the named entries.
fn copy(input: impl Read, output: impl Write, names: &BTreeSet<String>) -> io::Result<()> {
    let (mut input, mut output) = (tar::Archive::new(input), tar::Builder::new(output));
    for entry in input.entries()? {
        let entry = entry?;
        if names.contains(&*entry.path()?.to_string_lossy()) {
            continue;
        }
        let mut header = entry.header().clone();
        // A large file's size is stored in an extended header.
        header.set_size(entry.size());
        header.set_cksum();
        output.append(&header, entry)?;
    }
    output.into_inner()?.flush()
}

/// Returns the layer paths of the single image in an archive, or none if they cannot be determined.
pub(super) async fn layers(archive: Archive<Error>) -> Vec<String> {
    let chunks = StreamReader::from_archive(archive);
    let Some((layers, entries)) = read_manifest(move || chunks, false).await else {
        return Vec::new();
    };

    // The containerd store also names blobs that it has never downloaded.
    let is_whole = layers.iter().all(|path| !path.starts_with("blobs/") || entries.contains(path));
    if is_whole { layers } else { Vec::new() }
}

/// Passes on an archive that [`for_transfer`] has made, and reads its layer paths on the way.
pub(super) fn with_layers(
    archive: Archive<io::Error>,
) -> (Archive<io::Error>, impl Future<Output = Option<Vec<String>>>) {
    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    // A client has written it, and an extended header of any size would be read into memory.
    let manifest = read_manifest(
        move || MultiGzDecoder::new(StreamReader { receiver, chunk: Bytes::new() }),
        true,
    );

    let passed = archive.then(move |chunk| {
        let sender = sender.clone();
        async move {
            // The reader ends at the manifest, or at what it cannot read.
            let _ = sender.send(Ok(chunk.as_ref().cloned().unwrap_or_default())).await;
            chunk
        }
    });
    (passed.boxed(), manifest.map(|it| Some(it?.0)))
}

/// Starts to read an archive. Returns the layer paths in its manifest, and the entries before that.
/// `open` runs on the reading thread, because a decoder blocks for its header.
fn read_manifest<R: Read>(
    open: impl FnOnce() -> R + Send + 'static,
    skips_extensions: bool,
) -> impl Future<Output = Option<(Vec<String>, BTreeSet<String>)>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Image {
        #[serde(default)]
        layers: Vec<String>,
    }

    let read = move || -> io::Result<_> {
        let mut entries = BTreeSet::new();
        for entry in tar::Archive::new(open()).entries()?.raw(skips_extensions).take(MAX_ENTRIES) {
            let entry = entry?;
            let path = entry.path()?.to_string_lossy().into_owned();
            if path == "manifest.json" {
                let mut images: Vec<Image> =
                    serde_json::from_reader(entry.take(MAX_MANIFEST_BYTES))?;
                return Ok(images.pop().map(|image| (image.layers, entries)));
            }
            entries.insert(path);
        }
        Ok(None)
    };
    tokio::task::spawn_blocking(read).map(|read| {
        let log = |error: &io::Error| tracing::debug!(%error, "cannot determine the layers in the image archive");
        read.ok()?.inspect_err(log).ok()?
    })
}

/// A blocking reader over an async stream.
struct StreamReader {
    receiver: mpsc::Receiver<io::Result<Bytes>>,
    chunk: Bytes,
}

impl StreamReader {
    fn from_archive(mut archive: Archive<Error>) -> Self {
        let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
        tokio::spawn(async move {
            while let Some(chunk) = archive.next().await {
                let chunk = chunk.map_err(|error| io::Error::other(error.full_message()));
                // The reader was dropped.
                if sender.send(chunk).await.is_err() {
                    return;
                }
            }
        });
        Self { receiver, chunk: Bytes::new() }
    }
}

impl Read for StreamReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.receiver.blocking_recv() {
                Some(chunk) => self.chunk = chunk?,
                None => return Ok(0),
            }
        }
        let length = buffer.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

/// A blocking writer into an async stream. Each chunk is a gzip member of its own, and is compressed
/// only while earlier ones still wait: on a fast link, compression would be the slowest step.
struct GzipWriter(mpsc::Sender<io::Result<Bytes>>);

impl Write for GzipWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let is_link_busy = self.0.capacity() < self.0.max_capacity();
        let level = if is_link_busy { Compression::fast() } else { Compression::none() };
        let mut member = GzEncoder::new(Vec::with_capacity(bytes.len()), level);
        member.write_all(bytes)?;

        let sent = self.0.blocking_send(Ok(member.finish()?.into()));
        sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packed(files: &[(&str, &[u8])]) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for (name, text) in files {
            let mut header = tar::Header::new_ustar();
            header.set_size(text.len() as u64);
            header.set_mode(0o644);
            archive.append_data(&mut header, name, *text).unwrap();
        }
        archive.into_inner().unwrap()
    }

    const LAYERS: &[u8] =
        br#"[{"Config":"c.json","RepoTags":null,"Layers":["a/layer.tar","b/layer.tar"]}]"#;

    #[tokio::test]
    async fn layers_are_found_and_skipped_regardless_of_chunk_boundaries() {
        let large = vec![7; 700_000];
        let files: [(&str, &[u8]); 4] = [
            ("a/layer.tar", &large),
            ("b/layer.tar", b"b"),
            ("c.json", b"{}"),
            ("manifest.json", LAYERS),
        ];
        let whole = packed(&files);
        let archive = || -> Archive<Error> {
            let chunks: Vec<_> =
                whole.chunks(1000).map(|it| Ok(Bytes::copy_from_slice(it))).collect();
            stream::iter(chunks).boxed()
        };
        let found = layers(archive()).await;
        assert_eq!(found, ["a/layer.tar", "b/layer.tar"]);
        let fail = |why| Error::Other { operation: "save".into(), source: String::into(why) };
        let chunks = for_transfer(archive(), [found[0].clone()].into(), fail);
        let (chunks, received) = with_layers(chunks.map(|chunk| Ok(chunk.unwrap())).boxed());
        let chunks: Vec<Bytes> = chunks.map(|chunk| chunk.unwrap()).collect().await;
        assert_eq!(unpacked(&chunks.concat()), packed(&files[1..]));
        assert_eq!(received.await, Some(found));
    }

    fn unpacked(gzip: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        MultiGzDecoder::new(gzip).read_to_end(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn only_chunks_that_wait_for_the_link_are_compressed() {
        let (sender, mut receiver) = mpsc::channel(CHANNEL_CAPACITY);
        let (mut writer, text) = (GzipWriter(sender), vec![b'x'; 100_000]);
        writer.write_all(&text).unwrap();
        writer.write_all(&text).unwrap();

        let [first, second] = [(); 2].map(|()| receiver.try_recv().unwrap().unwrap());
        assert!(first.len() > text.len() && second.len() < text.len() / 10);
        assert_eq!(unpacked(&[first, second].concat()), text.repeat(2));
    }

    #[tokio::test]
    async fn a_truncated_archive_is_an_error() {
        let whole = packed(&[("a", &[1; 5000])]);
        let broken: Archive<Error> =
            stream::iter([Ok(Bytes::from(whole[..2000].to_vec()))]).boxed();
        let fail = |why| Error::Other { operation: "save".into(), source: String::into(why) };
        let chunks: Vec<_> = for_transfer(broken, ["b".to_owned()].into(), fail).collect().await;
        assert!(chunks.last().unwrap().is_err());
    }
}
