//! Measures how far a replica is, by the time that it takes to accept a connection.
//!
//! That includes relays, and works with every overlay backend. One slow connection may only mean a busy
//! machine, so it starts a few probes, which no visitor waits for. In one data centre there are none.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use crate::atomic_instant::AtomicInstant;

/// Replicas whose round trips differ by no more than this are equally near.
pub(crate) const MARGIN: Duration = Duration::from_millis(10);
const PROBES: u32 = 3;
const PROBE_PAUSE: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The least time between two measurements.
const INTERVAL: Duration = Duration::from_mins(1);

/// The round trip to one replica. It is zero until it has been measured.
pub(crate) struct Distance {
    address: SocketAddr,
    micros: AtomicU64,
    next_measurement: AtomicInstant,
}

impl Distance {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { address, micros: AtomicU64::new(0), next_measurement: AtomicInstant::now() }
    }

    pub(crate) fn round_trip(&self) -> Duration {
        Duration::from_micros(self.micros.load(Relaxed))
    }

    pub(crate) fn set_round_trip(&self, time: Duration) {
        self.micros.store(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Relaxed);
    }

    /// Records how long a connection for a request has taken.
    pub(crate) fn record_connection(self: &Arc<Self>, time: Duration, now: Instant) {
        if time.abs_diff(self.round_trip()) > MARGIN {
            self.measure(now);
        }
    }

    /// Measures the round trip in the background, unless that was done recently.
    pub(crate) fn measure(self: &Arc<Self>, now: Instant) {
        if now < self.next_measurement.get() {
            return;
        }
        self.next_measurement.set(now + INTERVAL);

        let distance = Arc::clone(self);
        tokio::spawn(async move {
            if let Some(time) = lowest_connect_time(distance.address).await {
                distance.set_round_trip(time);
            }
        });
    }
}

async fn lowest_connect_time(address: SocketAddr) -> Option<Duration> {
    let mut lowest = Duration::MAX;

    for _ in 0..PROBES {
        sleep(PROBE_PAUSE).await;
        let started = Instant::now();
        timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok()?;

        lowest = lowest.min(started.elapsed());
        if lowest <= MARGIN {
            break;
        }
    }
    Some(lowest)
}
