//! The threads of a device: one reads the interface, several read the network, and one runs timers.

use std::{
    io::{self, IoSliceMut},
    net::SocketAddr,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use quinn_udp::RecvMeta;
use rustix::io::Errno;
use tun_rs::{SyncDevice, VIRTIO_NET_HDR_LEN};

use super::{
    Error,
    crypto_workers::{self, CryptoWorkers},
    data_plane::{DataPlane, DatagramSink, TIMER_INTERVAL},
    inbound::Inbound,
    outbound::Outbound,
    split::Segments,
    status::{DropReason, Drops},
    table::destination,
    timers,
    udp::Udp,
    wake::{Ready, Signal, wait},
};

/// The number of (possibly coalesced) datagrams read per system call.
const DATAGRAMS_PER_READ: usize = 16;
/// The number of such calls before the peer table and the stop signal are checked again.
const READS_PER_POLL: usize = 8;
/// The maximum size of a coalesced datagram.
const MAX_DATAGRAM_BYTES: usize = 65_536;
/// The maximum number of interface reads before the encrypted batch is flushed.
const MAX_READS_PER_FLUSH: usize = 32;

/// The timer interval while a peer is in fast retry.
const FAST_TIMER_INTERVAL: Duration = Duration::from_millis(50);
/// How often segmentation offload is retried after the kernel rejected it.
const OFFLOAD_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The handles that every thread needs.
#[derive(Clone)]
pub(super) struct DeviceContext {
    pub(super) plane: Arc<DataPlane>,
    pub(super) tun: Arc<SyncDevice>,
    pub(super) sockets: Arc<Vec<Udp>>,
    /// Raised when the device stops.
    pub(super) stop: Arc<Signal>,
    /// Raised to run the timers immediately.
    pub(super) wake_timers: Arc<Signal>,
}

/// An `DatagramSink` that sends through one socket.
pub(super) struct SocketSink<'a> {
    pub(super) udp: &'a Udp,
    pub(super) stop: &'a Signal,
    pub(super) drops: &'a Drops,
}

impl DatagramSink for SocketSink<'_> {
    fn send(&mut self, to: SocketAddr, datagrams: &[u8], segment: usize) {
        self.udp.send(to, datagrams, segment, self.stop, self.drops);
    }
}

impl DeviceContext {
    fn sink(&self, socket: usize) -> SocketSink<'_> {
        SocketSink { udp: &self.sockets[socket], stop: &self.stop, drops: &self.plane.drops }
    }

    /// Starts all threads.
    pub(super) fn start(&self, workers: usize) -> Result<Vec<JoinHandle<()>>, Error> {
        let (workers, tasks) = CryptoWorkers::new(workers);
        let mut threads =
            vec![self.spawn("smr-wg-tun", move |context| read_interface(context, &workers))?];
        for (number, task) in tasks.into_iter().enumerate() {
            threads.push(self.spawn(&format!("smr-wg-out{number}"), move |context| {
                let segments = context.sockets[0].max_segments();
                task.run(&context.plane, segments, &mut context.sink(0))
            })?);
        }
        for socket in 0..self.sockets.len() {
            threads.push(self.spawn(&format!("smr-wg-udp{socket}"), move |context| {
                read_network(context, socket)
            })?);
        }
        threads.push(self.spawn("smr-wg-timer", run_timers)?);
        Ok(threads)
    }

    pub(super) fn spawn(
        &self,
        name: &str,
        work: impl FnOnce(&Self) -> io::Result<()> + Send + 'static,
    ) -> Result<JoinHandle<()>, Error> {
        let context = self.clone();
        let failed = |source| Error::Thread { name: name.to_owned(), source };
        let label = name.to_owned();
        thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                if let Err(error) = work(&context) {
                    tracing::error!(thread = label, %error, "an overlay thread failed");
                }
            })
            .map_err(failed)
    }
}

/// Moves packets from the interface to the network.
fn read_interface(context: &DeviceContext, workers: &CryptoWorkers) -> io::Result<()> {
    let mut out = context.sink(0);
    let mut outbound = Outbound::new(context.sockets[0].max_segments());
    let mut buffer = vec![0; crypto_workers::MAX_READ_BYTES].into_boxed_slice();
    loop {
        let table = context.plane.table();
        let now = Instant::now();
        for _ in 0..MAX_READS_PER_FLUSH {
            let length = match context.tun.recv(&mut buffer) {
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // The interface was deleted.
                Err(error) if error.raw_os_error() == Some(Errno::BADFD.raw_os_error()) => {
                    return Err(error);
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot read from the interface");
                    wait(&context.stop, None, Some(TIMER_INTERVAL))?;
                    break;
                }
            };
            let packet = || buffer[..length].get(VIRTIO_NET_HDR_LEN..).unwrap_or_default();
            let peer = || Some(table.route_packet(destination(packet())?, packet())?.number);
            if let Some(peer) = workers.has_workers().then(peer).flatten()
                && workers.should_dispatch(peer, length)
            {
                // Flush this thread's batch first to preserve order.
                outbound.flush(&mut out);
                buffer = workers.dispatch(peer, buffer, length);
                continue;
            }
            match Segments::from_read(&mut buffer[..length]) {
                Ok(mut segmented) => {
                    outbound.encrypt_packets(&context.plane, &table, &mut segmented, now, &mut out);
                }
                Err(_) => context.plane.drops.count(DropReason::Unreadable),
            }
        }
        outbound.flush(&mut out);
        if wait(&context.stop, Some((&*context.tun, false)), None)? == Ready::Signal {
            return Ok(());
        }
    }
}

/// Moves packets from the network to the interface.
fn read_network(context: &DeviceContext, socket: usize) -> io::Result<()> {
    let mut out = context.sink(socket);
    let udp = &context.sockets[socket];
    let mut inbound = Inbound::new(context.tun.udp_gso());
    let mut buffers = vec![0; DATAGRAMS_PER_READ * MAX_DATAGRAM_BYTES];
    let mut meta = [RecvMeta::default(); DATAGRAMS_PER_READ];
    let drops = &context.plane.drops;
    let mut write = |packet: &[u8]| {
        if context.tun.send(packet).is_err() {
            drops.count(DropReason::TunFailed);
        }
    };
    loop {
        if wait(&context.stop, Some((udp.socket(), false)), None)? == Ready::Signal {
            return Ok(());
        }
        let table = context.plane.table();
        for _ in 0..READS_PER_POLL {
            let mut chunks = buffers.as_chunks_mut::<MAX_DATAGRAM_BYTES>().0.iter_mut();
            let mut slices: [IoSliceMut<'_>; DATAGRAMS_PER_READ] = std::array::from_fn(|_| {
                IoSliceMut::new(chunks.next().expect("the buffer has one chunk per datagram"))
            });
            let count = match udp.receive(&mut slices, &mut meta) {
                Ok(count) => count,
                // Errors for previously sent datagrams also surface here and can be ignored.
                Err(_) => break,
            };
            let now = Instant::now();
            for (buffer, meta) in slices.iter().zip(&meta).take(count) {
                inbound.handle_datagrams(
                    &context.plane,
                    &table,
                    meta.addr,
                    &buffer[..meta.len],
                    meta.stride,
                    now,
                    &mut out,
                    &mut write,
                );
                inbound.gro.write_closed(&mut write);
            }
            inbound.gro.flush(&mut write);
            if count < DATAGRAMS_PER_READ {
                break;
            }
        }
    }
}

fn run_timers(context: &DeviceContext) -> io::Result<()> {
    let mut out = context.sink(0);
    let mut last_offload_retry = Instant::now();
    loop {
        if last_offload_retry.elapsed() >= OFFLOAD_RETRY_INTERVAL {
            last_offload_retry = Instant::now();
            context.sockets.iter().for_each(Udp::retry_offload);
        }
        let is_fast_retry = timers::tick(&context.plane, Instant::now(), &mut out);
        let pause = if is_fast_retry { FAST_TIMER_INTERVAL } else { TIMER_INTERVAL };
        match wait(&context.stop, Some((&*context.wake_timers, false)), Some(pause))? {
            Ready::Signal => return Ok(()),
            Ready::File => context.wake_timers.lower(),
            Ready::Timeout => {}
        }
    }
}
