//! Manifests, by tag or by digest.

use bytes::Bytes;
use reqwest::{Method, Response, StatusCode, header::CONTENT_TYPE};

use super::Client;
use crate::{
    Error, MANIFEST_LIMIT, Version,
    digest::Digest,
    manifest::{Descriptor, Manifest},
};

/// The manifest media types that are supported, or at least recognized.
const ACCEPT: &str = "application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json, \
                      application/vnd.docker.distribution.manifest.v2+json, \
                      application/vnd.docker.distribution.manifest.list.v2+json";

/// A manifest exactly as the registry stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawManifest {
    /// The digest of `bytes`.
    pub digest: Digest,
    /// The media type.
    pub media_type: String,
    /// The exact bytes.
    pub bytes: Vec<u8>,
}

impl RawManifest {
    /// Returns a descriptor that refers to this manifest.
    pub(crate) fn descriptor(&self) -> Descriptor {
        Descriptor::for_bytes(&self.media_type, &self.bytes)
    }

    /// Parses it as an image manifest.
    pub fn parse(&self) -> Option<Manifest> {
        serde_json::from_slice(&self.bytes).ok()
    }
}

impl Client {
    /// Downloads a manifest and verifies its digest.
    ///
    /// # Errors
    /// Fails if the manifest does not exist or does not match its digest.
    pub async fn manifest(
        &self,
        repository: &str,
        version: &Version,
    ) -> Result<RawManifest, Error> {
        let response = self.request_manifest(Method::GET, repository, version).await?;
        if response.status() != StatusCode::OK {
            return Err(self.not_found(response, repository, version).await);
        }
        let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
        let media_type = header(CONTENT_TYPE.as_str()).unwrap_or_default();
        let media_type = media_type.split(';').next().unwrap_or_default().trim().to_owned();
        let expected = match version {
            Version::Digest(digest) => Some(digest.clone()),
            Version::Tag(_) => digest_header(&response),
        };
        let what = format!("the manifest of `{repository}`");
        let bytes = self.read_body(response, MANIFEST_LIMIT, &what, |_| ()).await?;
        let digest = Digest::compute(&bytes);
        match expected {
            Some(expected) if expected != digest => {
                Err(Error::Altered { registry: self.registry.clone(), digest: expected })
            }
            _ => Ok(RawManifest { digest, media_type, bytes }),
        }
    }

    /// Resolves a version to a manifest digest without downloading the manifest. Returns `None` if
    /// the version does not exist.
    ///
    /// # Errors
    /// Fails if the registry is unreachable, rejects the request, or omits the digest.
    pub async fn manifest_digest(
        &self,
        repository: &str,
        version: &Version,
    ) -> Result<Option<Digest>, Error> {
        let response = self.request_manifest(Method::HEAD, repository, version).await?;
        match response.status() {
            StatusCode::OK => digest_header(&response)
                .map(Some)
                .ok_or_else(|| self.protocol_error("it returned no manifest digest")),
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(self.response_error(response).await),
        }
    }

    /// Uploads a manifest. Returns whether the registry indexed its subject for the referrers API.
    ///
    /// # Errors
    /// Fails if the registry is unreachable or rejects the request.
    pub async fn put_manifest(
        &self,
        repository: &str,
        version: &Version,
        media_type: &str,
        bytes: Vec<u8>,
    ) -> Result<bool, Error> {
        let digest = Digest::compute(&bytes);
        let url = self.url(repository, &format!("manifests/{version}"))?;
        let mut request = self.request(Method::PUT, url);
        request.body = Some((media_type.to_owned(), Bytes::from(bytes)));
        let response = self.send(&request).await?;
        if response.status() != StatusCode::CREATED {
            return Err(self.response_error(response).await);
        }
        if digest_header(&response).is_some_and(|reported| reported != digest) {
            return Err(self.protocol_error("the stored manifest differs from the uploaded one"));
        }
        Ok(response.headers().contains_key("oci-subject"))
    }

    async fn request_manifest(
        &self,
        method: Method,
        repository: &str,
        version: &Version,
    ) -> Result<Response, Error> {
        let mut request =
            self.request(method, self.url(repository, &format!("manifests/{version}"))?);
        request.accept = Some(ACCEPT);
        self.send(&request).await
    }

    async fn not_found(&self, response: Response, repository: &str, version: &Version) -> Error {
        if response.status() != StatusCode::NOT_FOUND {
            return self.response_error(response).await;
        }
        let sign = if matches!(version, Version::Tag(_)) { ':' } else { '@' };
        Error::NotFound { what: format!("{}/{repository}{sign}{version}", self.registry) }
    }
}

/// Returns the digest from the `Docker-Content-Digest` header.
fn digest_header(response: &Response) -> Option<Digest> {
    response.headers().get("docker-content-digest")?.to_str().ok()?.parse().ok()
}
