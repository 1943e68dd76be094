//! Binds a handler to an endpoint, and checks at compile time that their types agree.

use std::sync::Arc;

use axum::{
    body::Body,
    extract::{Request, State},
    handler::Handler,
    response::Response,
    routing::{MethodFilter, MethodRouter, on},
};
use futures_util::future::BoxFuture;
use http::{HeaderMap, StatusCode};
use smr_wire::{Endpoint, Method, Route, content, endpoints};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, LargeJson, Path, Query, ReadControl, Text},
    respond::{Failure, Unchecked},
};

const WEBSOCKETS: [&Route; 3] =
    [&endpoints::EXEC.route, &endpoints::RUN.route, &endpoints::CONNECT_PORT.route];

type ResponseFuture = BoxFuture<'static, Response>;

/// A route and its handler. The handler's type is erased, so that axum's services are compiled
/// once and not once per route.
pub(crate) struct Binding {
    pub(crate) route: &'static Route,
    handler: Arc<dyn Fn(Request, Api) -> ResponseFuture + Send + Sync>,
}

/// Binds a handler that takes the endpoint's query and body, and returns its response.
pub(crate) fn bind<const N: usize, Q, B, R, H, T, Arguments>(
    endpoint: &'static Endpoint<N, Q, B, R>,
    handler: H,
) -> Binding
where
    H: Handler<T, Api, Future = ResponseFuture> + Serves<Arguments, Q, B, R> + Copy,
{
    let handler = Arc::new(move |request: Request, api: Api| Handler::call(handler, request, api));
    Binding { route: &endpoint.route, handler }
}

impl Binding {
    pub(crate) fn into_method_router(self) -> MethodRouter<Api> {
        let filter = match self.route.method {
            // HTTP/2 opens a websocket with another method.
            Method::Get if WEBSOCKETS.contains(&self.route) => {
                MethodFilter::GET.or(MethodFilter::CONNECT)
            }
            Method::Get => MethodFilter::GET,
            Method::Post => MethodFilter::POST,
            Method::Put => MethodFilter::PUT,
            Method::Patch => MethodFilter::PATCH,
            Method::Delete => MethodFilter::DELETE,
        };
        let handler = self.handler;
        on(filter, move |State(api): State<Api>, request: Request| handler(request, api))
    }
}

/// A handler for an endpoint with the query `Q`, the body `B` and the response `R`.
#[diagnostic::on_unimplemented(
    message = "the handler does not fit the query `{Q}`, the body `{B}` and the response `{R}`",
    note = "`ArgumentOf` and `ResponseOf` list what a handler may take and return"
)]
pub(crate) trait Serves<Arguments, Q, B, R> {}

macro_rules! serves {
    ($(($($argument:ident),*))*) => {$(
        impl<H, F, Q, B, R, $($argument: ArgumentOf<Q, B>),*> Serves<($($argument,)*), Q, B, R> for H
        where
            H: Fn($($argument),*) -> F,
            F: Future<Output: ResponseOf<R>>,
        {
        }
    )*};
}

serves! { () (A1) (A1, A2) (A1, A2, A3) (A1, A2, A3, A4) (A1, A2, A3, A4, A5) }

/// What a handler may take.
pub(crate) trait ArgumentOf<Q, B> {}

impl<Q, B> ArgumentOf<Q, B> for State<Api> {}
impl<Q, B> ArgumentOf<Q, B> for Caller {}
impl<Q, B> ArgumentOf<Q, B> for ReadControl {}
impl<Q, B> ArgumentOf<Q, B> for HeaderMap {}
impl<Q, B, T> ArgumentOf<Q, B> for Path<T> {}
impl<Q, B> ArgumentOf<Q, B> for Query<Q> {}
impl<Q, T> ArgumentOf<Q, content::Json<T>> for Json<T> {}
impl<Q, T> ArgumentOf<Q, content::LargeJson<T>> for LargeJson<T> {}
impl<Q> ArgumentOf<Q, content::Yaml> for Text {}
impl<Q> ArgumentOf<Q, content::MergePatch> for Text {}
impl<Q> ArgumentOf<Q, content::Tar> for Body {}
impl<Q> ArgumentOf<Q, content::Binary> for Body {}
/// For the handshake of a websocket.
impl<Q> ArgumentOf<Q, ()> for Request {}

/// What a handler may return.
pub(crate) trait ResponseOf<R> {}

impl<R, T: ResponseOf<R>> ResponseOf<R> for Result<T, Failure> {}
impl<R, T: ResponseOf<R>> ResponseOf<R> for (StatusCode, T) {}
impl<T> ResponseOf<content::Json<T>> for Json<T> {}
impl<T> ResponseOf<content::Json<T>> for Unchecked {}
impl<T> ResponseOf<content::Lines<T>> for Response {}
impl ResponseOf<content::Frames> for Response {}
impl ResponseOf<content::Tar> for Response {}
impl ResponseOf<content::Binary> for Response {}
impl ResponseOf<content::Text> for Response {}
impl ResponseOf<content::Text> for StatusCode {}
