//! Images, and the registry that all in-memory engines of a rig pull from.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{
    State,
    server::{Outcome, Refusal, Reply, Request},
};

const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// An image without files.
#[derive(Debug, Clone)]
pub(super) struct Image {
    pub(super) id: String,
    /// `None` if it is in no registry.
    repository: Option<String>,
    /// The digest of its manifest.
    digest: String,
    pub(super) config: Value,
}

impl Image {
    fn new(repository: Option<&str>, config: Value) -> Self {
        let id = format!("sha256:{}", hex::encode(Sha256::digest(config.to_string())));
        let digest = format!("sha256:{}", hex::encode(Sha256::digest(&id)));
        Self { id, repository: repository.map(str::to_owned), digest, config }
    }
}

/// The images of the registry, by tag and by digest.
#[derive(Debug, Default)]
pub struct Catalog(Mutex<BTreeMap<String, Image>>);

impl Catalog {
    /// Points a tag at an image with this `Config`.
    pub fn push(&self, repository: &str, tag: &str, config: Value) {
        let image = Image::new(Some(repository), config);
        let mut images = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        images.insert(image.digest.clone(), image.clone());
        images.insert(format!("{repository}:{tag}"), image);
    }

    fn find(&self, reference: &str) -> Result<Image, Refusal> {
        let key = reference.split_once('@').map_or(reference, |(_, digest)| digest);
        let found = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(key).cloned();
        found.ok_or(Refusal(404, format!("manifest for {reference} not found: manifest unknown")))
    }
}

impl State {
    pub(super) fn import(&mut self, name: &str) {
        let image = Image::new(None, json!({"Cmd": ["sh"]}));
        self.tags.insert(name.to_owned(), image.id.clone());
        self.images.insert(image.id.clone(), image);
    }

    /// Finds a local image by its tag, digest or id.
    pub(super) fn image(&self, reference: &str) -> Result<&Image, Refusal> {
        let found = match reference.split_once('@') {
            Some((_, digest)) => self.images.values().find(|image| image.digest == digest),
            None => self.images.get(self.tags.get(reference).map_or(reference, String::as_str)),
        };
        found.ok_or(Refusal(404, format!("No such image: {reference}")))
    }

    /// Returns the fields that a list and an inspection share.
    fn show_image(&self, image: &Image) -> Value {
        let tags = self.tags.iter().filter(|(_, id)| **id == image.id).map(|(tag, _)| tag);
        let digests = image.repository.iter().map(|name| format!("{name}@{}", image.digest));
        json!({
            "Id": image.id, "RepoTags": tags.collect::<Vec<_>>(), "Size": 1000,
            "RepoDigests": digests.collect::<Vec<_>>(),
            "ParentId": "", "SharedSize": -1, "Containers": -1, "Labels": {}, "Created": 0,
        })
    }

    pub(super) fn list_images(&self) -> Reply {
        Reply::Json(200, self.images.values().map(|image| self.show_image(image)).collect())
    }

    pub(super) fn inspect_image(&self, reference: &str) -> Outcome {
        let image = self.image(reference)?;
        let mut shown = self.show_image(image);
        shown["Created"] = "1970-01-01T00:00:00Z".into();
        shown["Os"] = "linux".into();
        shown["Architecture"] = ARCHITECTURE.into();
        shown["Config"] = image.config.clone();
        shown["RootFS"] = json!({"Type": "layers", "Layers": [image.id]});
        Ok(Reply::Json(200, shown))
    }

    pub(super) fn pull(&mut self, request: &Request) -> Outcome {
        let (name, version) = (request.parameter("fromImage"), request.parameter("tag"));
        let reference = match version {
            "" => name.to_owned(),
            digest if digest.starts_with("sha256:") => format!("{name}@{digest}"),
            tag => format!("{name}:{tag}"),
        };
        let image = self.catalog.find(&reference)?;
        let status = json!({"status": format!("Digest: {}", image.digest)});
        if !reference.contains('@') {
            self.tags.insert(reference, image.id.clone());
        }
        self.images.insert(image.id.clone(), image);
        Ok(Reply::Json(200, status))
    }

    pub(super) fn tag_image(&mut self, reference: &str, request: &Request) -> Outcome {
        let id = self.image(reference)?.id.clone();
        self.tags.insert(format!("{}:{}", request.parameter("repo"), request.parameter("tag")), id);
        Ok(Reply::Empty(201))
    }

    pub(super) fn resolve_image(&self, reference: &str) -> Outcome {
        let image = self.catalog.find(reference)?;
        let kind = "application/vnd.oci.image.manifest.v1+json";
        let body = json!({
            "Descriptor": {"mediaType": kind, "digest": image.digest, "size": 1000},
            "Platforms": [{"os": "linux", "architecture": ARCHITECTURE}],
        });
        Ok(Reply::Json(200, body))
    }
}
