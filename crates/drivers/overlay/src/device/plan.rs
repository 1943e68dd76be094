//! Converts a mesh plan into the device's peer configuration.

use std::collections::BTreeMap;

use smr_mesh::{Plan, PublicKey as MeshKey};

use super::{PeerConfig, Preshared, PublicKey};

impl From<MeshKey> for PublicKey {
    fn from(key: MeshKey) -> Self {
        Self::new(key.0)
    }
}

impl From<PublicKey> for MeshKey {
    fn from(key: PublicKey) -> Self {
        Self(*key.bytes())
    }
}

impl PeerConfig {
    /// Returns the peers of a plan, sorted by key.
    pub fn from_plan(plan: &Plan) -> Vec<Self> {
        let peers = plan.peers.iter().map(|(&key, peer)| Self {
            key: key.into(),
            endpoint: peer.endpoint,
            allowed_ips: peer.allowed_ips.clone(),
            keepalive: peer.keepalive,
            max_packet: peer.max_packet,
            preshared: peer.preshared.as_ref().map(|key| Preshared::new(*key.expose())),
            primary_key: None,
        });
        peers.collect()
    }

    /// Returns the peers of a plan, plus an entry for the second key of each peer that is rotating
    /// ([`smr_mesh::rotation::secondary_keys`]). That entry has a session, but no traffic is routed to
    /// it.
    pub fn with_secondary_keys(
        plan: &Plan,
        secondary_keys: &BTreeMap<MeshKey, MeshKey>,
    ) -> Vec<Self> {
        let mut peers = Self::from_plan(plan);
        let others: Vec<Self> = secondary_keys
            .iter()
            .filter_map(|(&other, &key)| {
                let peer = peers.iter().find(|peer| peer.key == PublicKey::from(key))?;
                Some(Self {
                    key: other.into(),
                    allowed_ips: Vec::new(),
                    primary_key: Some(peer.key),
                    ..peer.clone()
                })
            })
            .collect();
        peers.extend(others);
        peers
    }
}
