//! Streams large files from their images into containers and volumes, and hashes those that are there.
//!
//! The engine opens only containers, so each image gets a helper container that is never started.

use std::{collections::BTreeMap, io, time::Duration};

use bollard::{
    body_try_stream,
    query_parameters::{DownloadFromContainerOptionsBuilder, UploadToContainerOptionsBuilder},
};
use bytes::Bytes;
use futures_util::{TryStreamExt as _, stream};
use sha2::{Digest as _, Sha256};
use smr_model::MAX_LARGE_BYTES;
use tokio::{
    sync::{RwLock, mpsc},
    time::timeout,
};

use super::{
    DockerEngine, containers::ARCHIVE_PROBE_BYTES, failure::OperationContext,
    file_volume::new_name, files::Upload,
};
use crate::{error::Error, types::VolumeFile};

/// A copy that is slower than this counts as stalled.
const MIN_BYTES_PER_SECOND: u64 = 2 << 20;

/// Read-locked during a copy, whose helpers may get as old as leftovers and must not be swept.
static COPYING: RwLock<()> = RwLock::const_new(());

/// Returns whether a large file is being copied or hashed.
pub(super) fn is_copying() -> bool {
    COPYING.try_write().is_err()
}

/// The body of an upload.
type Sender = mpsc::Sender<io::Result<Bytes>>;

/// The ids of helper containers, by the digest of their image.
type Helpers = BTreeMap<String, String>;

impl DockerEngine {
    fn copy_limit(&self, size: u64) -> Duration {
        self.connection.limits.write + Duration::from_secs(size / MIN_BYTES_PER_SECOND)
    }

    /// Extracts an archive into a container at `path`, with the content of its large files.
    pub(super) async fn upload_large(
        &self,
        context: &OperationContext,
        container: &str,
        path: &str,
        archive: Upload,
    ) -> Result<(), Error> {
        let limit = self.copy_limit(archive.large.iter().map(|(_, file)| file.size).sum());
        let mut helpers = Helpers::new();
        let _copying = COPYING.read().await;

        let uploaded = async {
            self.open_images(context, &archive, &mut helpers).await?;
            let (sender, mut receiver) = mpsc::channel(4);
            let body = body_try_stream(stream::poll_fn(move |it| receiver.poll_recv(it)));
            let options = UploadToContainerOptionsBuilder::new().path(path).build();
            let api = self.connection.api().await?;

            let upload = async {
                let done = api.docker.upload_to_container(container, Some(options), body).await;
                done.map_err(|error| self.classify(context, error))
            };
            tokio::try_join!(upload, self.send_archive(context, &archive, &helpers, sender))
                .map(drop)
        };
        let uploaded = timeout(limit, uploaded).await;

        for helper in helpers.values() {
            self.remove_helper(helper).await;
        }
        uploaded.unwrap_or_else(|_| Err(context.timeout(limit)))
    }

    async fn open_images(
        &self,
        context: &OperationContext,
        archive: &Upload,
        helpers: &mut Helpers,
    ) -> Result<(), Error> {
        for (_, file) in &archive.large {
            if helpers.contains_key(&file.image) {
                continue;
            }
            let tag = file.tag();
            if !self.has_image(&tag).await? {
                return Err(context.refused(format!(
                    "the large files in `{tag}` have not reached this node; applying the project sends them again"
                )));
            }
            let helper = self.create_mount_helper(context, &new_name(), &tag, Vec::new()).await?;
            helpers.insert(file.image.clone(), helper);
        }
        Ok(())
    }

    /// A failed send means that the upload has ended, whose own result tells why.
    async fn send_archive(
        &self,
        context: &OperationContext,
        archive: &Upload,
        helpers: &Helpers,
        sender: Sender,
    ) -> Result<(), Error> {
        let mut sent = 0;
        for (position, file) in &archive.large {
            let _ = sender.send(Ok(Bytes::copy_from_slice(&archive.bytes[sent..*position]))).await;
            sent = *position;

            let (helper, path) = (&helpers[&file.image], format!("/{}", file.name()));
            let copied = self.stream_file(context, helper, &path, Some(&sender)).await?;
            if copied != (VolumeFile::Large { digest: file.digest.clone(), size: file.size }) {
                let why = format!("`{}` is damaged; remove that image from this node", file.tag());
                return Err(context.refused(why));
            }
            let padding = vec![0_u8; (file.size.next_multiple_of(512) - file.size) as usize];
            let _ = sender.send(Ok(Bytes::from(padding))).await;
        }
        let _ = sender.send(Ok(Bytes::copy_from_slice(&archive.bytes[sent..]))).await;
        Ok(())
    }

    /// Streams a path of one container over a path with the same last name in another.
    pub(super) async fn copy_between(
        &self,
        context: &OperationContext,
        (source, from): (&str, &str),
        (target, to): (&str, &str),
    ) -> Result<(), Error> {
        let limit = self.copy_limit(MAX_LARGE_BYTES);
        let _copying = COPYING.read().await;
        let api = self.connection.api().await?;

        let download = DownloadFromContainerOptionsBuilder::new().path(from).build();
        let archive = api.docker.download_from_container(source, Some(download));
        let body = body_try_stream(archive.map_err(io::Error::other));
        let directory = to.rfind('/').map_or("/", |end| &to[..=end]);
        let upload = UploadToContainerOptionsBuilder::new().path(directory).build();

        match timeout(limit, api.docker.upload_to_container(target, Some(upload), body)).await {
            Ok(done) => done.map_err(|error| self.classify(context, error)),
            Err(_) => Err(context.timeout(limit)),
        }
    }

    /// Returns the digest and the size of a path in a container, if that may be a project's file.
    pub(super) async fn hash_file(
        &self,
        context: &OperationContext,
        container: &str,
        path: &str,
    ) -> Result<VolumeFile, Error> {
        let limit = self.copy_limit(MAX_LARGE_BYTES);
        let _copying = COPYING.read().await;
        let hashed = timeout(limit, self.stream_file(context, container, path, None)).await;
        hashed.unwrap_or_else(|_| Err(context.timeout(limit)))
    }

    /// Hashes a file in a container, and passes its content on.
    async fn stream_file(
        &self,
        context: &OperationContext,
        container: &str,
        path: &str,
        sender: Option<&Sender>,
    ) -> Result<VolumeFile, Error> {
        let api = self.connection.api().await?;
        let options = DownloadFromContainerOptionsBuilder::new().path(path).build();
        let mut chunks = Box::pin(api.docker.download_from_container(container, Some(options)));

        let mut head = Vec::new();
        while head.len() < ARCHIVE_PROBE_BYTES
            && let Some(more) = chunks.try_next().await.map_err(|it| self.classify(context, it))?
        {
            head.extend_from_slice(&more);
        }
        let Some((start, size)) = first_file(&head) else { return Ok(VolumeFile::Other) };

        let (mut chunk, mut left, mut hash) =
            (Bytes::from(head).slice(start..), size, Sha256::new());
        loop {
            chunk.truncate(left as usize);
            left -= chunk.len() as u64;
            hash.update(&chunk);
            if let Some(sender) = sender {
                let _ = sender.send(Ok(chunk)).await;
            }
            if left == 0 {
                let digest = format!("sha256:{}", hex::encode(hash.finalize()));
                return Ok(VolumeFile::Large { digest, size });
            }
            let next = chunks.try_next().await.map_err(|it| self.classify(context, it))?;
            chunk =
                next.ok_or_else(|| context.other(format!("the archive of `{path}` ends early")))?;
        }
    }
}

/// Returns where the content of an archive's first entry begins and its size, if it may be a project's file.
fn first_file(head: &[u8]) -> Option<(usize, u64)> {
    let mut archive = tar::Archive::new(head);
    let entry = archive.entries().ok()?.next()?.ok()?;
    let is_file = entry.header().entry_type().is_file() && entry.size() <= MAX_LARGE_BYTES;
    is_file.then_some((entry.raw_file_position() as usize, entry.size()))
}
