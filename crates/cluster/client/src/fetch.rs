//! Downloads definitions and release files from arbitrary URLs.

use std::time::Duration;

use futures_util::StreamExt as _;
use reqwest::redirect::Policy;
use smr_https::{Protocols, Trust};
use tokio::time::{self, error::Elapsed};

use crate::{Error, error::root_cause};

/// Size limit for a downloaded text.
const TEXT_LIMIT: usize = 16 << 20;

/// How long a download may make no progress.
const STALL_TIMEOUT: Duration = Duration::from_mins(1);

/// Downloads a file of at most `limit` bytes.
///
/// # Errors
/// As [`fetch_text`].
pub async fn fetch_file(url: &str, timeout: Duration, limit: usize) -> Result<Vec<u8>, Error> {
    fetch_bytes(url, timeout, &|_| limit).await
}

/// Downloads a text. Certificates are verified against the CAs of [`Trust::load`]. Plain `http` is
/// accepted without verification.
///
/// # Errors
/// [`Error::Download`], [`Error::DownloadStatus`], [`Error::DownloadTooLarge`].
pub async fn fetch_text(url: &str, timeout: Duration) -> Result<String, Error> {
    text_of(url, fetch_bytes(url, timeout, &|_| TEXT_LIMIT).await?)
}

/// Downloads a text, or an archive of at most `limit` bytes if `is_archive` recognises the first
/// bytes.
///
/// # Errors
/// As [`fetch_text`].
pub async fn fetch_text_or_archive(
    url: &str,
    timeout: Duration,
    is_archive: &(dyn Fn(&[u8]) -> bool + Sync),
    limit: usize,
) -> Result<Download, Error> {
    let limit_of = |head: &[u8]| if is_archive(head) { limit } else { TEXT_LIMIT };
    let bytes = fetch_bytes(url, timeout, &limit_of).await?;
    if is_archive(&bytes) {
        return Ok(Download::Archive(bytes));
    }
    text_of(url, bytes).map(Download::Text)
}

/// The content of a download.
#[derive(Debug)]
pub enum Download {
    /// A text.
    Text(String),
    /// The raw bytes of an archive.
    Archive(Vec<u8>),
}

fn text_of(url: &str, bytes: Vec<u8>) -> Result<String, Error> {
    smr_model::decode_text(bytes)
        .map_err(|err| Error::Download { url: url.to_owned(), source: err.into() })
}

/// Downloads bytes, with a size limit that depends on the first bytes.
async fn fetch_bytes(
    url: &str,
    timeout: Duration,
    limit_of: &(dyn Fn(&[u8]) -> usize + Sync),
) -> Result<Vec<u8>, Error> {
    let failed = |err: reqwest::Error| Error::Download {
        url: url.to_owned(),
        source: root_cause(&err.without_url()),
    };
    let options = smr_https::Options {
        redirects: Policy::default(),
        // A redirect to plain HTTP would let an on-path attacker replace the definitions.
        is_https_only: url.starts_with("https://"),
        uses_proxy: true,
        protocols: Protocols::Http1,
        connect_timeout: None,
        timeout: Some(timeout),
        user_agent: concat!("smrctl/", env!("CARGO_PKG_VERSION")),
    };
    let client = smr_https::client(Trust::load(), options).map_err(failed)?;
    let stalled =
        |elapsed: Elapsed| Error::Download { url: url.to_owned(), source: elapsed.into() };
    let response = time::timeout(STALL_TIMEOUT, client.get(url).send()).await.map_err(stalled)?;
    let response = response.map_err(failed)?;
    let status = response.status().as_u16();
    if !response.status().is_success() {
        return Err(Error::DownloadStatus { url: url.to_owned(), status });
    }
    let mut body = Vec::new();
    let mut chunks = response.bytes_stream();
    while let Some(chunk) = time::timeout(STALL_TIMEOUT, chunks.next()).await.map_err(stalled)? {
        body.extend_from_slice(&chunk.map_err(failed)?);
        let limit = limit_of(&body);
        if body.len() > limit {
            return Err(Error::DownloadTooLarge { url: url.to_owned(), limit });
        }
    }
    Ok(body)
}
