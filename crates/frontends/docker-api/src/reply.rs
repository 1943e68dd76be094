//! Responses and errors in Docker's format.

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use serde::Serialize;
use smr_control::RelayBody;
use smr_docker_spec::InvalidRequest;
use smr_wire::ApiError;

/// The result of a handler.
pub(crate) type Reply = Result<Response<RelayBody>, Failure>;

/// An error response. Clients act on the status: `docker run` pulls the image after a 404, and
/// `docker inspect` tries the next kind of object only after a 404.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    /// The error for an update with a stale `version`. Clients match this message to retry.
    pub(crate) fn out_of_sequence() -> Self {
        Self::internal("rpc error: code = Unknown desc = update out of sequence")
    }

    pub(crate) fn into_response(self) -> Response<RelayBody> {
        json(self.status, &serde_json::json!({ "message": self.message }))
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        let status = match StatusCode::from_u16(error.code.status()) {
            Ok(StatusCode::UNPROCESSABLE_ENTITY) => StatusCode::BAD_REQUEST,
            status => status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        };
        let details = error.details.into_iter().map(|detail| detail.message);
        let parts: Vec<String> =
            [error.message].into_iter().chain(details).chain(error.hint).collect();
        Self::new(status, parts.join("; "))
    }
}

impl From<smr_control::Error> for Failure {
    fn from(error: smr_control::Error) -> Self {
        ApiError::from(error).into()
    }
}

impl From<InvalidRequest> for Failure {
    fn from(error: InvalidRequest) -> Self {
        Self::invalid(error.0)
    }
}

/// Returns a response without a body.
pub(crate) fn empty(status: StatusCode) -> Response<RelayBody> {
    let mut response = Response::new(RelayBody::default());
    *response.status_mut() = status;
    response
}

/// Returns a JSON response.
pub(crate) fn json(status: StatusCode, value: &impl Serialize) -> Response<RelayBody> {
    let mut text = serde_json::to_vec(value).expect("responses have only string keys");
    text.push(b'\n');
    with_body(status, "application/json", full(text))
}

/// Returns a response whose headers are sent at once, followed by each chunk as it arrives.
pub(crate) fn stream(
    content_type: &'static str,
    chunks: impl Stream<Item = Bytes> + Send + 'static,
) -> Response<RelayBody> {
    let body = StreamBody::new(chunks.map(|chunk| Ok(Frame::data(chunk))));
    with_body(StatusCode::OK, content_type, body.boxed_unsync())
}

/// Returns a body with these bytes.
pub(crate) fn full(bytes: impl Into<Bytes>) -> RelayBody {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Returns a response with a body of this type.
pub(crate) fn with_body(
    status: StatusCode,
    content_type: &'static str,
    body: RelayBody,
) -> Response<RelayBody> {
    let mut response = empty(status).map(|_| body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
