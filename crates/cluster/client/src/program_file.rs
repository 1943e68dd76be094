//! Downloads the binary that a node runs.

use std::{io, path::Path};

use futures_util::StreamExt as _;
use smr_wire::endpoints;
use tokio::{fs, io::AsyncWriteExt as _};

use crate::{Client, Error, stream::chunks};

/// The maximum size of a binary. Nodes apply the same limit to uploads.
pub const MAX_PROGRAM_BYTES: usize = 512 << 20;

impl Client {
    /// Downloads the binary of the node that this client is connected to into the new file `to`.
    /// A failure leaves no file behind.
    pub async fn download_program(&self, to: &Path) -> Result<(), Error> {
        let url = format!("{}{}", self.url(), endpoints::DOWNLOAD_PROGRAM.route.path);
        let failed = |err: io::Error| Error::Download {
            url: url.clone(),
            source: format!("cannot write `{}`: {err}", to.display()).into(),
        };
        let response = self.send(self.request(&endpoints::DOWNLOAD_PROGRAM, [], &(), ())).await?;
        let mut options = fs::OpenOptions::new();
        let mut file =
            options.write(true).create_new(true).mode(0o700).open(to).await.map_err(failed)?;
        // The node sends `Content-Length`, so the stream fails if the body is truncated.
        let mut body = chunks(self.url().to_owned(), response, Some(self.options().stream_idle));
        let saved = async {
            let mut length = 0;
            while let Some(chunk) = body.next().await {
                let chunk = chunk?;
                length += chunk.len();
                if length > MAX_PROGRAM_BYTES {
                    let limit = MAX_PROGRAM_BYTES;
                    return Err(Error::DownloadTooLarge { url: url.clone(), limit });
                }
                file.write_all(&chunk).await.map_err(failed)?;
            }
            file.flush().await.map_err(failed)
        }
        .await;
        if saved.is_err() {
            let _ = fs::remove_file(to).await;
        }
        saved
    }
}
