//! The image lookups that the node provides to the object API.

use futures_util::future::BoxFuture;
use smr_model::{ImageOffer, RegistryAuth};

/// Why a registry gave no digest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct LookupFailure {
    /// The reason, for users.
    pub message: String,
    /// Whether the registry has answered that it has no such image.
    pub is_missing: bool,
}

impl LookupFailure {
    /// Creates a failure that leaves open whether the registry has the image.
    pub fn unanswered(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_missing: false }
    }
}

/// A client for image registries and for the images of nodes.
pub trait Registries: Send + Sync {
    /// Returns the image's current digest and its platforms, such as `linux/amd64`, as the registry
    /// reports them. Registries count that as a pull.
    fn digest(
        &self,
        image: String,
        auth: Option<RegistryAuth>,
    ) -> BoxFuture<'static, Result<(String, Vec<String>), LookupFailure>>;

    /// Returns the current digest of a tag, if the registry tells it without counting a pull.
    fn head_digest(
        &self,
        _image: String,
        _auth: Option<RegistryAuth>,
    ) -> BoxFuture<'static, Option<String>> {
        Box::pin(async { None })
    }

    /// Like [`head_digest`](Self::head_digest), with the reason for a refusal. Returns `None` if only the
    /// engine may get an answer.
    fn tag_digest(
        &self,
        _image: String,
        _auth: Option<RegistryAuth>,
    ) -> BoxFuture<'static, Option<Result<String, LookupFailure>>> {
        Box::pin(async { None })
    }

    /// Returns at most `limit` tags of the image's repository, and whether it has more.
    fn tags(
        &self,
        _image: String,
        _auth: Option<RegistryAuth>,
        _limit: usize,
    ) -> BoxFuture<'static, Result<(Vec<String>, bool), LookupFailure>> {
        Box::pin(async { Ok((Vec::new(), false)) })
    }

    /// Returns at least those images on a node that one of `references` names, or `None` if the
    /// node does not respond.
    fn node_images(
        &self,
        _node: u64,
        _references: Vec<String>,
    ) -> BoxFuture<'static, Option<Vec<ImageOffer>>> {
        Box::pin(async { Some(Vec::new()) })
    }
}
