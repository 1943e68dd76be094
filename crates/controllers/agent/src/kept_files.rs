//! Restores into a new container the files that a client copied into the object's first container.

use http::Request;
use http_body_util::{BodyExt as _, Full};
use smr_control::{Control, KeptArchive};
use smr_engine::ContainerEngine;
use smr_model::{ReasonCode, ReplicaKey};
use smr_reconcile::{ActionError, ActionErrorKind};

/// The timeout for uploading all archives to the engine. They are small.
const TIMEOUT: std::time::Duration = std::time::Duration::from_mins(1);

/// Copies the stored files into the new container `id`. On failure, removes the container so that
/// it never starts without them.
pub(crate) async fn restore(
    control: &Control,
    engine: &dyn ContainerEngine,
    replica: &ReplicaKey,
    id: &str,
) -> Result<(), ActionError> {
    let put_all = async {
        for archive in
            control.replicas().kept_files(&replica.object()).map_err(|error| error.to_string())?
        {
            put(engine, id, archive).await?;
        }
        Ok(())
    };
    let result = tokio::time::timeout(TIMEOUT, put_all).await;
    let Err(reason) = result.unwrap_or_else(|_| Err("timed out".to_owned())) else { return Ok(()) };
    if let Err(error) = engine.remove(id).await {
        tracing::warn!(%error, "cannot remove a container that lacks its files");
    }
    Err(ActionError {
        kind: ActionErrorKind::Refused,
        code: ReasonCode::FilesNotRestored,
        message: format!("cannot put back the files that were copied into the container: {reason}"),
    })
}

async fn put(engine: &dyn ContainerEngine, id: &str, archive: KeptArchive) -> Result<(), String> {
    let body = Full::new(archive.bytes.into()).map_err(|never| match never {}).boxed_unsync();
    let request =
        Request::put(format!("/v1.44/containers/{id}/archive?{}", archive.query)).body(body);
    let response = engine.relay(request.map_err(|error| error.to_string())?).await;
    let status = response.map_err(|error| error.to_string())?.status();
    if status.is_success() { Ok(()) } else { Err(format!("the engine responded with {status}")) }
}
