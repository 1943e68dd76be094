//! Requests for what the nodes remember.

use futures_util::{StreamExt as _, stream::BoxStream};
use smr_wire::{
    AlertList, AuditList, AuditQuery, LinesQuery, LogLine, PastUsage, PastUsageQuery, endpoints,
};

use crate::{Client, Error, stream::frames};

impl Client {
    /// Streams merged logs.
    pub async fn lines(
        &self,
        query: &LinesQuery,
    ) -> Result<BoxStream<'static, Result<LogLine, Error>>, Error> {
        let path = endpoints::READ_LINES.route.path;
        let chunks =
            self.chunks(self.request(&endpoints::READ_LINES, [], query, ()), false).await?;
        let invalid =
            move || Error::Protocol { url: path.into(), what: "invalid log line".to_owned() };
        Ok(frames(chunks, path)
            .map(move |frame| LogLine::decode(&frame?.bytes).ok_or_else(invalid))
            .boxed())
    }

    /// Returns up to a day of usage.
    pub async fn past_usage(&self, query: &PastUsageQuery) -> Result<PastUsage, Error> {
        self.call(&endpoints::GET_PAST_USAGE, [], query, ()).await
    }

    /// Returns entries of the audit log.
    pub async fn audit(&self, query: &AuditQuery) -> Result<AuditList, Error> {
        self.call(&endpoints::READ_AUDIT, [], query, ()).await
    }

    /// Lists what would not survive the loss of a node.
    pub async fn survival(&self) -> Result<smr_wire::SurvivalList, Error> {
        self.list_of_group(
            |it| async move { self.call(&endpoints::LIST_SURVIVAL, [], &it, ()).await },
        )
        .await
    }

    /// Lists what is wrong now.
    pub async fn problems(&self) -> Result<AlertList, Error> {
        self.list_of_group(
            |it| async move { self.call(&endpoints::LIST_PROBLEMS, [], &it, ()).await },
        )
        .await
    }
}
