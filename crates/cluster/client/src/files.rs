//! Methods for copying files from and to containers.

use std::{io, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use smr_wire::{FilesQuery, endpoints};

use crate::{Client, Error};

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
        let query = FilesQuery { path: path.to_owned() };
        let request = self.request(&endpoints::GET_FILES, [group, replica], &query, ());
        let response = self.send(request).await?;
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
        let query = FilesQuery { path: directory.to_owned() };
        let archive = reqwest::Body::wrap_stream(archive);
        let request = self.request(&endpoints::PUT_FILES, [group, replica], &query, archive);
        self.with_response_timeout(UPLOAD_TIMEOUT).send(request).await.map(drop)
    }
}
