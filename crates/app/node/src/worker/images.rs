//! Lets a restricted worker copy only the images of its own replicas. Others may contain secrets.

use smr_control::Control;
use smr_model::{ImageQuery, ImageRequest, full_image_name};
use smr_peer::ServiceError;
use smr_runtime::OwnImages;

/// Returns the digest of a reference or image id, or else the full name of its tag.
fn identity(image: &str) -> String {
    match image.split_once('@') {
        Some((_, digest)) => digest.to_owned(),
        None if image.starts_with("sha256:") => image.to_owned(),
        None => full_image_name(image),
    }
}

fn allowed(control: &Control, worker: u64) -> Result<Vec<String>, ServiceError> {
    let images =
        control.nodes().images_of_node(worker).map_err(|it| ServiceError(it.to_string()))?;
    Ok(images.into_iter().collect())
}

fn refusal() -> ServiceError {
    ServiceError("a restricted worker gets only the images of its own replicas".to_owned())
}

/// Fails unless the query names an image of the worker's replicas.
pub(crate) async fn check_image_query(
    control: &Control,
    worker: u64,
    query: &ImageQuery,
) -> Result<(), ServiceError> {
    // The worker may know of its assignment before this manager does.
    let _ = control.barrier().await;
    let wanted = identity(&query.image);
    allowed(control, worker)?
        .iter()
        .any(|it| identity(it) == wanted)
        .then_some(())
        .ok_or_else(refusal)
}

/// Fails unless this node would offer the image for one of the worker's replicas.
pub(crate) async fn check_image_request(
    control: &Control,
    worker: u64,
    request: &ImageRequest,
    images: &OwnImages,
) -> Result<(), ServiceError> {
    for image in allowed(control, worker)? {
        let is_named = identity(&image) == request.id;
        let query = ImageQuery { image, ..ImageQuery::default() };
        if is_named || images.offers(&query).await?.iter().any(|it| it.id == request.id) {
            return Ok(());
        }
    }
    Err(refusal())
}
