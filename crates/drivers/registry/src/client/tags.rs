//! Listing of tags, such as the versions of a pack.

use std::cmp::Ordering;

use reqwest::{
    Method, StatusCode,
    header::{HeaderMap, LINK},
};
use serde::Deserialize;

use super::Client;
use crate::{Error, MANIFEST_LIMIT};

/// Number of tags requested per page.
const PAGE_SIZE: usize = 1000;

/// Maximum number of pages. A longer list would be of no use to a user.
const MAX_PAGES: usize = 100;

/// The longest valid tag. Longer ones would only fill the memory.
const MAX_TAG_BYTES: usize = 128;

impl Client {
    /// Lists the tags of a repository in the registry's order.
    ///
    /// # Errors
    /// Fails if the repository does not exist or the registry is unreachable.
    pub async fn tags(&self, repository: &str) -> Result<Vec<String>, Error> {
        Ok(self.first_tags(repository, MAX_PAGES * PAGE_SIZE).await?.0)
    }

    /// Lists at most `limit` tags from at most 100 pages, and returns whether there are more.
    ///
    /// # Errors
    /// Fails if the repository does not exist or the registry is unreachable.
    pub async fn first_tags(
        &self,
        repository: &str,
        limit: usize,
    ) -> Result<(Vec<String>, bool), Error> {
        #[derive(Deserialize)]
        struct Page {
            tags: Option<Vec<String>>,
        }
        let mut tags = Vec::<String>::new();
        let mut next = Some(self.url(repository, &format!("tags/list?n={PAGE_SIZE}"))?);
        for _ in 0..MAX_PAGES {
            let Some(url) = next.take_if(|_| tags.len() < limit) else { break };
            let request = self.request(Method::GET, url);
            let response = self.send(&request).await?;
            match response.status() {
                StatusCode::OK => {}
                StatusCode::NOT_FOUND => {
                    return Err(Error::NotFound {
                        what: format!("{}/{repository}", self.registry),
                    });
                }
                _ => return Err(self.response_error(response).await),
            }
            if let Some(link) = next_link(response.headers()) {
                let url = self.join(&request.url, &link)?;
                if url.origin() != self.base.origin() {
                    return Err(
                        self.protocol_error("the next page of the tag list is on another server")
                    );
                }
                next = Some(url);
            }
            let body = self.read_body(response, MANIFEST_LIMIT, "the list of tags", |_| ()).await?;
            let page = serde_json::from_slice::<Page>(&body)
                .map_err(|_| self.protocol_error("invalid tag list"))?;
            tags.extend(page.tags.into_iter().flatten().filter(|tag| tag.len() <= MAX_TAG_BYTES));
        }
        let has_more = next.is_some() || tags.len() > limit;
        tags.truncate(limit);
        Ok((tags, has_more))
    }
}

/// Removes the tags that hold signatures and sorts the rest by version.
pub fn versions_of(tags: Vec<String>) -> Vec<String> {
    let is_referrer = |tag: &String| {
        let digits = tag.strip_prefix("sha256-").unwrap_or_default();
        digits.len() >= 64 && digits.bytes().take(64).all(|byte| byte.is_ascii_hexdigit())
    };
    let mut versions: Vec<String> = tags.into_iter().filter(|tag| !is_referrer(tag)).collect();
    versions.sort_by(|one, other| compare_versions(one, other));
    versions
}

/// Compares versions with numeric parts as numbers, so `0.0.9` sorts before `0.0.10`.
fn compare_versions(one: &str, other: &str) -> Ordering {
    let parts = |text: &str| {
        let parts =
            text.split(['.', '-', '_']).map(|part| (part.parse::<u64>().ok(), part.to_owned()));
        parts.collect::<Vec<_>>()
    };
    parts(one).cmp(&parts(other)).then_with(|| one.cmp(other))
}

/// Returns the URL of the next page from the `Link` header.
pub(super) fn next_link(headers: &HeaderMap) -> Option<String> {
    let links = headers.get_all(LINK).iter().filter_map(|value| value.to_str().ok());
    let mut links = links.flat_map(|header| header.split(','));
    links.find_map(|link| {
        let (address, relation) = link.trim().strip_prefix('<')?.split_once('>')?;
        let is_next = relation.split(';').any(|it| it.trim().replace('"', "") == "rel=next");
        is_next.then(|| address.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use reqwest::header::HeaderValue;

    use super::*;

    #[test]
    fn versions_are_listed_in_their_order_and_without_signatures() {
        let signature = format!("sha256-{}", "0a".repeat(32));
        let tags = ["0.0.10", "latest", "0.0.9", &signature, "0.1", "sha256-x"];
        let versions = versions_of(tags.map(str::to_owned).into());
        assert_eq!(versions, ["latest", "sha256-x", "0.0.9", "0.0.10", "0.1"]);
    }

    #[test]
    fn pagination_follows_the_link_from_the_registry() {
        let next = |text: &'static str| {
            next_link(&[(LINK, HeaderValue::from_static(text))].into_iter().collect())
        };
        assert_eq!(
            next("</v2/a/tags/list?last=b&n=2>; rel=\"next\"").unwrap(),
            "/v2/a/tags/list?last=b&n=2"
        );
        assert_eq!(next("<x>; rel=prev, <y>; rel=next").unwrap(), "y");
        assert_eq!(next("<x>; rel=\"last\""), None);
    }
}
