//! Keeps requests from nodes that would ignore a part of them.

use smr_cli_runtime::error::Error;
use smr_client::Client;
use smr_model::{Feature, NodeFeatures};
use smr_wire::{ApiError, Code, NodeView};

/// Fails if a node lacks the feature that `what` needs.
pub(crate) fn require(nodes: &[NodeView], feature: Feature, what: &str) -> Result<(), Error> {
    let mut started = nodes.iter().map(|it| &it.status).filter(|it| !it.version.is_empty());
    let Some(older) = started.find(|it| !NodeFeatures::from(*it).has(feature)) else {
        return Ok(());
    };
    let message = format!("node `{}` is too old for `{what}`", older.name);
    Err(ApiError::new(Code::Conflict, message).hint("run `smrctl upgrade`").into())
}

/// Checks definitions for guards, which an older node would drop with only a warning.
pub(crate) async fn check_routes(client: &Client, text: &str) -> Result<(), Error> {
    if !text.to_ascii_lowercase().contains("routes") {
        return Ok(());
    }
    let documents = smr_model::parse(text, &"".into()).documents;
    match documents
        .iter()
        .find_map(|it| it.definition.fields_requiring(Feature::RouteGuards).into_iter().next())
    {
        Some(field) => require(&client.nodes().await?.items, Feature::RouteGuards, &field),
        None => Ok(()),
    }
}

/// Awaits a request for history, whose path an older node does not know.
pub(crate) async fn with_history<T>(
    client: &Client,
    what: &str,
    request: impl Future<Output = Result<T, smr_client::Error>>,
) -> Result<T, Error> {
    let result = request.await;
    if result.as_ref().is_err_and(|it| it.code() == Some(Code::NotFound)) {
        require(&client.nodes().await?.items, Feature::History, what)?;
    }
    Ok(result?)
}
