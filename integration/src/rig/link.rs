//! Distance and limited bandwidth between a host and the switch.
//!
//! The kernel may lack `netem`, so threads carry the frames between two TAP devices in the host's cable.

use std::{
    collections::btree_map::Entry,
    fs,
    os::fd::AsFd as _,
    sync::{Arc, Mutex, PoisonError, mpsc},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tun_rs::{DeviceBuilder, Layer, SyncDevice};

use super::{Rig, Switch};

/// How long frames may wait for a full link before the next ones are dropped.
const QUEUE_TIME: Duration = Duration::from_millis(100);

/// The properties of a host's link, in each direction. Those of two hosts add up.
#[derive(Debug, Clone, Copy, Default)]
pub struct Link {
    /// The time that it adds to a round trip.
    pub round_trip: Duration,
    /// Its rate, if that is limited.
    pub megabits: Option<u32>,
}

impl Link {
    /// Returns a link of unlimited rate with this round trip.
    pub fn far(millis: u64) -> Self {
        Self { round_trip: Duration::from_millis(millis), megabits: None }
    }
}

impl Rig {
    /// Changes the link of a host. Put the host behind NAT first, if at all.
    pub fn set_link(&self, host: u32, link: Link) -> Result<()> {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        let shared = match links.entry(host) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(self.switch.splice(host)?),
        };
        *shared.lock().unwrap_or_else(PoisonError::into_inner) = link;
        Ok(())
    }

    /// Deletes the TAP devices, which ends their threads.
    pub(super) fn remove_links(&self) {
        for host in self.links.lock().unwrap_or_else(PoisonError::into_inner).keys() {
            for device in [format!("p{host}"), format!("t{host}")] {
                let _ = self.switch.ip(&["link", "delete", &device]);
            }
        }
    }
}

impl Switch {
    /// The device on the switch keeps the port's name, so that faults still apply to it.
    fn splice(&self, host: u32) -> Result<Arc<Mutex<Link>>> {
        let [port, cable, tap, bridge] = ['p', 'c', 't', 'l'].map(|kind| format!("{kind}{host}"));
        self.ip(&["link", "set", &port, "down", "nomaster"])?;
        self.ip(&["link", "set", &port, "name", &cable])?;

        let (outer, inner) = (self.open_tap(&port)?, self.open_tap(&tap)?);
        self.ip(&["link", "add", &bridge, "up", "type", "bridge"])?;
        for (device, master) in [(&port, "br0"), (&tap, &bridge), (&cable, &bridge)] {
            self.ip(&["link", "set", device, "txqueuelen", "8192", "master", master, "up"])?;
        }

        let link = Arc::default();
        carry(Arc::clone(&outer), Arc::clone(&inner), Arc::clone(&link));
        carry(inner, outer, Arc::clone(&link));
        Ok(link)
    }

    fn open_tap(&self, name: &str) -> Result<Arc<SyncDevice>> {
        let namespace = fs::File::open(format!("/proc/{}/ns/net", self.holder.id()))?;
        let open = || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
            Ok(Arc::new(DeviceBuilder::new().name(name).layer(Layer::L2).build_sync()?))
        };
        thread::scope(|scope| scope.spawn(open).join())
            .map_err(|_| anyhow!("cannot open `{name}`"))?
    }
}

/// Passes the frames of one direction on, each when it is due.
fn carry(from: Arc<SyncDevice>, to: Arc<SyncDevice>, link: Arc<Mutex<Link>>) {
    let (sender, frames) = mpsc::channel::<(Instant, Vec<u8>)>();

    thread::spawn(move || {
        let (mut buffer, mut busy_until) = ([0; 2048], Instant::now());

        while let Ok(length) = from.recv(&mut buffer) {
            let Link { round_trip, megabits } =
                *link.lock().unwrap_or_else(PoisonError::into_inner);
            let now = Instant::now();
            if busy_until > now + QUEUE_TIME {
                continue;
            }

            let nanos = megabits.map_or(0, |rate| length as u64 * 8000 / u64::from(rate));
            busy_until = busy_until.max(now) + Duration::from_nanos(nanos);
            let _ = sender.send((busy_until + round_trip / 2, buffer[..length].to_vec()));
        }
    });

    thread::spawn(move || {
        for (due, frame) in frames {
            crate::pace(due.saturating_duration_since(Instant::now()));
            let _ = to.send(&frame);
        }
    });
}
