//! Threads that answer datagrams, in batches.

use std::{
    collections::HashMap,
    io::{self, IoSlice, IoSliceMut},
    net::{SocketAddr, UdpSocket},
    os::fd::{AsRawFd, OwnedFd},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
};

use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg};
use rustix::{
    event::{EventfdFlags, epoll, eventfd},
    net::{MMsgHdr, SendAncillaryBuffer, SendFlags, SocketAddrAny, sendmmsg},
};
use socket2::SockRef;
use tokio::runtime::Handle;
use tokio_util::task::TaskTracker;

use super::handler::{FastOutcome, QueryHandler, Transport, WaitPermit, source_of};
use crate::stats::Counters;

/// Datagrams per system call.
const BATCH_SIZE: usize = 32;

/// The maximum query size; ordinary queries are under 300 bytes.
const MAX_QUERY_BYTES: usize = 4096;

/// The number of batches read from one socket before the next is served.
const MAX_BATCHES_PER_SOCKET: usize = 8;

/// Token of the descriptor that wakes the thread.
const WAKE_TOKEN: u64 = u64::MAX;

/// A thread with a socket on each address.
#[derive(Debug)]
pub(super) struct Worker {
    inner: Arc<Inner>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Inner {
    answering: Arc<QueryHandler>,
    counters: Counters,
    sockets: Mutex<Sockets>,
    epoll: OwnedFd,
    wake: OwnedFd,
    stopped: AtomicBool,
    runtime: Handle,
    tasks: TaskTracker,
}

#[derive(Debug, Default)]
struct Sockets {
    next: u64,
    by_token: HashMap<u64, BoundSocket>,
}

/// A socket and its address.
#[derive(Debug, Clone)]
struct BoundSocket {
    address: SocketAddr,
    socket: Arc<UdpSocket>,
}

impl Worker {
    pub(super) fn start(
        number: usize,
        handler: &Arc<QueryHandler>,
        runtime: &Handle,
        tasks: &TaskTracker,
    ) -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let wake = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        epoll::add(&epoll, &wake, epoll::EventData::new_u64(WAKE_TOKEN), epoll::EventFlags::IN)?;
        let inner = Arc::new(Inner {
            answering: Arc::clone(handler),
            counters: Counters::default(),
            sockets: Mutex::default(),
            epoll,
            wake,
            stopped: AtomicBool::new(false),
            runtime: runtime.clone(),
            tasks: tasks.clone(),
        });
        let running = Arc::clone(&inner);
        let thread =
            thread::Builder::new().name(format!("dns-{number}")).spawn(move || running.run())?;
        Ok(Self { inner, thread: Some(thread) })
    }

    pub(super) fn counters(&self) -> &Counters {
        &self.inner.counters
    }

    pub(super) fn add(&self, address: SocketAddr, socket: UdpSocket) -> io::Result<()> {
        let mut sockets = self.inner.sockets();
        let token = sockets.next;
        sockets.next += 1;
        let data = epoll::EventData::new_u64(token);
        epoll::add(&self.inner.epoll, &socket, data, epoll::EventFlags::IN)?;
        sockets.by_token.insert(token, BoundSocket { address, socket: Arc::new(socket) });
        Ok(())
    }

    /// Removes the sockets of an address. They close after their last response is sent.
    pub(super) fn remove(&self, address: SocketAddr) {
        self.inner.sockets().by_token.retain(|_, bound| {
            let keep = bound.address != address;
            if !keep && let Err(error) = epoll::delete(&self.inner.epoll, &*bound.socket) {
                tracing::debug!(%error, "cannot remove a socket from epoll");
            }
            keep
        });
    }

    /// Stops the thread after its current batch.
    pub(super) fn signal_stop(&self) {
        self.inner.stopped.store(true, Relaxed);
        // Cannot fail: the counter cannot overflow in the lifetime of a process.
        let _ = rustix::io::write(&self.inner.wake, &1_u64.to_ne_bytes());
    }

    pub(super) fn join(mut self) {
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("a thread of the DNS server panicked");
        }
    }
}

impl Inner {
    fn sockets(&self) -> std::sync::MutexGuard<'_, Sockets> {
        self.sockets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(self: Arc<Self>) {
        // Close the sockets however the thread exits, so that the kernel sends its queries to the
        // other threads.
        let _open = CloseSocketsOnDrop(&self);
        let mut events = Vec::with_capacity(16);
        let mut batch = Batch::new();
        while !self.stopped.load(Relaxed) {
            events.clear();
            match epoll::wait(&self.epoll, rustix::buffer::spare_capacity(&mut events), None) {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => {
                    tracing::error!(%error, "a DNS thread cannot poll for queries and is exiting");
                    return;
                }
            }
            for event in &events {
                let bound = self.sockets().by_token.get(&event.data.u64()).cloned();
                if let Some(bound) = bound {
                    self.drain(&bound, &mut batch);
                }
            }
        }
    }

    /// Answers the queries pending on a socket.
    fn drain(&self, bound: &BoundSocket, batch: &mut Batch) {
        for _ in 0..MAX_BATCHES_PER_SOCKET {
            let received = match batch.receive(bound) {
                Ok(received) => received,
                Err(nix::errno::Errno::EAGAIN) => return,
                Err(error) => {
                    // The address may have been removed from the host; keep the socket in case it
                    // returns.
                    tracing::debug!(%error, "cannot read from a DNS socket");
                    return;
                }
            };
            let view = self.answering.view();
            let now = self.answering.forwarder.now();
            for index in 0..received {
                let Some(source) = batch.begin(index) else { continue };
                let rotation = batch.rotation;
                let (packet, out) = batch.buffers(index);
                let fast = self.answering.answer_fast(
                    &view,
                    &self.counters,
                    packet,
                    source,
                    Transport::Udp,
                    (rotation, now),
                    out,
                );
                match fast {
                    FastOutcome::Answered => batch.queue_response(index, source),
                    FastOutcome::Ignored => {}
                    FastOutcome::Deferred => {
                        match self.answering.acquire_wait_permit(packet, out) {
                            Some(permit) => {
                                self.spawn_slow(&bound.socket, packet.to_vec(), source, permit)
                            }
                            None => batch.queue_response(index, source),
                        }
                    }
                }
            }
            let unsent = batch.send(&bound.socket);
            drop(view);
            self.counters.unsent.fetch_add(unsent as u64, Relaxed);
            if received < BATCH_SIZE {
                return;
            }
        }
    }

    /// Spawns a task for a query that has to wait.
    fn spawn_slow(
        &self,
        socket: &Arc<UdpSocket>,
        packet: Vec<u8>,
        source: SocketAddr,
        permit: WaitPermit,
    ) {
        let (handler, socket) = (Arc::clone(&self.answering), Arc::clone(socket));
        let task = async move {
            let answer = handler.answer_slow(&packet, (source, Transport::Udp), &permit).await;
            let Some(answer) = answer else { return };
            let flags = MsgFlags::MSG_DONTWAIT.bits();
            let sent = SockRef::from(&*socket).send_to_with_flags(&answer, &source.into(), flags);
            if sent.is_err() {
                handler.counters.unsent.fetch_add(1, Relaxed);
            }
        };
        self.tasks.spawn_on(task, &self.runtime);
    }
}

/// A guard that closes a thread's sockets when it exits.
struct CloseSocketsOnDrop<'a>(&'a Inner);

impl Drop for CloseSocketsOnDrop<'_> {
    fn drop(&mut self) {
        self.0.sockets().by_token.clear();
    }
}

/// One thread's buffers, so that nothing is allocated per datagram.
struct Batch {
    queries: Vec<Box<[u8]>>,
    responses: Vec<Vec<u8>>,
    /// Separate headers for IPv4 and IPv6 sockets, because they retain the address length.
    headers: [MultiHeaders<SockaddrStorage>; 2],
    /// The length and source of each received datagram. One without a source is not answered.
    received: Vec<(usize, Option<SocketAddr>)>,
    /// The responses to send, with their destinations.
    ready: Vec<(usize, SocketAddrAny)>,
    rotation: usize,
}

impl Batch {
    fn new() -> Self {
        Self {
            queries: (0..BATCH_SIZE).map(|_| vec![0; MAX_QUERY_BYTES].into()).collect(),
            responses: (0..BATCH_SIZE).map(|_| Vec::with_capacity(1500)).collect(),
            headers: [(); 2].map(|()| MultiHeaders::preallocate(BATCH_SIZE, None)),
            received: Vec::with_capacity(BATCH_SIZE),
            ready: Vec::with_capacity(BATCH_SIZE),
            rotation: 0,
        }
    }

    /// Receives the available datagrams without blocking. Returns their number.
    fn receive(&mut self, bound: &BoundSocket) -> nix::Result<usize> {
        self.received.clear();
        self.ready.clear();
        let mut slices: Vec<[IoSliceMut<'_>; 1]> =
            self.queries.iter_mut().map(|buffer| [IoSliceMut::new(buffer)]).collect();
        let messages = recvmmsg(
            bound.socket.as_raw_fd(),
            &mut self.headers[usize::from(bound.address.is_ipv6())],
            slices.iter_mut(),
            MsgFlags::MSG_DONTWAIT,
            None,
        )?;
        for message in messages {
            let truncated = message.flags.contains(MsgFlags::MSG_TRUNC);
            let source = message.address.filter(|_| !truncated).and_then(|it| source_of(&it));
            self.received.push((message.bytes, source));
        }
        Ok(self.received.len())
    }

    /// Advances the rotation counter and returns the datagram's source, if it can be answered.
    fn begin(&mut self, index: usize) -> Option<SocketAddr> {
        self.rotation = self.rotation.wrapping_add(1);
        self.received[index].1
    }

    fn buffers(&mut self, index: usize) -> (&[u8], &mut Vec<u8>) {
        (&self.queries[index][..self.received[index].0], &mut self.responses[index])
    }

    fn queue_response(&mut self, index: usize, to: SocketAddr) {
        self.ready.push((index, to.into()));
    }

    /// Sends the responses. Returns how many the kernel rejected.
    fn send(&mut self, socket: &UdpSocket) -> usize {
        let slices: Vec<[IoSlice<'_>; 1]> =
            self.ready.iter().map(|(index, _)| [IoSlice::new(&self.responses[*index])]).collect();
        let mut controls: Vec<_> =
            self.ready.iter().map(|_| SendAncillaryBuffer::default()).collect();
        let mut messages: Vec<MMsgHdr<'_>> = (self.ready.iter().zip(&slices))
            .zip(&mut controls)
            .map(|(((_, to), slice), control)| MMsgHdr::new_with_addr(to, slice, control))
            .collect();
        let mut unsent = 0;
        let mut rest = messages.as_mut_slice();
        while !rest.is_empty() {
            let done = match sendmmsg(socket, rest, SendFlags::empty()) {
                Ok(sent) => sent.max(1),
                Err(rustix::io::Errno::INTR) => 0,
                // The first message was rejected, for example by a firewall; continue with the
                // rest.
                Err(_) => {
                    unsent += 1;
                    1
                }
            };
            rest = &mut rest[done..];
        }
        unsent
    }
}
