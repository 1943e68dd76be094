//! Watches all running containers of this node's engine, including those of other tools.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use http::Request;
use http_body_util::BodyExt as _;
use serde_json::Value;
use smr_control::{RelayBody, RelayError, read_whole};
use smr_engine::ContainerEngine;

/// The least time between two lists, however many containers start.
const MIN_INTERVAL: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_secs(10);
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_LIST_BYTES: usize = 32 << 20;

/// `{"type":["container"],"event":["start","die"]}`. An engine at rest then sends nothing.
const EVENTS: &str = "/v1.44/events?filters=%7B%22type%22%3A%5B%22container%22%5D%2C%22event%22%3A%5B%22start%22%2C%22die%22%5D%7D";

/// Calls `publish` with the engine's list of running containers whenever that has changed, until it is dropped.
pub async fn watch_neighbours(engine: Arc<dyn ContainerEngine>, publish: impl Fn(&Value) + Sync) {
    loop {
        if let Err(error) = follow(&*engine, &publish).await {
            tracing::debug!(%error, "cannot follow the engine's other containers");
        }
        publish(&Value::Null);
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn follow(
    engine: &dyn ContainerEngine,
    publish: &(dyn Fn(&Value) + Sync),
) -> Result<(), RelayError> {
    let mut events = get(engine, EVENTS).await?;

    loop {
        let listing = async {
            read_whole(get(engine, "/v1.44/containers/json").await?, MAX_LIST_BYTES).await
        };
        let listed = tokio::time::timeout(LIST_TIMEOUT, listing).await??;
        publish(&serde_json::from_slice(&listed)?);

        tokio::time::sleep(MIN_INTERVAL).await;
        events.frame().await.ok_or("the engine has closed its events")??;

        // The next list answers all events that have come meanwhile.
        while let Some(Some(frame)) = events.frame().now_or_never() {
            frame?;
        }
    }
}

async fn get(engine: &dyn ContainerEngine, target: &str) -> Result<RelayBody, RelayError> {
    let request = Request::get(target).body(RelayBody::default())?;
    let response = engine.relay(request).await?;

    if !response.status().is_success() {
        return Err(format!("the engine answers {}", response.status()).into());
    }
    Ok(response.into_body())
}
