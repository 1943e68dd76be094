//! Merges stream chunks that arrive in quick succession.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _, stream};
use tokio::time::{Instant, timeout_at};

/// The window for merging chunks. The engine sends each log line separately, and the per-chunk
/// overhead exceeds the cost of the line itself.
const MERGE_WINDOW: Duration = Duration::from_millis(2);
/// Approximate maximum size of a merged chunk.
const MAX_CHUNK_BYTES: usize = 256 << 10;

/// Returns the same bytes in fewer chunks. The first chunk after a pause is forwarded immediately.
pub(crate) fn coalesce(
    chunks: impl Stream<Item = Bytes> + Send + 'static,
) -> impl Stream<Item = Bytes> + Send + 'static {
    let state = (chunks.fuse().boxed(), None::<Instant>);
    stream::unfold(state, |(mut chunks, last)| async move {
        let first = chunks.next().await?;
        let now = Instant::now();
        if last.is_none_or(|last| now.duration_since(last) >= MERGE_WINDOW) {
            return Some((first, (chunks, Some(now))));
        }
        let mut all = BytesMut::from(first);
        let gathered = timeout_at(now + MERGE_WINDOW, async {
            while all.len() < MAX_CHUNK_BYTES
                && let Some(chunk) = chunks.next().await
            {
                all.extend_from_slice(&chunk);
            }
        });
        // Stops when the window ends or the chunk is large enough.
        let _ = gathered.await;
        Some((all.freeze(), (chunks, Some(Instant::now()))))
    })
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ready_items_are_coalesced_without_waiting_for_more() {
        let (sender, mut receiver) = mpsc::unbounded_channel::<Bytes>();
        let pieces = coalesce(stream::poll_fn(move |context| receiver.poll_recv(context)));
        let mut pieces = pieces.boxed();
        let send = |text: &'static str| sender.send(text.into()).unwrap();
        for text in ["a", "b", "c"] {
            send(text);
        }
        assert_eq!(pieces.next().await.unwrap(), "a", "it may be the only one");
        assert_eq!(pieces.next().await.unwrap(), "bc");
        tokio::time::sleep(MERGE_WINDOW).await;
        let start = Instant::now();
        send("d");
        assert_eq!(pieces.next().await.unwrap(), "d");
        assert_eq!(start.elapsed(), Duration::ZERO);
        drop(sender);
        assert_eq!(pieces.next().await, None);
    }
}
