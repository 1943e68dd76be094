//! Turns the blobs of a push into the archive that `docker save` would write, without the omitted layers.

use std::{
    collections::{BTreeSet, HashMap},
    io,
};

use serde::Deserialize;
use serde_json::json;

use super::receiver::Blobs;

const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
/// Marks a manifest in an index as an attestation, which cannot run.
const ATTESTATION: &str = "vnd.docker.reference.type";

/// A manifest, or an index of manifests.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Manifest {
    media_type: Option<String>,
    manifests: Vec<Descriptor>,
    config: Option<Descriptor>,
    layers: Vec<Descriptor>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    #[serde(default)]
    annotations: HashMap<String, String>,
}

/// The parts of an image for one platform.
pub(super) struct Layout {
    id: String,
    media_type: String,
    config: String,
    /// Their digests, lowest first.
    layers: Vec<String>,
    /// The digests of all parts, with those of attestations.
    all: BTreeSet<String>,
}

/// Returns the path of a blob in an archive.
pub(super) fn blob_path(digest: &str) -> String {
    format!("blobs/{}", digest.replace(':', "/"))
}

/// The reverse of [`blob_path`].
pub(super) fn blob_digest(path: &str) -> Option<String> {
    Some(path.strip_prefix("blobs/")?.replace('/', ":"))
}

fn missing(digest: &str) -> io::Error {
    io::Error::other(format!("the engine did not push `{digest}`"))
}

impl Layout {
    /// Reads the manifests of the image with this id.
    pub(super) fn read(id: &str, blobs: &Blobs) -> io::Result<Self> {
        let read = |digest: &str| -> io::Result<Manifest> {
            Ok(serde_json::from_slice(blobs.get(digest).ok_or_else(|| missing(digest))?)?)
        };
        let mut root = read(id)?;
        let default_type = if root.config.is_some() { MANIFEST_TYPE } else { INDEX_TYPE };
        let media_type = root.media_type.take().unwrap_or_else(|| default_type.to_owned());

        let mut manifests = Vec::new();
        for it in &root.manifests {
            let is_image = !it.annotations.contains_key(ATTESTATION);
            manifests.push((it.digest.clone(), is_image, read(&it.digest)?));
        }
        manifests.push((id.to_owned(), root.config.is_some(), root));

        let mut all = BTreeSet::new();
        for (digest, _, manifest) in &manifests {
            all.insert(digest.clone());
            all.extend(manifest.config.iter().chain(&manifest.layers).map(|it| it.digest.clone()));
        }

        manifests.retain(|(_, is_image, _)| *is_image);
        let Ok([(_, _, Manifest { config: Some(config), layers, .. })]) =
            <[_; 1]>::try_from(manifests)
        else {
            return Err(io::Error::other("the image is not for exactly one platform"));
        };
        let layers = layers.into_iter().map(|it| it.digest).collect();
        Ok(Self { id: id.to_owned(), media_type, config: config.digest, layers, all })
    }

    pub(super) fn layer_paths(&self) -> Vec<String> {
        self.layers.iter().map(|it| blob_path(it)).collect()
    }

    /// Returns the archive. Fails if it would lack a blob that is not `omitted`.
    pub(super) fn archive(
        &self,
        mut blobs: Blobs,
        omitted: &BTreeSet<String>,
    ) -> io::Result<Vec<u8>> {
        let size = blobs.get(&self.id).ok_or_else(|| missing(&self.id))?.len();
        let root = json!({"mediaType": self.media_type, "digest": self.id, "size": size});
        let files = [
            (
                "index.json",
                json!({"schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": [root]}),
            ),
            (
                "manifest.json",
                json!([{"Config": blob_path(&self.config), "Layers": self.layer_paths()}]),
            ),
            ("oci-layout", json!({"imageLayoutVersion": "1.0.0"})),
        ];

        let mut archive = tar::Builder::new(Vec::new());
        let mut append = |path: &str, bytes: &[u8]| {
            let mut header = tar::Header::new_ustar();
            header.set_size(bytes.len() as u64);
            header.set_mode(0o444);
            archive.append_data(&mut header, path, bytes)
        };
        for digest in self.all.difference(omitted) {
            append(&blob_path(digest), &blobs.remove(digest).ok_or_else(|| missing(digest))?)?;
        }
        for (path, contents) in files {
            append(path, contents.to_string().as_bytes())?;
        }
        archive.into_inner()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn manifest(config: &str, layers: &[&str]) -> Value {
        let layers: Vec<_> = layers.iter().map(|it| json!({"digest": it})).collect();
        json!({"config": {"digest": config}, "layers": layers})
    }

    fn pushed(children: &Value) -> Blobs {
        let all = [
            ("h:index", json!({"manifests": children})),
            ("h:image", manifest("h:config", &["h:base", "h:code"])),
            ("h:proof", manifest("h:config", &["h:claims"])),
            ("h:config", json!({})),
            ("h:code", json!("new")),
            ("h:claims", json!("made")),
            ("h:foreign", json!("from another user of the machine")),
        ];
        all.map(|(digest, it)| (digest.to_owned(), it.to_string().into())).into()
    }

    fn entries(id: &str, blobs: Blobs, omitted: &[&str]) -> io::Result<String> {
        let omitted = omitted.iter().map(|it| (*it).to_owned()).collect();
        let archive = Layout::read(id, &blobs)?.archive(blobs, &omitted)?;
        let mut archive = tar::Archive::new(&archive[..]);
        let paths = archive.entries()?.map(|it| Ok(it?.path()?.display().to_string()));
        Ok(paths.collect::<io::Result<Vec<_>>>()?.join(" ").replace("blobs/h/", ""))
    }

    #[test]
    fn an_archive_has_exactly_the_parts_of_its_image_that_are_not_omitted() {
        let proof = json!({"digest": "h:proof", "annotations": {ATTESTATION: "attestation"}});
        let blobs = pushed(&json!([{"digest": "h:image"}, proof]));
        let files = "index.json manifest.json oci-layout";

        let whole = entries("h:index", blobs.clone(), &["h:base"]).unwrap();
        assert_eq!(whole, format!("claims code config image index proof {files}"));
        let plain = entries("h:image", blobs.clone(), &["h:base"]).unwrap();
        assert_eq!(plain, format!("code config image {files}"));
        assert_eq!(Layout::read("h:index", &blobs).unwrap().layer_paths()[0], "blobs/h/base");
    }

    #[test]
    fn a_push_of_another_image_or_of_a_part_gives_no_archive() {
        let blobs = pushed(&json!([{"digest": "h:image"}, {"digest": "h:proof"}]));

        assert!(entries("h:other", blobs.clone(), &["h:base"]).is_err());
        assert!(entries("h:image", blobs.clone(), &[]).is_err(), "a layer is missing");
        assert!(entries("h:index", blobs, &["h:base"]).is_err(), "two platforms");
    }
}
