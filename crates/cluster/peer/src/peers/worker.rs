//! A restricted worker's calls to its manager. `smr-workers` defines their contents.

use std::time::Duration;

use super::{ImageStream, Peers, uri};
use crate::{PeerError, protocol};

impl Peers {
    /// Dials a manager at an address that its member record does not have yet.
    pub fn redirect(&self, manager: u64, address: String) {
        self.inner.book.redirect(manager, address);
    }

    /// Sends a request to a manager, and waits up to `limit` for the response.
    pub async fn ask_manager(
        &self,
        manager: u64,
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<Vec<u8>, PeerError> {
        let (peer, path) = (self.inner.book.find(manager)?, uri(protocol::WORKER_REQUEST));
        self.inner.exchange(&peer, &peer.api, path, body, limit, false).await
    }

    /// Opens the stream in which a manager sends this worker's rows.
    pub async fn open_feed(
        &self,
        manager: u64,
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<ImageStream, PeerError> {
        self.open_stream(manager, protocol::WORKER_FEED, body, limit).await
    }
}
