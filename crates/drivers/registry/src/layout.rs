//! The OCI layout of a pack: one layer with its files, a config, and a manifest.

use std::collections::BTreeMap;

use serde_json::json;

use crate::{
    Error, PackMetadata,
    digest::Digest,
    manifest::{
        DOCKER_LAYER, Descriptor, IMAGE_CONFIG, IMAGE_MANIFEST, LAYER_MEDIA_TYPE, Manifest, to_json,
    },
};

/// A fixed creation time, so that the same files always have the same digest.
const CREATED: &str = "1970-01-01T00:00:00Z";

/// The author of every pack. Other tools recognize packs by it.
const AUTHOR: &str = "ocipack";

/// Builds the config of a pack whose uncompressed archive has this digest.
pub(crate) fn config(metadata: &PackMetadata, files: &Digest) -> Vec<u8> {
    to_json(&json!({
        "created": CREATED,
        "author": AUTHOR,
        "architecture": "amd64",
        "os": "linux",
        "config": {"Labels": annotations(metadata)},
        "rootfs": {"type": "layers", "diff_ids": [files]},
        "history": [{"created": CREATED, "created_by": AUTHOR}],
    }))
}

/// Builds the manifest of a pack.
pub(crate) fn manifest(metadata: &PackMetadata, config: &[u8], layer: &[u8]) -> Vec<u8> {
    to_json(&Manifest {
        schema_version: 2,
        media_type: IMAGE_MANIFEST.to_owned(),
        artifact_type: None,
        config: Descriptor::for_bytes(IMAGE_CONFIG, config),
        layers: vec![Descriptor::for_bytes(LAYER_MEDIA_TYPE, layer)],
        subject: None,
        annotations: annotations(metadata),
    })
}

fn annotations(metadata: &PackMetadata) -> BTreeMap<String, String> {
    let PackMetadata { name, version } = metadata;
    [
        ("org.opencontainers.image.title", name.clone()),
        ("org.opencontainers.image.version", version.clone()),
        ("org.opencontainers.image.description", format!("OCI package: {name}")),
        ("org.opencontainers.image.created", CREATED.to_owned()),
        ("simplecontainer.pack.name", name.clone()),
        ("simplecontainer.pack.version", version.clone()),
    ]
    .map(|(key, value)| (key.to_owned(), value))
    .into()
}

/// Returns the layer that holds a pack's files.
///
/// # Errors
/// Fails unless the manifest has exactly one layer, of type gzipped tar.
pub(crate) fn layer<'a>(manifest: &'a Manifest, reference: &str) -> Result<&'a Descriptor, Error> {
    let not_a_pack = |why| Error::NotAPack { reference: reference.to_owned(), why };
    match manifest.layers.as_slice() {
        [layer] if [LAYER_MEDIA_TYPE, DOCKER_LAYER].contains(&layer.media_type.as_str()) => {
            Ok(layer)
        }
        [_] => Err(not_a_pack("its layer is not a compressed tar archive")),
        _ => Err(not_a_pack("expected exactly one layer")),
    }
}
