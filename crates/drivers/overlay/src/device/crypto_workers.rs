//! Encryption on several cores. Each peer is pinned to one worker (a lane), so its packets are not
//! reordered.
//!
//! Only bulk traffic goes to a worker. A single packet is encrypted by the thread that read it,
//! which is faster than waking another thread, unless the peer's worker still has pending work.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    time::Instant,
};

use super::{
    data_plane::{DataPlane, DatagramSink},
    outbound::Outbound,
    split::Segments,
    status::DropReason,
};

/// The capacity of a worker's queue, in reads.
const QUEUE_DEPTH: usize = 8;
/// The size in bytes from which a read counts as bulk.
const BULK_THRESHOLD_BYTES: usize = 16 << 10;
/// The maximum size of a read.
pub(super) const MAX_READ_BYTES: usize = 65_536 + 64;

/// The data of one read from the interface.
struct TunRead {
    buffer: Box<[u8]>,
    length: usize,
}

/// The interface reader's handle to the workers.
pub(super) struct CryptoWorkers {
    workers: Vec<Worker>,
    /// Buffers that the workers return for reuse.
    recycled: Receiver<Box<[u8]>>,
}

struct Worker {
    sender: SyncSender<TunRead>,
    /// The number of reads that are queued or not yet sent.
    pending: Arc<AtomicUsize>,
}

/// The worker's end of a lane.
pub(super) struct WorkerTask {
    receiver: Receiver<TunRead>,
    pending: Arc<AtomicUsize>,
    recycle: SyncSender<Box<[u8]>>,
}

impl CryptoWorkers {
    pub(super) fn new(count: usize) -> (Self, Vec<WorkerTask>) {
        let (recycle, back) = sync_channel(count * (QUEUE_DEPTH + 2) + 2);
        let mut workers = Vec::with_capacity(count);
        let mut tasks = Vec::with_capacity(count);
        for _ in 0..count {
            let (sender, receiver) = sync_channel(QUEUE_DEPTH);
            let pending = Arc::new(AtomicUsize::new(0));
            let back = recycle.clone();
            workers.push(Worker { sender, pending: Arc::clone(&pending) });
            tasks.push(WorkerTask { receiver, pending, recycle: back });
        }
        (Self { workers, recycled: back }, tasks)
    }

    /// Returns whether there are any workers.
    pub(super) fn has_workers(&self) -> bool {
        !self.workers.is_empty()
    }

    /// Returns whether a read for peer number `peer` goes to its worker: because it is bulk, or to
    /// preserve order.
    pub(super) fn should_dispatch(&self, peer: usize, length: usize) -> bool {
        self.workers.get(peer % self.workers.len().max(1)).is_some_and(|worker| {
            length >= BULK_THRESHOLD_BYTES || worker.pending.load(Ordering::Acquire) > 0
        })
    }

    /// Queues a read on the peer's worker. Returns a buffer for the next read.
    pub(super) fn dispatch(&self, peer: usize, buffer: Box<[u8]>, length: usize) -> Box<[u8]> {
        let worker = &self.workers[peer % self.workers.len()];
        worker.pending.fetch_add(1, Ordering::AcqRel);
        // Fails only if the worker thread has exited, in which case the device is stopping.
        let _ = worker.sender.send(TunRead { buffer, length });
        // Allocates only until there are enough buffers to fill the queues.
        self.recycled.try_recv().unwrap_or_else(|_| vec![0; MAX_READ_BYTES].into_boxed_slice())
    }
}

impl WorkerTask {
    /// Encrypts and sends queued reads until the reader exits.
    pub(super) fn run(
        self,
        plane: &DataPlane,
        segments: usize,
        out: &mut impl DatagramSink,
    ) -> io::Result<()> {
        let mut outbound = Outbound::new(segments);
        while let Ok(first) = self.receiver.recv() {
            let table = plane.table();
            let mut next = Some(first);
            let mut done = 0;
            while let Some(TunRead { mut buffer, length }) = next.take() {
                let now = Instant::now();
                match Segments::from_read(&mut buffer[..length]) {
                    Ok(mut segmented) => {
                        outbound.encrypt_packets(plane, &table, &mut segmented, now, out)
                    }
                    Err(_) => plane.drops.count(DropReason::Unreadable),
                }
                done += 1;
                // The channel has room for all buffers, so this fails only when the device is
                // stopping.
                let _ = self.recycle.try_send(buffer);
                if done < QUEUE_DEPTH {
                    next = self.receiver.try_recv().ok();
                }
            }
            outbound.flush(out);
            self.pending.fetch_sub(done, Ordering::AcqRel);
        }
        Ok(())
    }
}
