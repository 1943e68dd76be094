//! Watches: history replay followed by live commits, without gaps or duplicates.

use std::{collections::VecDeque, sync::Arc};

use smr_state::{KeyRange, Revision, history};

use crate::{
    Error,
    hub::{Hub, Queue, QueuePoll, WatchBatch},
    local_copy::{LocalCopy, read},
};

/// Bytes of history read per page.
const REPLAY_BYTES: usize = 256 * 1024;

/// A stream of changes to a range of keys. Drop it to cancel the watch.
pub struct Watch {
    range: KeyRange,
    /// First revision not yet delivered.
    next: Revision,
    copy: LocalCopy,
    hub: Arc<Hub>,
    mode: Mode,
}

enum Mode {
    /// Reading history.
    Replay(VecDeque<WatchBatch>),
    /// Registered with the hub.
    Live(u64, Arc<Queue>),
    Ended,
}

impl Watch {
    pub(crate) fn new(
        copy: LocalCopy,
        hub: Arc<Hub>,
        range: KeyRange,
        from: Option<Revision>,
    ) -> Result<Self, Error> {
        let mode = Mode::Replay(VecDeque::new());
        let mut watch = Self { range, next: from.unwrap_or(0), copy, hub, mode };
        if from.is_none() {
            watch.next = watch.hub.next_revision();
        } else {
            // Report a compacted start revision now rather than on the first read.
            let compacted = watch.copy.meta().compacted;
            if watch.next <= compacted && compacted > 0 {
                return Err(Error::Compacted { requested: watch.next, compacted });
            }
            watch.next = watch.next.max(1);
        }
        watch.go_live();
        Ok(watch)
    }

    /// Returns the first revision not yet delivered, from which an interrupted watch can resume.
    pub fn next_revision(&self) -> Revision {
        match &self.mode {
            // Batches read from history have not been delivered yet.
            Mode::Replay(ready) => ready.front().map_or(self.next, |batch| batch.revision),
            Mode::Live(..) | Mode::Ended => self.next,
        }
    }

    /// Returns the next batch of changes, or `None` once the store is shut down. An error ends the
    /// watch.
    ///
    /// Cancel-safe: dropping the future loses no events.
    pub async fn next(&mut self) -> Option<Result<WatchBatch, Error>> {
        loop {
            match &mut self.mode {
                Mode::Ended => return None,
                Mode::Replay(ready) => {
                    if let Some(batch) = ready.pop_front() {
                        return Some(Ok(batch));
                    }
                    if self.go_live() {
                        continue;
                    }
                    if let Err(error) = self.replay() {
                        self.mode = Mode::Ended;
                        return if matches!(error, Error::Stopped) {
                            None
                        } else {
                            Some(Err(error))
                        };
                    }
                }
                Mode::Live(id, queue) => match queue.take() {
                    QueuePoll::Batch(batch) if batch.revision < self.next => {}
                    QueuePoll::Batch(batch) => {
                        self.next = batch.revision + 1;
                        return Some(Ok(batch));
                    }
                    QueuePoll::Empty => queue.notify.notified().await,
                    QueuePoll::Lagged { from } => {
                        self.hub.unregister(*id);
                        // Skip ahead: no earlier revision matched this watch, and that history may
                        // be compacted.
                        self.next = self.next.max(from);
                        self.mode = Mode::Replay(VecDeque::new());
                    }
                    QueuePoll::Closed => {
                        self.hub.unregister(*id);
                        self.mode = Mode::Ended;
                    }
                },
            }
        }
    }

    /// Registers with the hub if nothing is left to replay.
    fn go_live(&mut self) -> bool {
        match self.hub.register(&self.range, self.next) {
            Some((id, queue)) => {
                self.mode = Mode::Live(id, queue);
                true
            }
            None => false,
        }
    }

    fn replay(&mut self) -> Result<(), Error> {
        let (range, next) = (&self.range, self.next);
        let page = read!(self.copy, |view| history(view, range, next, REPLAY_BYTES))?;
        let batches = page
            .commits
            .into_iter()
            .map(|commit| WatchBatch { revision: commit.revision, events: commit.events.into() });
        self.mode = Mode::Replay(batches.collect());
        self.next = page.next;
        Ok(())
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Mode::Live(id, _) = &self.mode {
            self.hub.unregister(*id);
        }
    }
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch")
            .field("range", &self.range)
            .field("next", &self.next)
            .finish_non_exhaustive()
    }
}
