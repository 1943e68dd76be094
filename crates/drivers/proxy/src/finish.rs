//! The last step of every response of a route: its `headers`, compression and cookies.

use http::{
    HeaderName, HeaderValue, Response,
    header::{CACHE_CONTROL, CONTENT_TYPE, EXPIRES, LOCATION, SET_COOKIE, WWW_AUTHENTICATE},
};

use crate::{body::Content, compress::Negotiation, proxy::Shared, table::Entry};

/// An error page or a redirect to a login must stay readable, and must not be cached like the site.
const KEPT_IN_REFUSALS: [HeaderName; 5] =
    [CACHE_CONTROL, CONTENT_TYPE, EXPIRES, LOCATION, WWW_AUTHENTICATE];

/// What the handling of a request leaves to do to its response.
#[derive(Default)]
pub(crate) struct Finish {
    /// Whether the response comes from the route's backend or is its `redirect`.
    pub(crate) is_from_target: bool,
    pub(crate) compression: Option<Negotiation>,
    /// The sticky cookie and a renewed session, which `headers` cannot remove.
    pub(crate) cookies: Vec<HeaderValue>,
}

impl Finish {
    pub(crate) fn apply(self, response: &mut Response<Content>, route: &Entry, shared: &Shared) {
        let headers = response.headers_mut();
        for (name, value) in &route.headers {
            // A login needs the cookies of the auth server.
            if !self.is_from_target && (KEPT_IN_REFUSALS.contains(name) || name == SET_COOKIE) {
                continue;
            }
            if value.is_empty() {
                headers.remove(name);
            } else {
                headers.insert(name, value.clone());
            }
        }
        for cookie in self.cookies {
            headers.append(SET_COOKIE, cookie);
        }

        if let Some(compression) = self.compression {
            compression.apply(response, &shared.compressors);
        }
    }
}
