//! Merges logs: a node those of its containers, and the contacted node those of the others.

mod merger;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{
    StreamExt as _,
    future::join_all,
    stream::{self, BoxStream},
};
use jiff::Timestamp;
use smr_keyspace::STATUSES;
use smr_model::ReplicaStatus;
use smr_wire::{LineKind, LinesQuery, LogLine};
use tokio::sync::mpsc;

pub use self::merger::{LogNodes, merge_nodes};
use crate::{Error, ReplicasHandle};

/// A log. Its errors are lines of the kind [`LineKind::Gap`].
pub type Lines = BoxStream<'static, LogLine>;

/// Returns the lines that `writer` sends. It runs only while they are read.
pub fn produce<F: Future<Output = ()> + Send + 'static>(
    writer: impl FnOnce(mpsc::Sender<LogLine>) -> F,
) -> Lines {
    let (sender, mut receiver) = mpsc::channel(64);
    let writing = stream::once(writer(sender)).filter_map(|()| std::future::ready(None));
    stream::select(stream::poll_fn(move |context| receiver.poll_recv(context)), writing).boxed()
}

/// Returns the line that says why others are missing.
pub fn gap(why: impl std::fmt::Display) -> LogLine {
    LogLine::notice(LineKind::Gap, Timestamp::UNIX_EPOCH, why.to_string())
}

/// Sends lines in the order of time, until each log has ended or gone live. It holds one line per log.
///
/// A log whose first line takes longer than `patience` is left out, and remains unread.
pub async fn merge_by_time(logs: &mut [Lines], patience: Duration, out: &mpsc::Sender<LogLine>) {
    // The mark that a log is live has nothing to wait for.
    let entry = |(index, line): (usize, Option<LogLine>)| {
        line.map(|it| (((it.kind != LineKind::Live).then_some(it.time), index), it))
    };

    let firsts = logs.iter_mut().map(|log| tokio::time::timeout(patience, log.next()));
    let firsts = join_all(firsts).await.into_iter().map(Result::unwrap_or_default);
    let mut heads: BTreeMap<_, _> = firsts.enumerate().filter_map(entry).collect();

    while let Some(((time, index), line)) = heads.pop_first() {
        let _ = out.send(line).await;
        if time.is_some() {
            heads.extend(entry((index, logs[index].next().await)));
        }
    }
}

impl ReplicasHandle<'_> {
    /// Returns the statuses of the selected replicas from the local copy. One that moves has two.
    pub fn logged_replicas(self, query: &LinesQuery) -> Result<Vec<ReplicaStatus>, Error> {
        let keys =
            self.control.keys(&STATUSES)?.into_iter().filter(|(replica, _)| query.selects(replica));
        keys.filter_map(|(replica, node)| {
            self.control.row(&STATUSES.key((&replica, node))).transpose()
        })
        .collect()
    }

    /// Returns the nodes on which the selected replicas may write more, or `None` if none ever will.
    pub fn logging_nodes(self, query: &LinesQuery) -> Result<Option<BTreeSet<u64>>, Error> {
        let statuses = self.logged_replicas(query)?;
        let nodes: BTreeSet<_> =
            statuses.iter().filter(|it| !it.state.is_inactive()).map(|it| it.node_id).collect();
        let is_awaited = |key| query.selects(key) && statuses.iter().all(|it| it.key != *key);
        let assigned = self.control.keys(&smr_keyspace::ASSIGNMENTS)?;
        Ok((!nodes.is_empty() || assigned.iter().any(is_awaited)).then_some(nodes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_live_log_does_not_hold_back_the_others() {
        let line = |kind, second| {
            LogLine::notice(kind, Timestamp::from_second(second).unwrap(), "a b\n".to_owned())
        };
        let [one, two, three] = [1, 2, 3].map(|it| line(LineKind::Stdout, it));
        assert_eq!(LogLine::decode(&one.encode()).as_ref(), Some(&one));
        let mut logs = [
            stream::iter([two, line(LineKind::Live, 0)]).chain(stream::pending()).boxed(),
            stream::iter([one, three]).boxed(),
        ];
        let merged = produce(async move |out| merge_by_time(&mut logs, Duration::MAX, &out).await);
        assert_eq!(merged.map(|it| it.time.as_second()).collect::<Vec<_>>().await, [1, 2, 0, 3]);
    }
}
