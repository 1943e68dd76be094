//! Streams the output of `pre_start` steps during a wait, so that a slow migration is not silent.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{
    FutureExt as _, StreamExt as _,
    stream::{self, LocalBoxStream, SelectAll},
};
use smr_client::Client;
use smr_model::{ReplicaKey, ReplicaState, ReplicaStatus, vocabulary};
use smr_wire::LogQuery;

/// Output without a line end is shown once it is this long.
const MAX_LINE_BYTES: usize = 4096;
/// The most that is shown of what a step wrote before the wait saw it.
const EARLIER_LINES: u64 = 200;
/// How long the end of a wait is delayed for the last lines of steps.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The logs of the steps that a wait has seen.
#[derive(Default)]
pub(super) struct StepOutput<'a> {
    streams: SelectAll<LocalBoxStream<'a, (ReplicaKey, Vec<String>)>>,
    /// The containers that are or were followed.
    containers: BTreeSet<String>,
    /// The replicas from which a line has arrived.
    shown: BTreeSet<ReplicaKey>,
}

impl<'a> StepOutput<'a> {
    /// Follows the log of a step's container, once that has started.
    pub(super) fn follow(&mut self, client: &'a Client, step: &ReplicaStatus) {
        let has_started = matches!(
            step.state,
            ReplicaState::Running | ReplicaState::Completed | ReplicaState::Failed
        );
        if !has_started
            || step.container_id.is_empty()
            || !self.containers.insert(step.container_id.clone())
        {
            return;
        }

        let key = step.key.clone();
        let lines = async move {
            // The output is a courtesy. The wait must go on without it.
            let query = LogQuery { follow: true, tail: Some(EARLIER_LINES), ..LogQuery::default() };
            let chunks = client.logs(&key.group, &key.generated_name(), &query).await.ok();
            let chunks = stream::iter(chunks).flatten().filter_map(async |chunk| chunk.ok());

            let mut rest = Vec::new();
            let with_end =
                chunks.map(|chunk| Some(chunk.bytes.to_vec())).chain(stream::iter([None]));
            with_end.map(move |bytes| (key.clone(), take_lines(&mut rest, bytes.as_deref())))
        };
        self.streams.push(lines.flatten_stream().boxed_local());
    }

    /// Waits for the next lines, each with the name of its step. Never returns while no step runs.
    pub(super) async fn next(&mut self) -> Vec<String> {
        match self.streams.next().await {
            Some(lines) => self.label(lines),
            None => std::future::pending().await,
        }
    }

    /// Returns the remaining lines of the log streams.
    pub(super) async fn drain(&mut self) -> Vec<String> {
        let mut all = Vec::new();
        let read = async {
            while let Some(lines) = self.streams.next().await {
                all.extend(self.label(lines));
            }
        };
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, read).await;
        all
    }

    pub(super) fn has_shown(&self, replica: &ReplicaKey) -> bool {
        self.shown.contains(replica)
    }

    fn label(&mut self, (step, lines): (ReplicaKey, Vec<String>)) -> Vec<String> {
        let name = vocabulary::step(&step.name);
        let labelled: Vec<_> = lines.iter().map(|line| format!("    {name} | {line}")).collect();
        if !labelled.is_empty() {
            self.shown.insert(step);
        }
        labelled
    }
}

/// Adds bytes to `rest`, or with `None` ends it, and takes the complete lines out.
fn take_lines(rest: &mut Vec<u8>, bytes: Option<&[u8]>) -> Vec<String> {
    rest.extend_from_slice(bytes.unwrap_or_default());

    let last_end = rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    let takes_all = bytes.is_none() || rest.len() - last_end > MAX_LINE_BYTES;
    let complete: Vec<u8> = rest.drain(..if takes_all { rest.len() } else { last_end }).collect();

    // A terminal would obey escape sequences.
    let text = String::from_utf8_lossy(&complete);
    text.lines().map(|line| line.replace(char::is_control, " ")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_joined_across_chunks_and_lose_their_escapes() {
        let mut rest = Vec::new();

        assert_eq!(take_lines(&mut rest, Some(b"one\ntw")), ["one"]);
        assert_eq!(take_lines(&mut rest, Some(b"o\x1b[2J\r\nthree")), ["two [2J"]);
        assert_eq!(take_lines(&mut rest, None), ["three"]);
        assert_eq!(take_lines(&mut rest, Some(&[b'x'; MAX_LINE_BYTES + 1])).len(), 1);
    }
}
