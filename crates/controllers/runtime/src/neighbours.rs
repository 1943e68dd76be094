//! Watches all running containers of this node's engine, including those of other tools.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use http::Request;
use http_body_util::BodyExt as _;
use serde_json::Value;
use smr_control::{RelayBody, RelayError, read_whole};
use smr_engine::ContainerEngine;
use smr_model::Neighbour;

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
    let mut inspected = BTreeMap::new();

    loop {
        let listing = async {
            let mut listed = get_json(engine, "/v1.44/containers/json").await?;
            add_aliases(engine, &mut listed, &mut inspected).await;
            Ok::<_, RelayError>(listed)
        };
        publish(&tokio::time::timeout(LIST_TIMEOUT, listing).await??);

        tokio::time::sleep(MIN_INTERVAL).await;
        events.frame().await.ok_or("the engine has closed its events")??;

        // The next list answers all events that have come meanwhile.
        while let Some(Some(frame)) = events.frame().now_or_never() {
            frame?;
        }
    }
}

/// Adds the aliases of the neighbours that share a network with a replica, because a list lacks them.
/// `inspected` keeps the networks of each by its id.
async fn add_aliases(
    engine: &dyn ContainerEngine,
    listed: &mut Value,
    inspected: &mut BTreeMap<String, Value>,
) {
    let Some(summaries) = listed.as_array_mut() else { return };
    let is_replica = |summary: &Value| summary["Labels"]["managed"] == "smr";
    let networks = |summary: &Value| Neighbour::from_summary(summary).networks;

    let mut shared: BTreeSet<_> =
        summaries.iter().filter(|it| is_replica(it)).flat_map(networks).collect();
    shared.retain(|network| !matches!(&**network, "bridge" | "host" | "none"));
    let mut known = std::mem::take(inspected);

    for summary in
        summaries.iter_mut().filter(|it| !is_replica(it) && !networks(it).is_disjoint(&shared))
    {
        let id = summary["Id"].as_str().unwrap_or_default().to_owned();
        let endpoints = match known.remove(&id) {
            Some(endpoints) => endpoints,
            None => match get_json(engine, &format!("/v1.44/containers/{id}/json")).await {
                Ok(inspection) => inspection["NetworkSettings"]["Networks"].clone(),
                // It has just been removed.
                Err(_) => continue,
            },
        };

        for (network, endpoint) in
            summary["NetworkSettings"]["Networks"].as_object_mut().into_iter().flatten()
        {
            if let Some(endpoint) = endpoint.as_object_mut() {
                endpoint.insert("Aliases".to_owned(), endpoints[network]["Aliases"].clone());
            }
        }
        inspected.insert(id, endpoints);
    }
}

async fn get_json(engine: &dyn ContainerEngine, target: &str) -> Result<Value, RelayError> {
    Ok(serde_json::from_slice(&read_whole(get(engine, target).await?, MAX_LIST_BYTES).await?)?)
}

async fn get(engine: &dyn ContainerEngine, target: &str) -> Result<RelayBody, RelayError> {
    let request = Request::get(target).body(RelayBody::default())?;
    let response = engine.relay(request).await?;

    if !response.status().is_success() {
        return Err(format!("the engine answers {}", response.status()).into());
    }
    Ok(response.into_body())
}
