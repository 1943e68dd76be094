//! The userspace WireGuard device: encrypts packets between a TUN interface and UDP sockets.
//!
//! boringtun implements handshakes and encryption for a single peer; this module does the rest.
//! Throughput comes from segmentation offload, which moves up to 64 KiB per system call on both
//! sides. Packets are handled on dedicated threads, so that traffic cannot starve the control
//! plane:
//!
//! - One thread reads the interface, finds the peer by longest prefix, encrypts and sends batches.
//!   It passes bulk traffic to crypto workers, always the same one for a given peer.
//! - Several threads read the network, one socket each. The kernel always delivers a remote address
//!   to the same socket, so flows are not reordered. They look up the session by index, decrypt,
//!   check the inner source address, coalesce the packets of a flow and write them.
//! - One thread runs timers and initiates handshakes, and one serves `wg show`.

mod checksum;
mod crypto_workers;
mod data_plane;
mod error;
mod flow;
mod fragment;
mod gro;
mod identity;
mod inbound;
mod key;
mod liveness;
mod options;
mod outbound;
mod peer;
mod plan;
mod split;
mod status;
mod table;
#[cfg(test)]
mod tests;
mod threads;
mod timers;
mod uapi;
mod udp;
mod wake;

use std::{
    io,
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};

use tokio::sync::broadcast;
use tun_rs::DeviceBuilder;

use self::{
    data_plane::DataPlane,
    threads::{DeviceContext, SocketSink},
    uapi::Uapi,
    udp::Udp,
    wake::Signal,
};
pub use self::{
    error::Error,
    key::{PrivateKey, PublicKey},
    options::{DeviceOptions, PeerConfig, Preshared},
    status::{DeviceStatus, DropReason, Event, PeerStatus},
};

/// The default maximum number of decryption threads.
const DEFAULT_MAX_WORKERS: usize = 4;
/// The length of the TUN transmit queue. One entry holds up to 64 KiB of TCP, so this is ample.
const TUN_QUEUE_LEN: u32 = 1000;

/// A running device. It stops on [`Device::stop`] or when dropped, which also removes its interface
/// unless that is persistent.
pub struct Device {
    context: DeviceContext,
    interface: String,
    port: u16,
    grace: Duration,
    threads: Vec<JoinHandle<()>>,
}

impl Device {
    /// Creates the interface, binds the port and starts the threads. The device starts without
    /// peers; the caller sets the interface's addresses and routes.
    pub fn start(options: DeviceOptions) -> Result<Self, Error> {
        let workers = match options.workers {
            0 => {
                std::thread::available_parallelism().map_or(1, usize::from).min(DEFAULT_MAX_WORKERS)
            }
            workers => workers,
        };
        // With two cores the second is needed for receiving; waking a third thread costs more than
        // it gains.
        let crypto_workers = if workers > 2 { workers / 2 } else { 0 };
        let (sockets, port) = Udp::bind(options.port, workers, options.offload)?;
        let failed = |source| Error::Interface { name: options.interface.clone(), source };
        let tun = DeviceBuilder::new()
            .name(&options.interface)
            .mtu(options.mtu)
            .with(|builder| {
                builder.offload(true).tx_queue_len(TUN_QUEUE_LEN);
            })
            .build_sync()
            .map_err(failed)?;
        if options.persist {
            tun.persist().map_err(failed)?;
        }
        rustix::io::ioctl_fionbio(&*tun, true).map_err(io::Error::from).map_err(failed)?;
        let interface = tun.name().map_err(failed)?;
        let signal = || {
            Signal::new()
                .map(Arc::new)
                .map_err(|source| Error::Thread { name: "smr-wg".to_owned(), source })
        };
        let context = DeviceContext {
            plane: Arc::new(DataPlane::new(options.key)),
            tun: Arc::new(tun),
            sockets: Arc::new(sockets),
            stop: signal()?,
            wake_timers: signal()?,
        };
        let uapi = match &options.uapi {
            Some(directory) => Some(Uapi::bind(directory, &interface)?),
            None => None,
        };
        let threads = Vec::new();
        let mut device = Self { context, interface, port, grace: options.grace, threads };
        device.threads = device.context.start(crypto_workers)?;
        if let Some(uapi) = uapi {
            let thread = device.context.spawn("smr-wg-uapi", move |context| {
                uapi.serve(&context.plane, port, &context.stop)
            })?;
            device.threads.push(thread);
        }
        Ok(device)
    }

    /// Atomically replaces the set of peers. Existing peers keep their sessions and last seen
    /// endpoints; new ones get a handshake as soon as their endpoint is known. If two peers claim
    /// the same network, the later one wins.
    pub fn apply(&self, peers: &[PeerConfig]) {
        self.context.plane.apply(peers);
        self.context.wake_timers.raise();
    }

    /// Switches to a new key. The previous key is accepted for the configured grace period, so that
    /// peers can learn the new one; existing sessions continue.
    pub fn rotate(&self, key: PrivateKey) {
        self.context.plane.rotate(key, Instant::now() + self.grace);
        self.context.wake_timers.raise();
    }

    /// Sets the node's keys: `current` is used for sending, and `other` is also accepted until the
    /// next call. Sessions of retained keys continue, and sending switches to an established
    /// session without a pause.
    pub fn set_keys(&self, current: PrivateKey, other: Option<PrivateKey>) {
        self.context.plane.set_keys(current, other);
        self.context.wake_timers.raise();
    }

    /// Initiates a handshake immediately with a peer that is reported to be back. Returns false if
    /// the peer or its endpoint is unknown.
    pub fn force_handshake(&self, peer: &PublicKey) -> bool {
        let table = self.context.plane.table();
        let mut out = self.sink();
        table.by_key(peer).is_some_and(|peer| timers::kick(peer, Instant::now(), &mut out))
    }

    /// Returns the device's current state and counters.
    pub fn status(&self) -> DeviceStatus {
        let now = Instant::now();
        let identities = self.context.plane.identities();
        DeviceStatus {
            interface: self.interface.clone(),
            port: self.port,
            public_key: identities.current.public,
            previous_key: identities.previous.as_ref().map(|(identity, _)| identity.public),
            peers: self.context.plane.table().peers.iter().map(|peer| peer.status(now)).collect(),
            drops: self.context.plane.drops.read(),
            healthy: !self.threads.iter().any(JoinHandle::is_finished),
        }
    }

    /// Subscribes to future events. A receiver that lags gets an error and should read
    /// [`Self::status`].
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.context.plane.subscribe()
    }

    /// Returns the interface name.
    pub fn interface(&self) -> &str {
        &self.interface
    }

    /// Returns the UDP listen port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Stops all threads and removes the interface unless it is persistent. Waits at most for the
    /// packet in progress.
    pub fn stop(self) {
        drop(self);
    }

    fn sink(&self) -> SocketSink<'_> {
        SocketSink {
            udp: &self.context.sockets[0],
            stop: &self.context.stop,
            drops: &self.context.plane.drops,
        }
    }
}

impl std::ops::Drop for Device {
    fn drop(&mut self) {
        self.context.stop.raise();
        for thread in self.threads.drain(..) {
            // A panic in the thread has already been reported.
            let _ = thread.join();
        }
    }
}
