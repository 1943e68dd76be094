//! Builds and sends the request of an endpoint. The generic functions only check types and
//! serialize; the rest is compiled once.

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::header;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::RequestBuilder;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use smr_wire::{
    Endpoint, Method, ReadQuery, Route,
    content::{Binary, Json, LargeJson, MergePatch, Tar, Yaml},
};

use crate::{
    Client, Error,
    upload::{upload_time, with_body},
};

/// A value that can be sent as a request body of the format `B`.
pub trait Payload<B> {
    /// Sets the value as the body of a request.
    fn attach(self, request: RequestBuilder) -> RequestBuilder;
}

impl Payload<()> for () {
    fn attach(self, request: RequestBuilder) -> RequestBuilder {
        request
    }
}

impl<T: Serialize> Payload<Json<T>> for &T {
    fn attach(self, request: RequestBuilder) -> RequestBuilder {
        let text = serde_json::to_string(self).expect("wire types always serialize to JSON");
        with_body(request, text)
    }
}

impl<T: Serialize> Payload<LargeJson<T>> for &T {
    fn attach(self, request: RequestBuilder) -> RequestBuilder {
        Payload::<Json<T>>::attach(self, request)
    }
}

impl Payload<Yaml> for String {
    fn attach(self, request: RequestBuilder) -> RequestBuilder {
        with_body(request, self)
    }
}

impl Payload<MergePatch> for &Value {
    fn attach(self, request: RequestBuilder) -> RequestBuilder {
        with_body(request, self.to_string())
    }
}

impl Payload<Tar> for reqwest::Body {
    fn attach(self, request: RequestBuilder) -> RequestBuilder {
        request.body(self)
    }
}

impl Payload<Binary> for reqwest::Body {
    fn attach(self, request: RequestBuilder) -> RequestBuilder {
        request.body(self)
    }
}

impl Client {
    /// Calls one of [`smr_wire::endpoints`] and parses its response. `names` are the values of the
    /// path parameters, in order.
    pub fn call<const N: usize, Q: Serialize, B, T: DeserializeOwned + 'static>(
        &self,
        endpoint: &Endpoint<N, Q, B, Json<T>>,
        names: [&str; N],
        query: &Q,
        body: impl Payload<B>,
    ) -> BoxFuture<'_, Result<T, Error>> {
        self.json(self.request(endpoint, names, query, body))
    }

    /// Builds a request, for callers that read the response themselves.
    pub(crate) fn request<const N: usize, Q: Serialize, B, R>(
        &self,
        endpoint: &Endpoint<N, Q, B, R>,
        names: [&str; N],
        query: &Q,
        body: impl Payload<B>,
    ) -> RequestBuilder {
        body.attach(self.route_request(&endpoint.route, &names).query(query))
    }

    fn route_request(&self, route: &Route, names: &[&str]) -> RequestBuilder {
        if let Some(hook) = self.on_change.as_ref().filter(|_| route.is_change()) {
            hook.0();
        }
        let method = match route.method {
            Method::Get => http::Method::GET,
            Method::Post => http::Method::POST,
            Method::Put => http::Method::PUT,
            Method::Patch => http::Method::PATCH,
            Method::Delete => http::Method::DELETE,
        };
        let stale = route.stale && self.reads_stale();
        let request = self.raw_request(method, &path(route, names)).query(&ReadQuery { stale });
        match route.body {
            Some(format) => request.header(header::CONTENT_TYPE, format.media),
            None => request,
        }
    }

    fn json<T: DeserializeOwned + 'static>(
        &self,
        request: RequestBuilder,
    ) -> BoxFuture<'_, Result<T, Error>> {
        let parsed = self.receive(request).map(|received| {
            let (url, body) = received?;
            serde_json::from_slice(&body)
                .map_err(|err| Error::Protocol { url, what: format!("unexpected body, {err}") })
        });
        parsed.boxed()
    }

    /// Sends a request, and returns its path and the complete body of the response.
    fn receive(&self, request: RequestBuilder) -> BoxFuture<'_, Result<(String, Bytes), Error>> {
        Box::pin(async move {
            // Nothing shows the progress of an upload, so it gets time by its size.
            let (http, request) = request.build_split();
            let request = request.map_err(|err| self.request_error(err))?;
            let bytes = request.body().and_then(reqwest::Body::as_bytes).map_or(0, <[u8]>::len);
            let after = self.options().response;
            let patient = self.with_response_timeout(after + upload_time(bytes));

            let mut response = patient.send(RequestBuilder::from_parts(http, request)).await?;
            let (path, mut body) = (response.url().path().to_owned(), Vec::new());
            loop {
                let chunk = tokio::time::timeout(after, response.chunk()).await;
                let chunk =
                    chunk.map_err(|_| Error::Timeout { url: self.url().to_owned(), after })?;

                match chunk.map_err(|err| self.request_error(err))? {
                    Some(chunk) => body.extend_from_slice(&chunk),
                    None => return Ok((path, body.into())),
                }
            }
        })
    }
}

fn path(route: &Route, names: &[&str]) -> String {
    let mut path = route.path.to_owned();
    for (parameter, name) in route.path_parameters().zip(names) {
        path = path.replace(&format!("{{{parameter}}}"), &escape(name));
    }
    path
}

/// Percent-encodes everything that is not unreserved (RFC 3986), so that a name can never change
/// the path.
fn escape(text: &str) -> String {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

    let out = utf8_percent_encode(text, RESERVED).to_string();
    // A lone dot segment would be resolved away by URL parsers, escaped or not.
    match out.as_str() {
        "." => "%252E".to_owned(),
        ".." => "%252E%252E".to_owned(),
        _ => out,
    }
}

/// Returns the request that opens the websocket of a route as a stream of HTTP/2.
pub(crate) fn websocket_request(url: &reqwest::Url) -> http::Result<http::Request<reqwest::Body>> {
    http::Request::builder()
        .method(http::Method::CONNECT)
        .uri(url.as_str())
        .extension(hyper::ext::Protocol::from_static("websocket"))
        .header(header::SEC_WEBSOCKET_VERSION, "13")
        .body(reqwest::Body::default())
}

#[cfg(test)]
mod tests {
    use smr_wire::endpoints::{CHANGE_ROLLOUT, GET_OBJECT, READ_LOGS};

    use super::*;

    #[test]
    fn names_cannot_escape_their_path_segment() {
        assert_eq!(
            path(&GET_OBJECT.route, &["custom", "a/b", "c?d#e %"]),
            "/api/v1/objects/custom/a%2Fb/c%3Fd%23e%20%25"
        );
        assert_eq!(
            path(&READ_LOGS.route, &["..", "web-1"]),
            "/api/v1/replicas/%252E%252E/web-1/logs"
        );
        assert_eq!(
            path(&CHANGE_ROLLOUT.route, &["{name}", "{action}", "undo"]),
            "/api/v1/rollouts/%7Bname%7D/%7Baction%7D/undo"
        );
    }
}
