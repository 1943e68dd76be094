//! OCI referrers: manifests that refer to another manifest, such as signatures.

use reqwest::{Method, StatusCode, Url, header::CONTENT_TYPE};
use serde_json::{Value, json};

use super::{Client, tags::next_link};
use crate::{
    Descriptor, Error, MANIFEST_LIMIT, Version,
    digest::Digest,
    manifest::{IMAGE_INDEX, IMAGE_MANIFEST, Index, Manifest, to_json},
};

/// Maximum number of referrer pages to read.
const MAX_PAGES: usize = 100;
/// Number of matching referrers after which no further page is read.
const MAX_REFERRERS: usize = 100;

/// One page of a referrers API response.
struct Page {
    index: Vec<u8>,
    next: Option<Url>,
}

impl Client {
    /// Lists the referrers of `subject` that have this artifact type. Falls back to the referrers
    /// tag if the registry lacks the referrers API.
    ///
    /// # Errors
    /// Fails if the registry is unreachable or rejects the request.
    pub async fn referrers(
        &self,
        repository: &str,
        subject: &Digest,
        artifact_type: &str,
    ) -> Result<Vec<Descriptor>, Error> {
        let mut url = self.url(repository, &format!("referrers/{subject}"))?;
        url.query_pairs_mut().append_pair("artifactType", artifact_type);
        let Some(mut page) = self.referrers_page(url).await? else {
            let index = self.tagged_referrers(repository, subject).await?.unwrap_or_default();
            return Ok(entries_of_type(&index, artifact_type));
        };
        let mut found = entries_of_type(&page.index, artifact_type);
        for _ in 1..MAX_PAGES {
            let Some(url) = page.next.filter(|_| found.len() < MAX_REFERRERS) else { break };
            let Some(next) = self.referrers_page(url).await? else { break };
            found.extend(entries_of_type(&next.index, artifact_type));
            page = next;
        }
        Ok(found)
    }

    /// Uploads a manifest that has a subject, so that [`Self::referrers`] finds it.
    pub(super) async fn attach(&self, repository: &str, manifest: &Manifest) -> Result<(), Error> {
        let bytes = to_json(manifest);
        let mut entry = Descriptor::for_bytes(IMAGE_MANIFEST, &bytes);
        let version = Version::Digest(entry.digest.clone());
        let is_listed = self.put_manifest(repository, &version, IMAGE_MANIFEST, bytes).await?;
        let Some(subject) = manifest.subject.as_ref().filter(|_| !is_listed) else {
            return Ok(());
        };
        entry.artifact_type.clone_from(&manifest.artifact_type);
        entry.annotations.clone_from(&manifest.annotations);
        let list = self.tagged_referrers(repository, &subject.digest).await?;
        let list = with_entry(list.as_deref(), &entry)
            .ok_or_else(|| self.protocol_error("invalid signature list"))?;
        let tag = Version::Tag(subject.digest.as_tag());
        self.put_manifest(repository, &tag, IMAGE_INDEX, list).await.map(drop)
    }

    /// Fetches a page from the referrers API. Returns `None` if the registry does not support it.
    async fn referrers_page(&self, url: Url) -> Result<Option<Page>, Error> {
        let mut request = self.request(Method::GET, url);
        request.accept = Some(IMAGE_INDEX);
        let response = self.send(&request).await?;
        let status = response.status();
        let media_type = response.headers().get(CONTENT_TYPE);
        let is_index =
            media_type.is_some_and(|it| it.as_bytes().starts_with(IMAGE_INDEX.as_bytes()));
        match status {
            StatusCode::OK if is_index => {
                let what = "the list of signatures";
                let link = next_link(response.headers());
                let next = link.and_then(|link| request.url.join(&link).ok()).map(|link| {
                    // Behind a proxy, a registry may not know its public scheme and host.
                    let mut next = self.base.clone();
                    next.set_path(link.path());
                    next.set_query(link.query());
                    next
                });
                let index = self.read_body(response, MANIFEST_LIMIT, what, |_| ()).await?;
                Ok(Some(Page { index, next }))
            }
            StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS => {
                Err(self.response_error(response).await)
            }
            status if status.is_server_error() => Err(self.response_error(response).await),
            // Registries signal an unsupported endpoint in many ways.
            _ => Ok(None),
        }
    }

    /// Fetches the index under the fallback tag derived from the digest.
    async fn tagged_referrers(
        &self,
        repository: &str,
        subject: &Digest,
    ) -> Result<Option<Vec<u8>>, Error> {
        match self.manifest(repository, &Version::Tag(subject.as_tag())).await {
            Ok(list) => Ok(Some(list.bytes)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(err) => Err(err),
        }
    }
}

/// Returns the entries of one type in an index. Registries may ignore the request's filter.
fn entries_of_type(index: &[u8], artifact_type: &str) -> Vec<Descriptor> {
    let mut found = serde_json::from_slice(index).map_or(Vec::new(), |it: Index| it.manifests);
    found.retain(|it| it.artifact_type.as_deref() == Some(artifact_type));
    found
}

/// Adds an entry to an index, preserving existing entries and unknown fields.
fn with_entry(list: Option<&[u8]>, entry: &Descriptor) -> Option<Vec<u8>> {
    let empty = || json!({"schemaVersion": 2, "mediaType": IMAGE_INDEX, "manifests": []});
    let mut list: Value = match list {
        Some(list) => serde_json::from_slice(list).ok()?,
        None => empty(),
    };
    let manifests = list.get_mut("manifests")?.as_array_mut()?;
    if !manifests.iter().any(|it| it["digest"] == entry.digest.as_str()) {
        manifests.push(serde_json::to_value(entry).ok()?);
    }
    Some(to_json(&list))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_referrers_list_keeps_entries_of_other_clients() {
        let one = Descriptor::for_bytes(IMAGE_MANIFEST, b"1");
        let first = with_entry(None, &one).unwrap();
        assert_eq!(with_entry(Some(&first), &one).unwrap(), first, "never twice");
        let text = String::from_utf8(first).unwrap();
        let theirs = text.replace(r#""size":1"#, r#""size":1,"platform":{"os":"linux"}"#);
        let both =
            with_entry(Some(theirs.as_bytes()), &Descriptor::for_bytes(IMAGE_MANIFEST, b"2"));
        let both: Value = serde_json::from_slice(&both.unwrap()).unwrap();
        assert_eq!(both["manifests"][0]["platform"]["os"], "linux");
        assert_eq!(both["manifests"].as_array().unwrap().len(), 2);
        assert_eq!(with_entry(Some(b"[]"), &one), None);
    }
}
