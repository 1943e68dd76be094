//! The node's own keys: the current one, and a second one that is accepted during rotation.

use std::{sync::Arc, time::Instant};

use boringtun::{
    noise::{Tunn, rate_limiter::RateLimiter},
    x25519,
};

use super::{PrivateKey, PublicKey, options::Preshared};

/// The handshake rate above which a sender must prove its address with a cookie. A handshake costs
/// about 200 µs, so an attacker who knows the public key can use at most a tenth of a core.
const HANDSHAKES_PER_SECOND: u64 = 500;

/// A key pair and the state derived from it.
pub(super) struct Identity {
    pub(super) key: PrivateKey,
    pub(super) public: PublicKey,
    pub(super) secret: x25519::StaticSecret,
    pub(super) x25519_public: x25519::PublicKey,
    /// Verifies that a handshake is addressed to this key, and demands cookies under load.
    pub(super) limiter: RateLimiter,
    /// A no-op limiter for sessions: the limit is applied once, before the peer is identified.
    unlimited: Arc<RateLimiter>,
}

impl Identity {
    pub(super) fn new(key: PrivateKey) -> Self {
        let secret = key.secret();
        let point = x25519::PublicKey::from(&secret);
        Self {
            public: PublicKey::new(point.to_bytes()),
            limiter: RateLimiter::new(&point, HANDSHAKES_PER_SECOND),
            unlimited: Arc::new(RateLimiter::new(&point, u64::MAX)),
            key,
            secret,
            x25519_public: point,
        }
    }

    /// Creates a session with a peer, identified on the wire by the 24-bit `index`.
    pub(super) fn session(
        self: &Arc<Self>,
        peer: &PublicKey,
        preshared: Option<&Preshared>,
        index: u32,
    ) -> Session {
        let tunn = Tunn::new(
            self.secret.clone(),
            x25519::PublicKey::from(*peer.bytes()),
            preshared.map(Preshared::bytes),
            None,
            index,
            Some(Arc::clone(&self.unlimited)),
        );
        Session { index, identity: Arc::clone(self), tunn }
    }
}

/// The session with one peer under one of our keys.
pub(super) struct Session {
    pub(super) index: u32,
    pub(super) identity: Arc<Identity>,
    pub(super) tunn: Tunn,
}

impl Session {
    /// Returns whether packets can be encrypted now.
    pub(super) fn is_ready(&self) -> bool {
        self.tunn.time_since_last_handshake().is_some()
    }
}

/// The keys under which handshakes are accepted.
#[derive(Clone)]
pub(super) struct Identities {
    pub(super) current: Arc<Identity>,
    /// The other accepted key and its expiry; `None` means until the keys are set again.
    pub(super) previous: Option<(Arc<Identity>, Option<Instant>)>,
}

impl Identities {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Identity>> {
        std::iter::once(&self.current).chain(self.previous.iter().map(|(identity, _)| identity))
    }
}
