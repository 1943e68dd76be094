//! Strict request extractors that report invalid input in the API's error envelope.

use axum::{
    extract::{FromRequest, FromRequestParts, Request},
    http::request::Parts,
    response::{IntoResponse, Response},
};
use http::{StatusCode, header};
use http_body_util::BodyExt as _;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use smr_control::Control;
use smr_wire::{Code, ReadQuery, content::SMALL_BODY_BYTES};

use crate::{
    api::Api,
    caller::Caller,
    respond::{Failure, json},
};

/// Query parameters.
pub(crate) struct Query<T>(pub(crate) T);

impl<T: DeserializeOwned + Send> FromRequestParts<Api> for Query<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &Api) -> Result<Self, Failure> {
        let bad_query = |rejection: axum::extract::rejection::QueryRejection| {
            Failure::new(
                Code::BadRequest,
                format!("cannot read the query: {}", rejection.body_text()),
            )
            .hint("the API description at `/api/v1/openapi.json` lists the parameters")
        };
        axum::extract::Query::try_from_uri(&parts.uri).map(|query| Self(query.0)).map_err(bad_query)
    }
}

/// Path parameters.
pub(crate) struct Path<T>(pub(crate) T);

impl<T: DeserializeOwned + Send> FromRequestParts<Api> for Path<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Failure> {
        match axum::extract::Path::from_request_parts(parts, api).await {
            Ok(path) => Ok(Self(path.0)),
            Err(rejection) => Err(Failure::new(
                Code::BadRequest,
                format!("cannot read the path: {}", rejection.body_text()),
            )),
        }
    }
}

/// Path parameters that name an object, whose kind is implied by the route.
#[derive(Debug, Deserialize)]
pub(crate) struct NamePath {
    pub(crate) group: String,
    pub(crate) name: String,
}

/// Path parameters that name an object and an action on it.
#[derive(Debug, Deserialize)]
pub(crate) struct ActionPath {
    pub(crate) group: String,
    pub(crate) name: String,
    pub(crate) action: String,
}

/// A [`Control`] for reads, with the consistency requested in [`ReadQuery`] and limited to what the
/// caller's role may see.
pub(crate) struct ReadControl(pub(crate) Control);

impl FromRequestParts<Api> for ReadControl {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Failure> {
        let Query(ReadQuery { stale }) = Query::from_request_parts(parts, api).await?;
        let caller = Caller::from_request_parts(parts, api).await?;
        Ok(Self(api.control.with_stale_reads(stale).for_role(caller.role())))
    }
}

/// A typed JSON body of a request or a response. An empty request body is treated as `{}`.
pub(crate) struct Json<T>(pub(crate) T);

impl<T: DeserializeOwned> FromRequest<Api> for Json<T> {
    type Rejection = Failure;

    async fn from_request(request: Request, api: &Api) -> Result<Self, Failure> {
        let body = read(request, api.config.body_limit.min(SMALL_BODY_BYTES)).await?;
        parse(if body.trim().is_empty() { "{}" } else { &body }).map(Self)
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        json(StatusCode::OK, &self.0)
    }
}

/// A typed JSON body that contains definitions, and may therefore be as large as [`Text`].
pub(crate) struct LargeJson<T>(pub(crate) T);

impl<T: DeserializeOwned> FromRequest<Api> for LargeJson<T> {
    type Rejection = Failure;

    async fn from_request(request: Request, api: &Api) -> Result<Self, Failure> {
        parse(&read(request, api.config.body_limit).await?).map(Self)
    }
}

fn parse<T: DeserializeOwned>(body: &str) -> Result<T, Failure> {
    smr_model::parse_request_json(body.as_bytes()).map_err(|error| {
        Failure::new(Code::BadRequest, format!("cannot read the body: {error}"))
            .hint("the API description at `/api/v1/openapi.json` lists the fields")
    })
}

/// The body as text.
pub(crate) struct Text(pub(crate) String);

impl FromRequest<Api> for Text {
    type Rejection = Failure;

    async fn from_request(request: Request, api: &Api) -> Result<Self, Failure> {
        read(request, api.config.body_limit).await.map(Self)
    }
}

async fn read(request: Request, limit: usize) -> Result<String, Failure> {
    let too_large = || {
        Failure::new(Code::TooLarge, format!("the body is larger than {limit} bytes"))
            .hint("send fewer documents at a time, or raise `api.body_limit` in smr.toml")
    };
    let caller = request.extensions().get::<Caller>().cloned();
    let announced = request.headers().get(header::CONTENT_LENGTH);
    let announced = announced.and_then(|value| value.to_str().ok()?.parse::<usize>().ok());
    if announced.is_some_and(|bytes| bytes > limit) {
        return Err(too_large());
    }
    let mut body = request.into_body();
    let mut bytes = Vec::with_capacity(announced.unwrap_or_default().min(1 << 20));
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else {
            return Err(Failure::new(Code::BadRequest, "the request body is incomplete"));
        };
        let Ok(data) = frame.into_data() else { continue };
        if bytes.len() + data.len() > limit {
            return Err(too_large());
        }
        bytes.extend_from_slice(&data);
    }
    // The certificate may have been revoked or expired during a slow upload.
    if let Some(caller) = caller {
        caller.check()?;
    }
    smr_model::decode_text(bytes)
        .map_err(|why| Failure::new(Code::BadRequest, format!("the body cannot be read: {why}")))
}
