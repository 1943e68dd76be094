//! Forwards third-party requests with the user's credentials.

use bytes::Bytes;
use http::{Method, header};

use crate::{Client, Error};

/// An unmodified response, which may have an error status.
#[derive(Debug, Clone)]
pub struct Forwarded {
    /// HTTP status.
    pub status: u16,
    /// The content type of the body.
    pub content_type: String,
    /// The body.
    pub body: Bytes,
}

impl Client {
    /// Forwards a request unchanged to `path`, which may include a query. The caller is responsible
    /// for authorising it.
    ///
    /// # Errors
    /// When there is no response.
    pub async fn forward(
        &self,
        method: Method,
        path: &str,
        content_type: Option<&str>,
        body: Bytes,
    ) -> Result<Forwarded, Error> {
        let mut request = self.raw_request(method, path);
        if let Some(kind) = content_type {
            request = request.header(header::CONTENT_TYPE, kind);
        }
        if !body.is_empty() {
            request = request.body(body);
        }
        let response = self.in_time(self.execute(request)).await?;
        let status = response.status().as_u16();
        let kind = response.headers().get(header::CONTENT_TYPE);
        let content_type = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default().to_owned();
        let body = self.body(response).await?;
        Ok(Forwarded { status, content_type, body })
    }
}
