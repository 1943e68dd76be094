//! Peer lookup by inner address, session index or key.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use prefix_trie::PrefixMap;
use smr_mesh::{TRANSIT_RANGE, TRANSIT_RANGE_V6, Transit};

use super::{PublicKey, peer::Peer};

/// An immutable snapshot of the peers, replaced on every change.
#[derive(Default)]
pub(super) struct Table {
    /// Sorted by key.
    pub(super) peers: Vec<Arc<Peer>>,
    by_key: HashMap<PublicKey, Arc<Peer>>,
    by_index: HashMap<u32, Arc<Peer>>,
    v4: PrefixMap<Ipv4Net, Arc<Peer>>,
    v6: PrefixMap<Ipv6Net, Arc<Peer>>,
}

impl Table {
    /// Builds the table from peers with their allowed IPs and session indexes. If two peers claim
    /// the same network, the later one wins.
    pub(super) fn new(peers: impl IntoIterator<Item = (Arc<Peer>, Vec<IpNet>, Vec<u32>)>) -> Self {
        let mut table = Self::default();
        for (peer, networks, indexes) in peers {
            for network in networks {
                match network.trunc() {
                    IpNet::V4(network) => drop(table.v4.insert(network, Arc::clone(&peer))),
                    IpNet::V6(network) => drop(table.v6.insert(network, Arc::clone(&peer))),
                }
            }
            for index in indexes {
                table.by_index.insert(index, Arc::clone(&peer));
            }
            table.by_key.insert(peer.key, Arc::clone(&peer));
            table.peers.push(peer);
        }
        table.peers.sort_by_key(|peer| peer.key);
        table
    }

    /// Returns the peer that owns this address, by longest prefix.
    pub(super) fn route(&self, address: IpAddr) -> Option<&Arc<Peer>> {
        match address {
            IpAddr::V4(address) => self.v4.get_lpm(&Ipv4Net::from(address)).map(|(_, peer)| peer),
            IpAddr::V6(address) => self.v6.get_lpm(&Ipv6Net::from(address)).map(|(_, peer)| peer),
        }
    }

    /// Returns the peer to send a packet to.
    ///
    /// A reply to the client of a published port has a destination outside the overlay. It goes to
    /// the node that the client connected to, which is encoded in its source address.
    pub(super) fn route_packet(&self, to: IpAddr, packet: &[u8]) -> Option<&Arc<Peer>> {
        self.route(to).or_else(|| self.route(Transit::entry_of(source(packet)?)?))
    }

    /// Returns the peer that may send this packet although it does not own the source address: the
    /// next hop to the node that forwards an external client to a published port.
    pub(super) fn forwarder(&self, from: IpAddr, packet: &[u8]) -> Option<&Arc<Peer>> {
        let is_transit = match from {
            IpAddr::V4(from) => TRANSIT_RANGE.contains(&from),
            IpAddr::V6(from) => TRANSIT_RANGE_V6.contains(&from),
        };
        let entry = Transit::entry_of(destination(packet)?).filter(|_| !is_transit)?;
        self.route(entry)
    }

    /// Returns the peer with this session index.
    pub(super) fn by_index(&self, index: u32) -> Option<&Arc<Peer>> {
        self.by_index.get(&index)
    }

    /// Returns the peer with this key.
    pub(super) fn by_key(&self, key: &PublicKey) -> Option<&Arc<Peer>> {
        self.by_key.get(key)
    }
}

/// Returns the destination address, if `packet` is an IP packet.
pub(super) fn destination(packet: &[u8]) -> Option<IpAddr> {
    address_at(packet, 16, 24)
}

fn source(packet: &[u8]) -> Option<IpAddr> {
    address_at(packet, 12, 8)
}

fn address_at(packet: &[u8], v4_offset: usize, v6_offset: usize) -> Option<IpAddr> {
    match packet.first()? >> 4 {
        4 => {
            let bytes: [u8; 4] = packet.get(v4_offset..v4_offset + 4)?.try_into().ok()?;
            Some(Ipv4Addr::from(bytes).into())
        }
        6 => {
            let bytes: [u8; 16] = packet.get(v6_offset..v6_offset + 16)?.try_into().ok()?;
            Some(Ipv6Addr::from(bytes).into())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::{PrivateKey, identity::Identity, options::PeerConfig};

    #[test]
    fn the_longest_prefix_wins_and_the_later_peer_a_tie() {
        let identity = Arc::new(Identity::new(PrivateKey::generate()));
        let peer = |index: u32, networks: &[&str]| {
            let networks: Vec<IpNet> = networks.iter().map(|text| text.parse().unwrap()).collect();
            let config = PeerConfig {
                key: PrivateKey::generate().public(),
                endpoint: None,
                allowed_ips: networks.clone(),
                keepalive: None,
                max_packet: None,
                preshared: None,
                primary_key: None,
            };
            (Arc::new(Peer::new(config, &identity, index)), networks, vec![index])
        };
        let wide = peer(1, &["10.0.0.0/8", "fd00::/8"]);
        let narrow = peer(2, &["10.1.2.3/16", "fd00:1::/32"]);
        let late = peer(3, &["10.1.0.0/16"]);
        let table = Table::new([wide.clone(), narrow.clone(), late.clone()]);
        let owner = |text: &str| table.route(text.parse().unwrap()).map(|peer| peer.key);
        assert_eq!(owner("10.2.0.1"), Some(wide.0.key));
        assert_eq!(owner("10.1.0.1"), Some(late.0.key));
        assert_eq!(owner("fd00:1::5"), Some(narrow.0.key));
        assert_eq!(owner("fd00:2::5"), Some(wide.0.key));
        assert_eq!(owner("192.0.2.1"), None);
        assert_eq!(table.by_index(2).unwrap().key, narrow.0.key);
        assert!(table.by_index(9).is_none());
    }

    #[test]
    fn short_and_malformed_packets_have_no_destination() {
        assert_eq!(destination(&[]), None);
        assert_eq!(destination(&[0x45; 19]), None);
        assert_eq!(destination(&[0x60; 39]), None);
        assert_eq!(destination(&[0x10; 60]), None);
        assert_eq!(destination(&[0x45; 20]), Some([0x45; 4].into()));
    }
}
