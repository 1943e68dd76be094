//! Checks that every node understands a request, while a cluster is being upgraded.

use smr_cli_runtime::error::Error;
use smr_client::Client;
use smr_model::{Feature, NodeFeatures};
use smr_wire::{ApiError, Code};

/// Fails if a node lacks the feature that `what` needs, and would ignore a part of the request.
pub(crate) async fn require_feature(
    client: &Client,
    feature: Feature,
    what: &str,
) -> Result<(), Error> {
    let nodes = client.nodes().await?.items;
    let mut started = nodes.iter().map(|it| &it.status).filter(|it| !it.version.is_empty());
    let Some(older) = started.find(|it| !NodeFeatures::from(*it).has(feature)) else {
        return Ok(());
    };

    let message = format!("node `{}` is too old for `{what}`", older.name);
    Err(ApiError::new(Code::Conflict, message).hint("run `smrctl upgrade`").into())
}
