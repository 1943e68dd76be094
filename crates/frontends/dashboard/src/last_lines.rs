//! The last lines of a container that has exited, which usually have the cause of a crash.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use smr_model::ReplicaKey;
use smr_wire::{ApiError, Code, LineKind, LinesQuery, LogLine, LogScope};

use crate::cluster::Cluster;

const LINES: usize = 5;
const MAX_LINE_CHARS: usize = 400;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the last lines of the last container of a replica that has exited.
pub(crate) async fn read(
    cluster: &dyn Cluster,
    replica: &ReplicaKey,
) -> Result<Vec<String>, ApiError> {
    let query = LinesQuery {
        of: format!("{}/{}", replica.service(), replica.index),
        containers: LogScope::Previous,
        // One of them may say how the container ended.
        tail: Some(LINES as u64 + 1),
        ..LinesQuery::default()
    };
    let reading = async { cluster.lines(&query).await?.try_collect::<Vec<LogLine>>().await };
    let timeout = |_| ApiError::new(Code::Timeout, "the replica's node did not send its log");
    let mut lines = tokio::time::timeout(TIMEOUT, reading).await.map_err(timeout)??;

    lines.retain(|line| matches!(line.kind, LineKind::Stdout | LineKind::Stderr));
    let text = |line: &LogLine| {
        String::from_utf8_lossy(&line.text).trim_end().chars().take(MAX_LINE_CHARS).collect()
    };
    Ok(lines[lines.len().saturating_sub(LINES)..].iter().map(text).collect())
}
