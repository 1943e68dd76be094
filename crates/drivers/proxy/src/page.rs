//! The responses that the proxy writes itself: error pages and redirects.

use http::{
    HeaderValue, Response, StatusCode,
    header::{CACHE_CONTROL, CONTENT_TYPE, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE},
};

use crate::{body::Content, forward::Failure};

/// Returns an error page with one sentence.
pub(crate) fn error(status: StatusCode, message: &str) -> Response<Content> {
    let html = format!(
        "<!doctype html>\n<html lang=\"en\">\n\
         <meta name=\"viewport\" content=\"width=device-width\">\n\
         <meta name=\"color-scheme\" content=\"light dark\">\n\
         <title>{status}</title>\n\
         <body style=\"font-family: sans-serif; max-width: 40em; margin: 4em auto; padding: 0 1em\">\n\
         <h1>{status}</h1>\n<p style=\"white-space: pre-line\">{}</p>\n</body>\n</html>\n",
        escape(message)
    );
    let mut response = local(status, "text/html; charset=utf-8", html);
    let headers = response.headers_mut();
    match status {
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("5"));
        }
        StatusCode::UNAUTHORIZED => {
            let challenge = "Basic realm=\"Restricted\", charset=\"UTF-8\"";
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
        _ => {}
    }
    response
}

/// Returns a response that must not be cached.
pub(crate) fn local(
    status: StatusCode,
    media_type: &'static str,
    body: String,
) -> Response<Content> {
    let mut response = Response::new(Content::Local(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Returns the page for a request that no backend answered.
pub(crate) fn failure(failure: &Failure) -> Response<Content> {
    match failure {
        Failure::NoBackend
        | Failure::Unreachable(_)
        | Failure::Refused(_)
        | Failure::RouteChanged => error(
            StatusCode::SERVICE_UNAVAILABLE,
            "This site is unavailable at the moment. Try again in a few minutes.",
        ),
        Failure::Maintenance(message) => error(StatusCode::SERVICE_UNAVAILABLE, message),
        Failure::Loop => error(StatusCode::LOOP_DETECTED, "This site leads back to itself."),
        Failure::Untrusted(_) => {
            error(StatusCode::BAD_GATEWAY, "The server behind this site cannot be verified.")
        }
        Failure::BadResponse => error(
            StatusCode::BAD_GATEWAY,
            "This site closed the connection unexpectedly. Try again.",
        ),
        Failure::BackendTimeout => {
            error(StatusCode::GATEWAY_TIMEOUT, "This site did not respond in time. Try again.")
        }
        Failure::ClientTimeout => {
            error(StatusCode::REQUEST_TIMEOUT, "The request body did not arrive in time.")
        }
        Failure::BodyTooLarge => {
            error(StatusCode::PAYLOAD_TOO_LARGE, "The request body exceeds the limit of this site.")
        }
        Failure::BodyBroken => {
            error(StatusCode::BAD_REQUEST, "The request body is incomplete or malformed.")
        }
    }
}

/// Returns a permanent redirect that keeps the method and body.
pub(crate) fn redirect(location: String) -> Response<Content> {
    let Ok(location) = HeaderValue::try_from(location) else {
        return error(
            StatusCode::INTERNAL_SERVER_ERROR,
            "This site redirects to an invalid address.",
        );
    };
    let mut response = Response::new(Content::EMPTY);
    *response.status_mut() = StatusCode::PERMANENT_REDIRECT;
    response.headers_mut().insert(LOCATION, location);
    response
}

/// Returns the URL that a redirect to the host name or URL `target` leads to. A host name gets
/// HTTPS if there is an `https_port`.
pub(crate) fn location(target: &str, https_port: Option<u16>, path_and_query: &str) -> String {
    // Anything but a path would become part of the host name.
    let path_and_query = if path_and_query.starts_with('/') { path_and_query } else { "/" };
    let (scheme, rest) = target
        .split_once("://")
        .unwrap_or((if https_port.is_some() { "https" } else { "http" }, target));
    if rest.contains(['/', '?', '#']) {
        let (address, fragment) = rest.split_at(rest.find('#').unwrap_or(rest.len()));
        let query = path_and_query.find('?').filter(|_| !address.contains('?'));
        let query = query.map_or("", |start| &path_and_query[start..]);
        return format!("{scheme}://{address}{query}{fragment}");
    }
    let has_port = rest.contains(':') && !rest.ends_with(']');
    match https_port.filter(|port| *port != 443 && rest == target && !has_port) {
        Some(port) => format!("{scheme}://{rest}:{port}{path_and_query}"),
        None => format!("{scheme}://{rest}{path_and_query}"),
    }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
