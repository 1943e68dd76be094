//! An image archive that is valid both for `docker load` (`manifest.json`) and as an OCI layout
//! (`index.json`).

use std::{
    fs,
    io::BufWriter,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use crate::{
    checksum::sha256,
    compression::{Compression, gzip},
    tree::Tree,
};

/// A content-addressed file.
struct Blob {
    sum: String,
    size: u64,
    file: PathBuf,
}

impl Blob {
    fn from_file(file: PathBuf) -> Result<Self> {
        Ok(Self { sum: sha256(&file)?, size: fs::metadata(&file)?.len(), file })
    }

    fn path(&self) -> String {
        format!("blobs/sha256/{}", self.sum)
    }

    fn descriptor(&self, kind: &str) -> Value {
        json!({
            "mediaType": format!("application/vnd.oci.image.{kind}"),
            "digest": format!("sha256:{}", self.sum),
            "size": self.size,
        })
    }
}

/// Atomically writes a single-layer image. `config` builds its configuration from the SHA-256 of
/// the uncompressed layer.
pub(super) fn write(
    layer: &Tree,
    compression: Compression,
    names: &[String],
    to: &Path,
    config: impl FnOnce(&str) -> Value,
) -> Result<()> {
    let work = tempfile::tempdir()?;
    let json_blob = |name: &str, value: &Value| {
        let file = work.path().join(name);
        fs::write(&file, value.to_string())?;
        Blob::from_file(file)
    };
    let tar = work.path().join("layer.tar");
    layer.write_tar(0, BufWriter::new(fs::File::create(&tar)?))?.into_inner()?;
    let config = json_blob("config", &config(&sha256(&tar)?))?;
    let layer = Blob::from_file(gzip(&tar, compression)?)?;
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": config.descriptor("config.v1+json"),
        "layers": [layer.descriptor("layer.v1.tar+gzip")],
    });
    let manifest = json_blob("manifest", &manifest)?;

    let mut archive = Tree::default();
    for blob in [&layer, &config, &manifest] {
        archive.copy(&blob.path(), 0o644, &blob.file);
    }
    let index = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.index.v1+json",
        "manifests": names.iter().map(|name| named(&manifest, name)).collect::<Vec<_>>(),
    });
    let for_docker = json!([
        { "Config": config.path(), "RepoTags": names, "Layers": [layer.path()] },
    ]);
    archive.text("index.json", 0o644, index.to_string());
    archive.text("manifest.json", 0o644, for_docker.to_string());
    archive.text("oci-layout", 0o644, json!({ "imageLayoutVersion": "1.0.0" }).to_string());

    let unfinished = to.with_extension(format!("part{}", std::process::id()));
    let written = fs::File::create(&unfinished)
        .with_context(|| format!("create `{}`", unfinished.display()))
        .and_then(|file| Ok(archive.write_tar(0, BufWriter::new(file))?.into_inner()?))
        .and_then(|_| Ok(fs::rename(&unfinished, to)?));
    if written.is_err() {
        let _ = fs::remove_file(&unfinished);
    }
    written.with_context(|| format!("write `{}`", to.display()))
}

/// Returns the manifest's descriptor with the name annotations that containerd and other tools use.
fn named(manifest: &Blob, name: &str) -> Value {
    let mut descriptor = manifest.descriptor("manifest.v1+json");
    let tag = name.rsplit(':').next().unwrap_or(name);
    descriptor["annotations"] = json!({
        "io.containerd.image.name": format!("docker.io/library/{name}"),
        "org.opencontainers.image.ref.name": tag,
    });
    descriptor
}
