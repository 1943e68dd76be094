//! The `Watch` service, which multiplexes many watches on one stream.
//!
//! One task per stream reads requests, polls its watches and writes responses. A client that does
//! not read blocks that task, and its watches fall back to history, which uses no memory.

mod stream;
mod watcher;

use std::pin::Pin;

use futures_util::{Stream, StreamExt, stream as streams};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

use crate::{
    proto::etcdserverpb::{WatchRequest, WatchResponse, watch_server::Watch},
    shared::{Shared, wants_leader},
    watch::stream::WatchStream,
};

/// Maximum queued responses per stream.
const RESPONSE_QUEUE_SIZE: usize = 8;

pub(crate) struct WatchService(pub(crate) Shared);

#[tonic::async_trait]
impl Watch for WatchService {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchResponse, Status>> + Send>>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.0.require_leader(&request)?;
        let permit = self.0.stream_permit()?;
        let needs_leader = wants_leader(&request);
        let (responses, receiver) = mpsc::channel(RESPONSE_QUEUE_SIZE);
        let stream =
            WatchStream::new(self.0.clone(), request.into_inner(), responses, needs_leader);
        tokio::spawn(async move {
            stream.run().await;
            drop(permit);
        });
        let responses = streams::unfold(receiver, |mut receiver| async move {
            receiver.recv().await.map(|response| (response, receiver))
        });
        Ok(Response::new(responses.boxed()))
    }
}
