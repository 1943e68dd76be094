//! Requests a route's first page, to learn whether it still fails after its visitors have left.

use std::{sync::Arc, time::Duration};

use http::{
    HeaderValue, Request,
    header::{HOST, USER_AGENT},
};

use crate::{
    BackendProtocol,
    body::RequestBody,
    forward::Delivery,
    handler::rewrite,
    headers::{self, Origin},
    proxy::Shared,
    table::Entry,
    upstream::Protocol,
};

/// A visitor would have given up by then.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns whether the application fails a request for the route's own path. No guard is asked, because
/// nobody sees the response.
pub(crate) async fn fails(shared: &Shared, route: Arc<Entry>) -> Result<bool, http::Error> {
    let host = route.host.replace('*', "www");
    let path = format!("{}/", route.prefix.as_str());
    let origin = Origin {
        address: &HeaderValue::from_static("127.0.0.1"),
        authority: &host.as_str().try_into()?,
        is_https: route.uses_tls,
        is_trusted: false,
        options: &shared.options,
    };
    let protocol =
        if route.protocol == BackendProtocol::H2c { Protocol::Http2 } else { Protocol::Http1 };

    let request = Request::get(&path).header(HOST, &host).header(USER_AGENT, "smr-check");
    let (mut head, body) = request.body(RequestBody::default())?.into_parts();
    rewrite(&mut head, &body, &route, &origin, protocol)?;

    let mut delivery = Delivery::new(shared, route, (&host, &path), protocol, &[]);
    let sent = tokio::time::timeout(TIMEOUT, delivery.send(Request::from_parts(head, body))).await;
    let Ok(Ok((response, _))) = sent else { return Ok(true) };
    Ok(response.status().is_server_error() || headers::redirects_to(&response, &origin, &path))
}
