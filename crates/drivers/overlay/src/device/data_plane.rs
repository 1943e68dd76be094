//! State shared by the threads of a device: peers, keys, counters and events.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, RwLock};
use tokio::sync::broadcast;

use super::{
    Event, PeerConfig, PrivateKey, PublicKey,
    identity::{Identities, Identity, Session},
    peer::{Peer, State},
    status::Drops,
    table::Table,
    udp::canonical,
};

/// The number of events buffered for a slow subscriber.
const EVENT_BUFFER_LEN: usize = 1024;
/// The number of session indexes. They take 24 bits on the wire; the other 8 bits of the field
/// count handshakes.
const SESSION_INDEX_COUNT: u32 = 1 << 24;

/// A sink for encrypted packets.
pub(super) trait DatagramSink {
    /// Sends `datagrams`, each `segment` bytes long except the last.
    fn send(&mut self, to: SocketAddr, datagrams: &[u8], segment: usize);
}

/// The shared part of a device.
pub(super) struct DataPlane {
    table: RwLock<Arc<Table>>,
    identities: RwLock<Arc<Identities>>,
    pub(super) drops: Drops,
    events: broadcast::Sender<Event>,
    /// The next session index. The lock also serializes changes to peers and keys.
    next_index: Mutex<u32>,
}

impl DataPlane {
    pub(super) fn new(key: PrivateKey) -> Self {
        let identities = Identities { current: Arc::new(Identity::new(key)), previous: None };
        Self {
            table: RwLock::default(),
            identities: RwLock::new(Arc::new(identities)),
            drops: Drops::default(),
            events: broadcast::Sender::new(EVENT_BUFFER_LEN),
            next_index: Mutex::new(1),
        }
    }

    /// Returns the current peer table.
    pub(super) fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table.read())
    }

    /// Returns the node's current keys.
    pub(super) fn identities(&self) -> Arc<Identities> {
        Arc::clone(&self.identities.read())
    }

    pub(super) fn subscribe(&self) -> broadcast::Receiver<Event> {
        self.events.subscribe()
    }

    pub(super) fn emit(&self, event: Event) {
        // Having no subscribers is not an error.
        let _ = self.events.send(event);
    }

    /// Replaces the set of peers with `configs`. Existing peers keep their sessions.
    pub(super) fn apply(&self, configs: &[PeerConfig]) {
        let mut next = self.next_index.lock();
        let old = self.table();
        let own = self.identities();
        // If a key is listed twice, the last entry wins. The order of the list is preserved.
        let last: BTreeMap<PublicKey, usize> =
            configs.iter().enumerate().map(|(at, config)| (config.key, at)).collect();
        let mut peers = Vec::with_capacity(last.len());
        for (at, config) in configs.iter().enumerate() {
            let own_key = own.iter().any(|identity| identity.public == config.key);
            if last.get(&config.key) != Some(&at) || own_key {
                continue;
            }
            let kept = old.by_key(&config.key).filter(|peer| peer.state.lock().update(config));
            let peer = match kept {
                Some(peer) => Arc::clone(peer),
                None => {
                    let index = free_index(&mut next, &old);
                    let peer = Peer::new(canonical_config(config), &own.current, index);
                    if let Some((previous, _)) = &own.previous {
                        // The peer may know only our previous key.
                        let index = free_index(&mut next, &old);
                        let session = previous.session(&peer.key, config.preshared.as_ref(), index);
                        peer.state.lock().previous = Some(session);
                    }
                    Arc::new(peer)
                }
            };
            let indexes = peer.state.lock().indexes();
            peers.push((peer, config.allowed_ips.clone(), indexes));
        }
        *self.table.write() = Arc::new(Table::new(peers));
    }

    /// Switches to a new key. Handshakes and sessions with the previous key are accepted until
    /// `until`.
    pub(super) fn rotate(&self, key: PrivateKey, until: Instant) {
        let mut next = self.next_index.lock();
        let identities = self.identities();
        let current = Arc::new(Identity::new(key));
        if current.public == identities.current.public {
            return;
        }
        let table = self.table();
        let mut peers = Vec::with_capacity(table.peers.len());
        for peer in &table.peers {
            let index = free_index(&mut next, &table);
            let mut state = peer.state.lock();
            let preshared = state.config.preshared.clone();
            let session = current.session(&peer.key, preshared.as_ref(), index);
            state.previous = Some(std::mem::replace(&mut state.current, session));
            peers.push((Arc::clone(peer), state.config.allowed_ips.clone(), state.indexes()));
        }
        *self.table.write() = Arc::new(Table::new(peers));
        let previous = Some((Arc::clone(&identities.current), Some(until)));
        *self.identities.write() = Arc::new(Identities { current, previous });
    }

    /// Sets the node's keys: `current` is used for sending, and `other` is also accepted. Sessions
    /// of retained keys continue.
    pub(super) fn set_keys(&self, current: PrivateKey, other: Option<PrivateKey>) {
        let mut next = self.next_index.lock();
        let own = self.identities();
        let identity = |key: PrivateKey| {
            let public = key.public();
            let known = own.iter().find(|identity| identity.public == public);
            known.map_or_else(|| Arc::new(Identity::new(key)), Arc::clone)
        };
        let current = identity(current);
        let other = other.map(identity).filter(|other| other.public != current.public);
        let table = self.table();
        let mut peers = Vec::with_capacity(table.peers.len());
        for peer in &table.peers {
            let mut state = peer.state.lock();
            state.set_identities(&current, other.as_ref(), || free_index(&mut next, &table));
            peers.push((Arc::clone(peer), state.config.allowed_ips.clone(), state.indexes()));
        }
        *self.table.write() = Arc::new(Table::new(peers));
        let previous = other.map(|other| (other, None));
        *self.identities.write() = Arc::new(Identities { current, previous });
    }

    /// Drops the previous key if its grace period has expired.
    pub(super) fn expire_previous_key(&self, now: Instant) {
        let is_expired = |identities: &Identities| {
            let until = identities.previous.as_ref().and_then(|(_, until)| *until);
            until.is_some_and(|until| until <= now)
        };
        if !is_expired(&self.identities.read()) {
            return;
        }
        let _changes = self.next_index.lock();
        let identities = self.identities();
        if !is_expired(&identities) {
            return;
        }
        let current = Arc::clone(&identities.current);
        *self.identities.write() = Arc::new(Identities { current, previous: None });
        let table = self.table();
        let peers = table.peers.iter().map(|peer| {
            let mut state = peer.state.lock();
            state.previous = None;
            (Arc::clone(peer), state.config.allowed_ips.clone(), state.indexes())
        });
        *self.table.write() = Arc::new(Table::new(peers));
    }

    /// Records an authenticated packet from `peer`. `session` means that the current session is
    /// known to work.
    pub(super) fn record_received(
        &self,
        peer: &Peer,
        state: &mut State,
        from: SocketAddr,
        now: Instant,
        session: bool,
    ) {
        let from = canonical(from);
        if state.endpoint != Some(from) {
            state.endpoint = Some(from);
            self.emit(Event::Roamed { peer: peer.key, endpoint: from });
        }
        if state.liveness.received(now, session) {
            self.emit(Event::Alive { peer: peer.key });
        }
    }
}

impl State {
    /// Applies a changed configuration. Returns false if the change requires a new session.
    fn update(&mut self, config: &PeerConfig) -> bool {
        if self.config.preshared != config.preshared {
            return false;
        }
        let config = canonical_config(config);
        if self.config.endpoint != config.endpoint && config.endpoint.is_some() {
            self.endpoint = config.endpoint;
            self.liveness.request_handshake();
        }
        self.config = config;
        true
    }

    fn indexes(&self) -> Vec<u32> {
        let sessions = [Some(&self.current), self.previous.as_ref()];
        sessions.into_iter().flatten().map(|session: &Session| session.index).collect()
    }
}

fn canonical_config(config: &PeerConfig) -> PeerConfig {
    PeerConfig { endpoint: config.endpoint.map(canonical), ..config.clone() }
}

/// Returns an unused session index.
fn free_index(next: &mut u32, table: &Table) -> u32 {
    loop {
        let index = *next;
        *next = (*next + 1) % SESSION_INDEX_COUNT;
        if index != 0 && table.by_index(index).is_none() {
            return index;
        }
    }
}

/// The normal interval between timer runs.
pub(super) const TIMER_INTERVAL: Duration = Duration::from_millis(250);
