//! Persists statuses and events in batches. Reports that arrive during one transaction go into the
//! next.

use std::{collections::BTreeMap, time::Duration};

use smr_control::{Control, Report};
use smr_model::{Event, ReplicaKey, ReplicaStatus};
use smr_replicas::Report as ReplicaReport;
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};

/// The sequence number of the last stored report, and the revision of the last stored status.
pub(crate) type StoredPosition = (u64, u64);

/// An input to the reporter.
pub(crate) enum Item {
    /// A report to store, with an increasing sequence number.
    Report { report: ReplicaReport, sequence: u64 },
    /// An event that belongs to no change of a status.
    Event(Box<Event>),
    /// All changes up to this revision are processed, and the resulting reports precede this item.
    Settled(u64),
}

/// How long to collect a burst of reports, which saves most of its transactions.
const BATCH_DELAY: Duration = Duration::from_millis(15);
/// Maximum number of statuses, and of events, per transaction. It is far below the store's limit,
/// because an oversized transaction would be retried forever.
const MAX_PER_TXN: usize = 256;
const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Batch {
    statuses: BTreeMap<ReplicaKey, Option<Box<ReplicaStatus>>>,
    events: Vec<Event>,
    /// The revision that is settled once the batch is stored.
    settled: u64,
    /// Sequence number of the last report in the batch.
    sequence: u64,
    /// Whether a client waits for one of its reports.
    is_awaited: bool,
}

impl Batch {
    fn add(&mut self, item: Item) {
        match item {
            Item::Report { report, sequence } => {
                self.sequence = self.sequence.max(sequence);
                self.is_awaited |= report.is_awaited;
                self.events.extend(report.events);
                self.statuses.insert(report.key, report.status);
            }
            Item::Event(event) => self.events.push(*event),
            Item::Settled(revision) => self.settled = self.settled.max(revision),
        }
    }

    /// Takes the contents of the next transaction, or returns `None` if the batch is empty.
    fn next(&mut self) -> Option<Report> {
        let mut report = Report::default();
        report.events.extend(self.events.drain(..self.events.len().min(MAX_PER_TXN)));
        while report.put.len() + report.remove.len() < MAX_PER_TXN
            && let Some((key, status)) = self.statuses.pop_first()
        {
            match status {
                Some(status) => report.put.push(*status),
                None => report.remove.push(key),
            }
        }
        (!report.is_empty()).then_some(report)
    }
}

/// The task that stores reports.
pub(crate) struct Reporter;

impl Reporter {
    /// Starts the task, which exits once the sender is dropped and everything is stored. `settled`
    /// receives the revision whose resulting statuses are stored.
    pub(crate) fn start(
        control: Control,
        settled: watch::Sender<u64>,
        stored: watch::Sender<StoredPosition>,
    ) -> (JoinHandle<()>, mpsc::UnboundedSender<Item>) {
        let (sender, mut inbox) = mpsc::unbounded_channel::<Item>();
        let task = tokio::spawn(async move {
            while let Some(first) = inbox.recv().await {
                let mut batch = Batch::default();
                batch.add(first);
                let deadline = tokio::time::Instant::now() + BATCH_DELAY;
                while !batch.is_awaited
                    && let Ok(Some(item)) = tokio::time::timeout_at(deadline, inbox.recv()).await
                {
                    batch.add(item);
                }
                while let Ok(item) = inbox.try_recv() {
                    batch.add(item);
                }
                if let Some(revision) = store(&control, &mut batch, &mut inbox).await {
                    settled.send_if_modified(|current| {
                        let is_newer = batch.settled > *current;
                        *current = batch.settled.max(*current);
                        is_newer
                    });
                    stored.send_if_modified(|(sequence, last)| {
                        let newer = batch.sequence > *sequence;
                        (*sequence, *last) = (batch.sequence.max(*sequence), revision.max(*last));
                        newer
                    });
                }
            }
        });
        (task, sender)
    }
}

/// Stores the batch, retrying until it succeeds. Returns the revision of its last status, or 0 if
/// it had none. Returns `None` if it gave up because the node is shutting down.
async fn store(
    control: &Control,
    batch: &mut Batch,
    inbox: &mut mpsc::UnboundedReceiver<Item>,
) -> Option<u64> {
    let mut last = 0;
    while let Some(report) = batch.next() {
        let has_statuses = !report.put.is_empty() || !report.remove.is_empty();
        let mut delay = MIN_RETRY_DELAY;
        loop {
            match control.replicas().report(report.clone()).await {
                Ok(revision) => {
                    if has_statuses {
                        last = revision;
                    }
                    break;
                }
                Err(error) if inbox.is_closed() => {
                    tracing::warn!(%error, "failed to store the final statuses");
                    return None;
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to store statuses, retrying");
                    tokio::time::sleep(delay).await;
                    delay = (delay * 2).min(MAX_RETRY_DELAY);
                }
            }
        }
        // Newer reports may replace statuses that are still in the batch.
        while let Ok(item) = inbox.try_recv() {
            batch.add(item);
        }
    }
    Some(last)
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use smr_model::{Kind, ObjectKey};

    use super::*;

    fn report(index: u32, status: bool, kind: &str) -> Item {
        let key = ReplicaKey::new("g", "web", index);
        let now = Timestamp::UNIX_EPOCH;
        let event = Event {
            revision: 0,
            kind: kind.to_owned(),
            object: ObjectKey::new(Kind::Containers, "g", key.generated_name()),
            time: now,
            node: String::new(),
            message: String::new(),
        };
        let status = status.then(|| Box::new(ReplicaStatus::new(key.clone(), "n", 1, now)));
        let report =
            ReplicaReport::new(key, status, vec![event], false, &smr_model::Mask::default());
        Item::Report { report, sequence: 0 }
    }

    #[test]
    fn a_large_batch_is_split_and_nothing_is_lost() {
        let mut batch = Batch::default();
        for index in 0..1000 {
            batch.add(report(index, index % 3 != 0, &index.to_string()));
        }
        let mut seen = (0, 0, Vec::new());
        while let Some(report) = batch.next() {
            assert!(report.put.len() + report.remove.len() <= MAX_PER_TXN);
            assert!(report.events.len() <= MAX_PER_TXN);
            seen.0 += report.put.len();
            seen.1 += report.remove.len();
            seen.2.extend(report.events.into_iter().map(|event| event.kind));
        }
        assert_eq!((seen.0, seen.1), (666, 334));
        let order: Vec<String> = (0..1000).map(|index| index.to_string()).collect();
        assert_eq!(seen.2, order);
    }

    #[test]
    fn the_latest_status_of_a_replica_and_every_event_are_reported() {
        let mut batch = Batch::default();
        batch.add(report(1, true, "running"));
        batch.add(report(1, false, "deleted"));
        let report = batch.next().unwrap();
        assert_eq!((report.put.len(), report.remove.len(), report.events.len()), (0, 1, 2));
        assert!(batch.next().is_none());
    }
}
