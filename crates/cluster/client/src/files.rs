//! Methods for copying files from and to containers.

use std::{io, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use http::{Method, header};
use smr_wire::{FilesQuery, routes};

use crate::{Client, Error, api::replica_path};

/// Timeout for uploading an archive.
const UPLOAD_TIMEOUT: Duration = Duration::from_hours(24);

impl Client {
    /// Streams a file or directory of a replica's container as a tar archive.
    pub async fn get_files(
        &self,
        group: &str,
        replica: &str,
        path: &str,
    ) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error> {
        let request = self.request(Method::GET, &replica_path(routes::FILES, group, replica));
        let response = self.send(request.query(&FilesQuery { path: path.to_owned() })).await?;
        let client = self.clone();
        Ok(response.bytes_stream().map_err(move |error| client.request_error(error)).boxed())
    }

    /// Unpacks a tar archive in a directory of a replica's container.
    pub async fn put_files(
        &self,
        group: &str,
        replica: &str,
        directory: &str,
        archive: BoxStream<'static, io::Result<Bytes>>,
    ) -> Result<(), Error> {
        let request = self
            .request(Method::PUT, &replica_path(routes::FILES, group, replica))
            .query(&FilesQuery { path: directory.to_owned() })
            .header(header::CONTENT_TYPE, "application/x-tar")
            .body(reqwest::Body::wrap_stream(archive));
        self.with_response_timeout(UPLOAD_TIMEOUT).send(request).await.map(drop)
    }
}
