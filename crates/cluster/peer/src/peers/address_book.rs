//! The address book of known nodes.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, PoisonError, RwLock, atomic::Ordering::Relaxed},
    time::Duration,
};

use smr_pki::RevocationList;
use smr_store::Member;
use tokio::runtime::Handle;

use crate::{
    PeerError, PeerStats,
    connection::{Connection, Profile},
    dial::{ClientTls, OverlayAddresses, Target},
    instrumented_stream::Traffic,
    stats::Counters,
};

/// All nodes that are known, by id.
pub(super) struct AddressBook {
    tls: ClientTls,
    timeout: Duration,
    /// The runtime for consensus and pings, if they have their own.
    pub(super) consensus: Option<Handle>,
    peers: RwLock<BTreeMap<u64, Arc<Peer>>>,
    pub(super) revoked: Arc<OnceLock<RevocationList>>,
    pub(super) overlay: Arc<OnceLock<OverlayAddresses>>,
}

/// Another node at one address. An address change creates a new instance.
pub(super) struct Peer {
    pub(super) target: Target,
    /// The latest address from the member record.
    recorded_address: Option<String>,
    /// The latest address from the store.
    store_address: Option<String>,
    pub(super) counters: Arc<Counters>,
    pub(super) raft: Arc<Connection>,
    pub(super) snapshot: Arc<Connection>,
    pub(super) api: Arc<Connection>,
    /// For images and files, so that a worker's heartbeats never wait behind them.
    pub(super) downloads: Arc<Connection>,
    /// For requests of users, so that their streams never delay those of the node.
    pub(super) proxied: Arc<Connection>,
}

impl AddressBook {
    pub(super) fn new(tls: ClientTls, timeout: Duration, consensus: Option<Handle>) -> Self {
        let (peers, revoked, overlay) = Default::default();
        Self { tls, timeout, consensus, peers, revoked, overlay }
    }

    /// Returns the node with this ID.
    pub(super) fn find(&self, target: u64) -> Result<Arc<Peer>, PeerError> {
        let peers = self.peers.read().unwrap_or_else(PoisonError::into_inner);
        peers.get(&target).cloned().ok_or(PeerError::NoAddress { target })
    }

    pub(super) fn is_worker(&self, id: u64) -> bool {
        self.revoked.get().is_some_and(|it| it.is_worker(id))
    }

    /// Returns all nodes.
    pub(super) fn all(&self) -> Vec<Arc<Peer>> {
        let peers = self.peers.read().unwrap_or_else(PoisonError::into_inner);
        peers.values().cloned().collect()
    }

    /// Applies the member records and forgets all other nodes.
    pub(super) fn set_members(&self, members: impl Iterator<Item = (u64, String)>) {
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        let mut old = std::mem::take(&mut *peers);
        for (id, address) in members {
            let known = old.remove(&id);
            let changed =
                known.as_ref().is_none_or(|it| it.recorded_address.as_ref() != Some(&address));
            let from_store = known.as_ref().and_then(|it| it.store_address.clone());
            let peer = match known {
                Some(known) if !changed => known,
                known => {
                    self.peer(id, address.clone(), Some(address), from_store, known.as_deref())
                }
            };
            peers.insert(id, peer);
        }
    }

    /// Dials a node at this address, until its member record changes.
    pub(super) fn redirect(&self, id: u64, address: String) {
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        let known = peers.get(&id).cloned();
        let recorded = known.as_ref().and_then(|it| it.recorded_address.clone());
        peers.insert(id, self.peer(id, address, recorded, None, known.as_deref()));
    }

    /// Returns the peer for a member named by the store, switching to the store's address if that
    /// changed. The store's first address does not override a member record, which a node rewrites
    /// at every start.
    pub(super) fn for_store_member(&self, member: Member) -> Arc<Peer> {
        let Member { id, address } = member;
        let known = self.find(id).ok();
        if let Some(known) = known.filter(|known| known.store_address.as_ref() == Some(&address)) {
            return known;
        }
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        let known = peers.get(&id).cloned();
        let recorded = known.as_ref().and_then(|known| known.recorded_address.clone());
        let current = match &known {
            Some(known) if known.store_address.is_none() && recorded.is_some() => {
                known.target.address.clone()
            }
            _ => address.clone(),
        };
        let peer = self.peer(id, current, recorded, Some(address), known.as_deref());
        peers.insert(id, peer.clone());
        peer
    }

    /// Builds a peer. Keeps the counters of `known`, and its connections if the address is
    /// unchanged.
    fn peer(
        &self,
        id: u64,
        address: String,
        recorded: Option<String>,
        from_store: Option<String>,
        known: Option<&Peer>,
    ) -> Arc<Peer> {
        let (counters, traffic) = match known {
            Some(known) => (known.counters.clone(), known.target.traffic.clone()),
            None => (Arc::<Counters>::default(), Arc::<Traffic>::default()),
        };
        let same = known.filter(|it| it.target.address == address);
        let connection = |kept: fn(&Peer) -> &Arc<Connection>, profile| match same {
            Some(peer) => kept(peer).clone(),
            None => Arc::new(Connection::new(profile, self.consensus.as_ref())),
        };

        let target = Target {
            id,
            address,
            timeout: self.timeout,
            tls: self.tls.clone(),
            traffic,
            revoked: self.revoked.clone(),
            overlay: self.overlay.clone(),
            counters: counters.clone(),
        };
        Arc::new(Peer {
            target,
            recorded_address: recorded,
            store_address: from_store,
            counters,
            raft: connection(|it| &it.raft, Profile::RAFT),
            snapshot: connection(|it| &it.snapshot, Profile::SNAPSHOT),
            api: connection(|it| &it.api, Profile::API),
            downloads: connection(|it| &it.downloads, Profile::API),
            proxied: connection(|it| &it.proxied, Profile::PROXIED),
        })
    }
}

impl Peer {
    /// Returns the statistics of this peer.
    pub(super) fn stats(&self) -> PeerStats {
        let mut stats = PeerStats {
            id: self.target.id,
            address: self.target.address.clone(),
            connected: self.raft.is_open(),
            sent_bytes: self.target.traffic.sent.load(Relaxed),
            received_bytes: self.target.traffic.received.load(Relaxed),
            ..PeerStats::default()
        };
        self.counters.fill(&mut stats);
        stats
    }
}
