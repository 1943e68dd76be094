//! Reads lists from the kernel through rtnetlink.

use std::{future::ready, io, time::Duration};

use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use rtnetlink::{Error, proto::NetlinkProtoError};

const MAX_RETRIES: u64 = 32;

/// Returns all entries of the dump that `request` starts.
pub(crate) async fn collect<T, S>(request: impl Fn() -> S) -> Result<Vec<T>, Error>
where
    S: Stream<Item = Result<T, Error>>,
{
    retry(|| readable(request()).try_collect()).await
}

/// Skips entries that cannot be decoded, so that one unusual link does not hide all others.
pub(crate) fn readable<T>(
    entries: impl Stream<Item = Result<T, Error>>,
) -> impl Stream<Item = Result<T, Error>> {
    entries.filter(|entry| match entry {
        Err(Error::NetlinkProtoError(error @ NetlinkProtoError::MalformedMessage { .. })) => {
            tracing::debug!(%error, "skipping a netlink message that cannot be decoded");
            ready(false)
        }
        _ => ready(true),
    })
}

/// Repeats a dump that a concurrent change interrupted, such as a container that starts.
pub(crate) async fn retry<T, F>(read: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    for attempt in 1..=MAX_RETRIES {
        match read().await {
            Err(Error::IncompleteDump) => {}
            // The connection is still discarding the rest of the interrupted dump.
            Err(Error::NetlinkError(it)) if it.to_io().kind() == io::ErrorKind::ResourceBusy => {}
            result => return result,
        }
        tokio::time::sleep(Duration::from_millis(attempt)).await;
    }
    read().await
}
