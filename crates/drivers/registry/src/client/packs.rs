//! Pushing, pulling and inspecting packs.

use std::{collections::BTreeMap, path::Path};

use serde::Serialize;
use serde_json::Value;

use super::{Client, RawManifest};
use crate::{
    Access, Bundle, Error, PackMetadata, PackedFile, Reference, Version,
    archive::{self, Layer},
    digest::Digest,
    layout,
    manifest::{DOCKER_MANIFEST, Descriptor, IMAGE_MANIFEST},
    reference::check_tag,
    staging::StagingDir,
};

/// The result of a push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pushed {
    /// Name and version in `Pack.yaml`.
    pub metadata: PackMetadata,
    /// The reference to the pushed pack, by tag.
    pub reference: Reference,
    /// The manifest digest.
    pub digest: Digest,
}

/// The result of a pull.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pulled {
    /// Name and version in `Pack.yaml`.
    pub metadata: PackMetadata,
    /// The manifest digest.
    pub digest: Digest,
}

/// The details of a pack version in a registry.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Inspection {
    /// The requested reference.
    pub reference: String,
    /// The manifest digest.
    pub digest: Digest,
    /// The manifest's annotations.
    pub annotations: BTreeMap<String, String>,
    /// Its files.
    pub files: Vec<PackedFile>,
    /// Its manifest.
    pub manifest: Value,
}

impl Client {
    /// Pushes the pack in `dir`. The tag defaults to the version in `Pack.yaml`.
    ///
    /// # Errors
    /// Fails if the directory is not a pack or the registry rejects it.
    pub async fn push(&self, reference: &Reference, dir: &Path) -> Result<Pushed, Error> {
        let dir = dir.to_owned();
        let (metadata, layer) =
            run_blocking(move || Ok::<_, Error>((PackMetadata::read(&dir)?, archive::pack(&dir)?)))
                .await?;
        let tag = match &reference.version {
            Some(Version::Tag(tag)) => tag.clone(),
            Some(Version::Digest(_)) => {
                return Err(Error::PushToDigest { reference: reference.to_string() });
            }
            None => check_tag(&metadata.version)?,
        };
        let repository = self.repository(reference);
        let Layer { compressed, uncompressed } = layer;
        let config = layout::config(&metadata, &uncompressed);
        let manifest = layout::manifest(&metadata, &config, &compressed);
        let digest = Digest::compute(&manifest);
        let version = Version::Tag(tag);
        self.push_blob(repository, compressed.into()).await?;
        self.push_blob(repository, config.into()).await?;
        self.put_manifest(repository, &version, IMAGE_MANIFEST, manifest).await?;
        Ok(Pushed { metadata, reference: reference.at(version), digest })
    }

    /// Pulls a pack into `target`, which must be absent, empty, or hold the same files.
    ///
    /// # Errors
    /// Fails if the pack does not exist or is corrupt, or `target` holds something else. A failed
    /// pull leaves no files behind.
    pub async fn pull(
        &self,
        reference: &Reference,
        target: &Path,
        access: Access,
    ) -> Result<Pulled, Error> {
        let (raw, layer) = self.pack(reference).await?;
        let bytes = self.blob(self.repository(reference), &layer).await?;
        let (target, name) = (target.to_owned(), reference.to_string());
        let metadata = run_blocking(move || {
            let staging = StagingDir::beside(&target, access)?;
            archive::unpack_layer(&bytes, staging.path(), access)?;
            let metadata = PackMetadata::read(staging.path()).map_err(|err| match err {
                Error::NoPackFile { .. } => {
                    Error::NotAPack { reference: name, why: "it has no `Pack.yaml`" }
                }
                err => err,
            })?;
            staging.move_to(&target)?;
            Ok::<_, Error>(metadata)
        })
        .await?;
        Ok(Pulled { metadata, digest: raw.digest })
    }

    /// Downloads a pack and its signatures, for the receiver to verify and unpack.
    ///
    /// # Errors
    /// Fails if the pack does not exist or is corrupt.
    pub async fn bundle(&self, reference: &Reference) -> Result<Bundle, Error> {
        let (raw, layer) = self.pack(reference).await?;
        let repository = self.repository(reference);
        let files = self.blob(repository, &layer).await?;
        let signatures = match self.signatures(repository, &raw.digest).await {
            // Treat inaccessible signatures as absent. A caller that requires one rejects the pack.
            Err(Error::Forbidden { .. } | Error::Refused { .. }) => Vec::new(),
            found => found?,
        };
        Ok(Bundle { reference: reference.to_string(), manifest: raw.bytes, files, signatures })
    }

    /// Returns the details of a pack version.
    ///
    /// # Errors
    /// Fails if the pack does not exist or is corrupt.
    pub async fn inspect(&self, reference: &Reference) -> Result<Inspection, Error> {
        let (raw, layer) = self.pack(reference).await?;
        let bytes = self.blob(self.repository(reference), &layer).await?;
        let files = run_blocking(move || archive::list(&bytes)).await?;
        Ok(Inspection {
            reference: reference.to_string(),
            annotations: raw.parse().map(|manifest| manifest.annotations).unwrap_or_default(),
            manifest: serde_json::from_slice(&raw.bytes).unwrap_or_default(),
            digest: raw.digest,
            files,
        })
    }

    /// Downloads a pack's manifest and returns it with the descriptor of its layer.
    async fn pack(&self, reference: &Reference) -> Result<(RawManifest, Descriptor), Error> {
        let raw = self.manifest(self.repository(reference), version(reference)?).await?;
        let name = reference.to_string();
        let is_image = [IMAGE_MANIFEST, DOCKER_MANIFEST].contains(&raw.media_type.as_str());
        let manifest = raw.parse().filter(|_| is_image).ok_or_else(|| Error::NotAPack {
            reference: name.clone(),
            why: "unsupported manifest type",
        })?;
        let layer = layout::layer(&manifest, &name)?.clone();
        Ok((raw, layer))
    }
}

/// Returns the version of a reference, or an error if it has none.
pub(super) fn version(reference: &Reference) -> Result<&Version, Error> {
    let missing = || Error::NoVersion { reference: reference.to_string() };
    reference.version.as_ref().ok_or_else(missing)
}

/// Runs slow or disk-bound work on the blocking thread pool.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(err) => match err.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => unreachable!("a blocking task is cancelled only when the runtime shuts down"),
        },
    }
}
