//! Puts the large files of a commit on this node, from which the others copy them.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use smr_control::{Actor, Images};
use smr_model::{LARGE_FILES_REPOSITORY, ReasonCode};
use smr_pack::LargeImage;
use smr_wire::{ApiError, Code, ImagePushQuery};

use crate::{Gitops, failure::Failure};

/// How long a sync waits after the engine has refused a file, as for lack of space.
const RETRY_DELAY: Duration = Duration::from_mins(1);

/// This node's images, which exist only after its controllers.
#[derive(Clone, Default)]
pub(crate) struct OwnImages(Arc<OnceLock<Arc<dyn Images>>>);

impl fmt::Debug for OwnImages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OwnImages")
    }
}

impl Gitops {
    /// Names the place for large files. Projects that have any wait for this.
    pub fn set_images(&self, images: Arc<dyn Images>) {
        let _ = self.images.0.set(images);
    }

    /// Loads those of the images that this node lacks.
    pub(crate) async fn push_large_files(&self, all: &[LargeImage]) -> Result<(), Failure> {
        let actor = Actor::node("gitops".to_owned());
        for image in all {
            let Some(images) = self.images.0.get() else {
                return Err(Failure::internal("the node's engine is not ready for large files"));
            };
            let (name, build) = (LARGE_FILES_REPOSITORY.to_owned(), Some(image.digest()));
            let mut query = ImagePushQuery { image: name, present: build.clone(), build };
            if images.push(&query, &actor, stream::empty().boxed()).await.is_ok() {
                continue;
            }

            query.present = None;
            let archive = image.archive().map_err(unreadable).boxed();
            if let Err(error) = images.push(&query, &actor, archive).await {
                let message = format!("cannot store {}: {}", image.describe(), error.message);
                let failure = Failure::definitions(ReasonCode::Files, message, Vec::new());
                return Err(Failure { retry_after: Some(RETRY_DELAY), ..failure });
            }
        }
        Ok(())
    }
}

fn unreadable(error: std::io::Error) -> ApiError {
    ApiError::new(Code::Unavailable, error.to_string())
}
