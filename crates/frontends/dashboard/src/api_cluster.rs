//! A `Cluster` backed by a control API client, local or remote.

use async_trait::async_trait;
use futures_util::{StreamExt as _, stream};
use smr_client::{Client, Error as ClientError, ExecOutput, LogSource};
use smr_wire::{
    ApiError, Code, EventQuery, ExecQuery, LinesQuery, LogLine, LogQuery, StreamItem, WatchQuery,
};

use crate::cluster::{ApiResponse, Cluster, LogChunk, Request, RunOutput, Stream};

/// A cluster reached through its control API.
pub struct ApiCluster(pub Client);

/// Converts a client error to an API error. A certificate that the handshake refuses becomes
/// `Unauthenticated`, and any other error not sent by the cluster `Unavailable`.
pub fn to_api_error(error: ClientError) -> ApiError {
    match error {
        ClientError::Api(error) => *error,
        error => {
            let is_refused = error.is_certificate_refused();
            let code = if is_refused { Code::Unauthenticated } else { Code::Unavailable };
            ApiError { hint: error.hint(), ..ApiError::new(code, error.to_string()) }
        }
    }
}

#[async_trait]
impl Cluster for ApiCluster {
    async fn request(&self, request: Request) -> Result<ApiResponse, ApiError> {
        let Request { method, path, content_type, body } = request;
        let response = self.0.forward(method, &path, content_type.as_deref(), body).await;
        let response = response.map_err(to_api_error)?;
        Ok(ApiResponse {
            status: response.status,
            content_type: response.content_type,
            body: response.body,
        })
    }

    async fn watch(&self, query: WatchQuery, stale: bool) -> Result<Stream<StreamItem>, ApiError> {
        let items = self.0.with_stale_reads(stale).watch(&query).await.map_err(to_api_error)?;
        Ok(items.map(|item| item.map_err(to_api_error)).boxed())
    }

    async fn events(&self, query: EventQuery, stale: bool) -> Result<Stream<StreamItem>, ApiError> {
        let items =
            self.0.with_stale_reads(stale).follow_events(&query).await.map_err(to_api_error)?;
        Ok(items.map(|item| item.map_err(to_api_error)).boxed())
    }

    async fn logs(
        &self,
        group: &str,
        replica: &str,
        query: LogQuery,
    ) -> Result<Stream<LogChunk>, ApiError> {
        let chunks = self.0.logs(group, replica, &query).await.map_err(to_api_error)?;
        let chunk = |chunk: smr_client::LogChunk| LogChunk {
            stderr: chunk.source == LogSource::Stderr,
            data: chunk.bytes,
        };
        Ok(chunks.map(move |it| it.map(chunk).map_err(to_api_error)).boxed())
    }

    async fn lines(&self, query: &LinesQuery) -> Result<Stream<LogLine>, ApiError> {
        let lines = self.0.lines(query).await.map_err(to_api_error)?;
        Ok(lines.map(|line| line.map_err(to_api_error)).boxed())
    }

    async fn exec(
        &self,
        group: &str,
        replica: &str,
        command: Vec<String>,
    ) -> Result<Stream<RunOutput>, ApiError> {
        let command =
            serde_json::to_string(&command).expect("a list of strings always serializes to JSON");
        let query = ExecQuery { command, ..ExecQuery::default() };
        let (input, output) =
            self.0.exec(group, replica, &query).await.map_err(to_api_error)?.split();
        let output = output.map(|item| match item {
            Ok(ExecOutput::Bytes(source, data)) => {
                Ok(RunOutput::Chunk(LogChunk { stderr: source == LogSource::Stderr, data }))
            }
            Ok(ExecOutput::Exit(code)) => Ok(RunOutput::Exit(code)),
            Err(error) => Err(to_api_error(error)),
        });
        // Keep the input alive, because dropping it ends the command.
        let held = stream::unfold((output, input), |(mut output, input)| async move {
            output.next().await.map(|item| (item, (output, input)))
        });
        Ok(held.boxed())
    }
}
