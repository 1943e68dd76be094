//! Downloading and uploading of blobs.

use bytes::Bytes;
use reqwest::{Method, StatusCode, Url, header::LOCATION};
use sha2::{Digest as _, Sha256};

use super::Client;
use crate::{Descriptor, Error, digest::Digest};

impl Client {
    /// Downloads a blob and verifies it against its descriptor.
    ///
    /// # Errors
    /// Fails if the blob does not exist, exceeds the pack size limit, or does not match its digest.
    pub async fn blob(&self, repository: &str, blob: &Descriptor) -> Result<Vec<u8>, Error> {
        let Descriptor { digest, size, .. } = blob;
        if *size > self.pack_limit {
            return Err(Error::TooLarge { what: format!("`{digest}`"), limit: self.pack_limit });
        }
        let mut request =
            self.request(Method::GET, self.url(repository, &format!("blobs/{digest}"))?);
        request.timeout = self.transfer_timeout;
        let response = self.send(&request).await?;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND => {
                return Err(Error::NotFound { what: format!("{repository}@{digest}") });
            }
            _ => return Err(self.response_error(response).await),
        }
        let mut hasher = Sha256::new();
        let altered = || Error::Altered { registry: self.registry.clone(), digest: digest.clone() };
        let read = self.read_body(response, *size, "the blob", |chunk| hasher.update(chunk)).await;
        // A blob that exceeds its declared size cannot match.
        let bytes = read.map_err(|err| match err {
            Error::TooLarge { .. } => altered(),
            err => err,
        })?;
        if Digest::from_hasher(hasher) == *digest { Ok(bytes) } else { Err(altered()) }
    }

    /// Returns whether a repository has a blob.
    ///
    /// # Errors
    /// Fails if the registry is unreachable or rejects the request.
    pub async fn has_blob(&self, repository: &str, digest: &Digest) -> Result<bool, Error> {
        let url = self.url(repository, &format!("blobs/{digest}"))?;
        let response = self.send(&self.request(Method::HEAD, url)).await?;
        match response.status() {
            StatusCode::OK => Ok(true),
            StatusCode::NOT_FOUND => Ok(false),
            _ => Err(self.response_error(response).await),
        }
    }

    /// Uploads a blob unless the repository already has it. Returns whether it was uploaded.
    ///
    /// # Errors
    /// Fails if the registry is unreachable or rejects the request.
    pub async fn push_blob(&self, repository: &str, bytes: Bytes) -> Result<bool, Error> {
        let digest = Digest::compute(&bytes);
        if self.has_blob(repository, &digest).await? {
            return Ok(false);
        }
        let start_request = self.request(Method::POST, self.url(repository, "blobs/uploads/")?);
        let response = self.send(&start_request).await?;
        if response.status() != StatusCode::ACCEPTED {
            return Err(self.response_error(response).await);
        }
        let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
        let location =
            location.ok_or_else(|| self.protocol_error("it returned no upload location"))?;
        let mut request = self.request(Method::PUT, self.upload_url(&start_request.url, location)?);
        request.url.query_pairs_mut().append_pair("digest", digest.as_str());
        request.timeout = self.transfer_timeout;
        request.body = Some(("application/octet-stream".to_owned(), bytes));
        let response = self.send(&request).await?;
        match response.status() {
            StatusCode::CREATED => Ok(true),
            _ => Err(self.response_error(response).await),
        }
    }

    /// Resolves the upload URL from a `Location` header.
    fn upload_url(&self, request_url: &Url, location: &str) -> Result<Url, Error> {
        let mut url = self.join(request_url, location)?;
        // Registries behind a TLS-terminating proxy often return `http` URLs.
        if url.host() == self.base.host() && url.port() == self.base.port() {
            let _ = url.set_scheme(self.base.scheme());
        }
        self.check_encryption(&url)?;
        Ok(url)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;

    #[test]
    fn blobs_are_never_sent_without_encryption_by_accident() {
        let client = Client::new("registry.example.com", None, &Options::default()).unwrap();
        let asked = client.url("a/b", "blobs/uploads/").unwrap();
        let url = |location| client.upload_url(&asked, location).map(String::from);
        let good = "https://registry.example.com/v2/a/b/blobs/uploads/1?_state=x";
        let behind_a_proxy = good.replace("https", "http");
        for location in [good, "/v2/a/b/blobs/uploads/1?_state=x", "1?_state=x", &behind_a_proxy] {
            assert_eq!(url(location).unwrap(), good, "{location}");
        }
        assert!(url("https://blobs.example.com/1").is_ok());
        assert!(matches!(url("http://blobs.example.com/1"), Err(Error::Redirect { .. })));
    }
}
