//! The `wireguard-kernel` backend: kernel WireGuard, configured through generic netlink.
//!
//! Peers are updated individually and never replaced as a whole, so unchanged peers keep their
//! sessions. An endpoint is written only when it changes in the plan, so roaming is not undone.

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use ipnet::IpNet;
use netlink_packet_core::{Emitable as _, NlasIterator, Parseable as _};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr, WireguardAttribute,
    WireguardCmd, WireguardPeer, WireguardPeerAttribute, WireguardPeerFlags, WireguardTimeSpec,
};
use smr_mesh::{Peer, Plan, PublicKey};
use zeroize::{Zeroize as _, Zeroizing};

use crate::{
    HostError, HostNet,
    netlink::{ACK, Attributes, DUMP, Message, Netlink, REQUEST, attribute},
};

const CONTROL_FAMILY: u16 = 0x10;
const GET_FAMILY: u8 = 3;

/// The number of peers per message; an attribute holds at most 64 KiB.
const PEERS_PER_MESSAGE: usize = 50;

/// How long a peer's keepalive may be overdue before the peer counts as down. This allows for a
/// lost packet followed by a handshake.
const KEEPALIVE_GRACE: Duration = Duration::from_secs(20);
/// The keepalive interval in seconds that is assumed if the plan has none.
const DEFAULT_KEEPALIVE_SECS: u16 = 25;
/// The size in bytes of a keepalive, which gets no reply.
const KEEPALIVE_BYTES: u64 = 32;

/// A kernel WireGuard device.
#[derive(Debug)]
pub struct KernelWireGuard {
    name: String,
    family: u16,
    socket: Netlink,
    applied_peers: BTreeMap<PublicKey, Peer>,
    heard: BTreeMap<PublicKey, LastSeen>,
}

/// The last time traffic from a peer was observed.
#[derive(Debug, Clone, Copy)]
struct LastSeen {
    at: Instant,
    /// The received and sent byte counters at that time.
    rx: u64,
    tx: u64,
}

/// A change to one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Change {
    /// Configure the peer as planned. The first flag writes the endpoint; the second clears a
    /// previous preshared key.
    Set(PublicKey, Peer, bool, bool),
    /// Remove the peer.
    Remove(PublicKey),
}

/// A peer's status as reported by the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KernelPeerStatus {
    /// The peer's public key.
    pub key: PublicKey,
    /// The source of the last packet, or else the configured endpoint.
    pub endpoint: Option<SocketAddr>,
    /// When the last handshake ended.
    pub latest_handshake: Option<SystemTime>,
    /// Bytes received from it.
    pub rx_bytes: u64,
    /// Bytes sent to it.
    pub tx_bytes: u64,
    /// The allowed IPs, sorted.
    pub allowed_ips: Vec<IpNet>,
    /// Whether the peer replies, inferred from its traffic counters; `None` until that is known.
    /// Accuracy depends on how often [`KernelWireGuard::status`] is called.
    pub alive: Option<bool>,
}

/// Returns the ID of WireGuard's netlink family, or an error with a remedy if the kernel has no
/// WireGuard. The query makes the kernel load the module if it is available.
pub fn kernel_wireguard() -> Result<u16, HostError> {
    let mut socket = open()?;
    let mut body = vec![GET_FAMILY, 1, 0, 0];
    body.extend(Attributes::new().text(2, "wireguard").as_slice());
    match socket.dump(&Message { kind: CONTROL_FAMILY, flags: REQUEST | ACK, body }) {
        Ok(responses) => {
            let id = responses.iter().find_map(|body| {
                attribute(body.get(4..)?, 1)?.try_into().ok().map(u16::from_ne_bytes)
            });
            id.ok_or(HostError::InvalidResponse { request: "wireguard family lookup" })
        }
        // ENOENT: no such family
        Err(source) if source.raw_os_error() == Some(2) => Err(HostError::NoKernelWireGuard),
        Err(source) => Err(wireguard_error("look up the WireGuard netlink family", source)),
    }
}

fn open() -> Result<Netlink, HostError> {
    Netlink::generic().map_err(|source| HostError::Open { family: "generic", source })
}

fn wireguard_error(action: &str, source: io::Error) -> HostError {
    match source.raw_os_error() {
        Some(1) => HostError::NotPermitted { action: action.to_owned() },
        _ => HostError::WireGuard { action: action.to_owned(), source },
    }
}

impl HostNet {
    /// Opens the kernel WireGuard device with this name, creating it if needed. [`HostNet::remove`]
    /// deletes it.
    pub async fn kernel_device(&self, name: &str) -> Result<KernelWireGuard, HostError> {
        let family = kernel_wireguard()?;
        {
            let _turn = self.firewall.lock().await;
            self.ip.ensure_wireguard(&self.tag, name).await?;
        }
        Ok(KernelWireGuard {
            name: name.to_owned(),
            family,
            socket: open()?,
            applied_peers: BTreeMap::new(),
            heard: BTreeMap::new(),
        })
    }
}

impl KernelWireGuard {
    /// Sets the private key and UDP port. Setting the same values again does not affect sessions.
    pub fn configure(&mut self, private_key: &[u8; 32], port: u16) -> Result<(), HostError> {
        let device =
            [WireguardAttribute::PrivateKey(*private_key), WireguardAttribute::ListenPort(port)];
        self.set(device.into(), "set key and port")
    }

    /// Updates the peers to match the plan.
    pub fn apply(&mut self, plan: &Plan) -> Result<(), HostError> {
        let current = self.status()?;
        let changes = changes(&current, plan, &self.applied_peers);
        for chunk in changes.chunks(PEERS_PER_MESSAGE) {
            let peers = chunk.iter().map(encode_change).collect();
            self.set(vec![WireguardAttribute::Peers(peers)], "set peers")?;
        }
        self.applied_peers = plan.peers.clone();
        Ok(())
    }

    /// Returns all peers with their counters.
    pub fn status(&mut self) -> Result<Vec<KernelPeerStatus>, HostError> {
        let body = body(WireguardCmd::GetDevice, &[WireguardAttribute::IfName(self.name.clone())]);
        let request = Message { kind: self.family, flags: REQUEST | DUMP, body };
        let responses =
            self.socket.dump(&request).map_err(|source| wireguard_error("list peers", source))?;
        let mut peers = read_peers(responses.iter().filter_map(|body| body.get(4..)));
        let now = Instant::now();
        self.heard.retain(|key, _| peers.iter().any(|peer| peer.key == *key));
        for peer in &mut peers {
            let first = LastSeen { at: now, rx: peer.rx_bytes, tx: peer.tx_bytes };
            let last_seen = self.heard.entry(peer.key).or_insert(first);
            peer.alive = alive(last_seen, peer, self.applied_peers.get(&peer.key), now);
        }
        Ok(peers)
    }

    fn set(&mut self, mut device: Vec<WireguardAttribute>, action: &str) -> Result<(), HostError> {
        device.insert(0, WireguardAttribute::IfName(self.name.clone()));
        let body = body(WireguardCmd::SetDevice, &device);
        device.iter_mut().for_each(wipe);
        let mut message = Message { kind: self.family, flags: REQUEST | ACK, body };
        let sent = self.socket.send(std::slice::from_ref(&message));
        // It may hold a private key.
        drop(Zeroizing::new(std::mem::take(&mut message.body)));
        sent.map_err(|(_, source)| wireguard_error(action, source))
    }
}

/// Encodes a message body: the generic netlink header followed by the attributes.
fn body(command: WireguardCmd, device: &[WireguardAttribute]) -> Vec<u8> {
    // Command, version, two bytes of padding.
    let mut body = vec![command.into(), 1, 0, 0];
    body.resize(4 + device.buffer_len(), 0);
    device.emit(&mut body[4..]);
    body
}

/// Zeroizes the keys in an attribute before its memory is freed.
fn wipe(attribute: &mut WireguardAttribute) {
    match attribute {
        WireguardAttribute::PrivateKey(key) => key.zeroize(),
        WireguardAttribute::Peers(peers) => {
            for attribute in peers.iter_mut().flat_map(|peer| &mut peer.0) {
                if let WireguardPeerAttribute::PresharedKey(key) = attribute {
                    key.zeroize();
                }
            }
        }
        _ => {}
    }
}

/// Updates `last_seen` and returns whether the peer is alive, if that is known. Cluster nodes are
/// expected to send keepalives; other peers are only expected to reply.
fn alive(
    last_seen: &mut LastSeen,
    peer: &KernelPeerStatus,
    configured: Option<&Peer>,
    now: Instant,
) -> Option<bool> {
    if last_seen.rx != peer.rx_bytes {
        *last_seen = LastSeen { at: now, rx: peer.rx_bytes, tx: peer.tx_bytes };
    }
    let interval = configured
        .and_then(|peer| peer.keepalive)
        .filter(|it| *it > 0)
        .unwrap_or(DEFAULT_KEEPALIVE_SECS);
    let silence = now.duration_since(last_seen.at);
    let sends_keepalives = configured.is_some_and(|peer| peer.node.is_some());
    let keepalive_bytes = KEEPALIVE_BYTES * (silence.as_secs() / u64::from(interval) + 1);
    let expects_traffic =
        sends_keepalives || peer.tx_bytes.saturating_sub(last_seen.tx) > keepalive_bytes;
    if expects_traffic && silence >= Duration::from_secs(interval.into()) + KEEPALIVE_GRACE {
        return Some(false);
    }
    (peer.rx_bytes > 0).then_some(true)
}

/// Returns the changes to send to the kernel: removals, then updates in key order.
fn changes(
    current: &[KernelPeerStatus],
    plan: &Plan,
    configured: &BTreeMap<PublicKey, Peer>,
) -> Vec<Change> {
    let removed = current
        .iter()
        .filter(|peer| !plan.peers.contains_key(&peer.key))
        .map(|peer| Change::Remove(peer.key));
    let set = plan.peers.iter().filter_map(|(key, peer)| {
        let existing = current.iter().find(|status| status.key == *key);
        let before = configured.get(key).filter(|_| existing.is_some());
        let moved =
            peer.endpoint.is_some() && before.and_then(|before| before.endpoint) != peer.endpoint;
        let is_unchanged = existing.is_some_and(|status| status.allowed_ips == peer.allowed_ips)
            && before == Some(peer);
        let wipe = peer.preshared.is_none()
            && existing.is_some()
            && before.is_none_or(|before| before.preshared.is_some());
        (!is_unchanged).then(|| Change::Set(*key, peer.clone(), moved, wipe))
    });
    // Removals first: an allowed network moves to the peer that is set last.
    removed.chain(set).collect()
}

/// Encodes a change for the kernel.
fn encode_change(change: &Change) -> WireguardPeer {
    use WireguardPeerAttribute as PeerAttribute;
    let (key, peer, moved, wipe) = match change {
        Change::Remove(key) => {
            let flags = PeerAttribute::Flags(WireguardPeerFlags::RemoveMe);
            return WireguardPeer(vec![PeerAttribute::PublicKey(key.0), flags]);
        }
        Change::Set(key, peer, moved, wipe) => (key, peer, *moved, *wipe),
    };
    let mut attributes = vec![PeerAttribute::PublicKey(key.0)];
    if let Some(secret) = &peer.preshared {
        attributes.push(PeerAttribute::PresharedKey(*secret.expose()));
    } else if wipe {
        attributes.push(PeerAttribute::PresharedKey([0; 32]));
    }
    attributes.push(PeerAttribute::Flags(WireguardPeerFlags::ReplaceAllowedIps));
    attributes.extend(peer.endpoint.filter(|_| moved).map(PeerAttribute::Endpoint));
    attributes.push(PeerAttribute::PersistentKeepalive(peer.keepalive.unwrap_or(0)));
    attributes
        .push(PeerAttribute::AllowedIps(peer.allowed_ips.iter().map(encode_allowed_ip).collect()));
    WireguardPeer(attributes)
}

fn encode_allowed_ip(network: &IpNet) -> WireguardAllowedIp {
    let family = match network {
        IpNet::V4(_) => WireguardAddressFamily::Ipv4,
        IpNet::V6(_) => WireguardAddressFamily::Ipv6,
    };
    WireguardAllowedIp(vec![
        WireguardAllowedIpAttr::Family(family),
        WireguardAllowedIpAttr::IpAddr(network.network()),
        WireguardAllowedIpAttr::Cidr(network.prefix_len()),
    ])
}

/// Parses a dump, merging peers whose allowed IPs span several messages.
fn read_peers<'a>(bodies: impl Iterator<Item = &'a [u8]>) -> Vec<KernelPeerStatus> {
    let mut found: Vec<KernelPeerStatus> = Vec::new();
    let attributes = bodies.flat_map(NlasIterator::new).filter_map(Result::ok);
    for attribute in attributes.filter_map(|it| WireguardAttribute::parse(&it).ok()) {
        let WireguardAttribute::Peers(peers) = attribute else { continue };
        for peer in peers.iter().filter_map(read_peer) {
            match found.last_mut().filter(|last| last.key == peer.key) {
                Some(last) => last.allowed_ips.extend(peer.allowed_ips),
                None => found.push(peer),
            }
        }
    }
    for peer in &mut found {
        peer.allowed_ips.sort();
    }
    found
}

fn read_peer(peer: &WireguardPeer) -> Option<KernelPeerStatus> {
    use WireguardPeerAttribute as PeerAttribute;
    let key = peer.0.iter().find_map(|it| match it {
        PeerAttribute::PublicKey(key) => Some(PublicKey(*key)),
        _ => None,
    })?;
    let mut status = KernelPeerStatus {
        key,
        endpoint: None,
        latest_handshake: None,
        rx_bytes: 0,
        tx_bytes: 0,
        allowed_ips: Vec::new(),
        alive: None,
    };
    for attribute in &peer.0 {
        match attribute {
            PeerAttribute::Endpoint(endpoint) => status.endpoint = Some(*endpoint),
            PeerAttribute::LastHandshake(time) => status.latest_handshake = read_time(*time),
            PeerAttribute::RxBytes(bytes) => status.rx_bytes = *bytes,
            PeerAttribute::TxBytes(bytes) => status.tx_bytes = *bytes,
            PeerAttribute::AllowedIps(networks) => {
                status.allowed_ips = networks.iter().filter_map(read_allowed).collect();
            }
            _ => {}
        }
    }
    Some(status)
}

fn read_allowed(network: &WireguardAllowedIp) -> Option<IpNet> {
    let (mut address, mut length) = (None, None);
    for attribute in &network.0 {
        match attribute {
            WireguardAllowedIpAttr::IpAddr(it) => address = Some(*it),
            WireguardAllowedIpAttr::Cidr(it) => length = Some(*it),
            _ => {}
        }
    }
    IpNet::new(address?, length?).ok()
}

/// Converts a handshake time. Both fields are 0 before the first handshake.
fn read_time(time: WireguardTimeSpec) -> Option<SystemTime> {
    let seconds = Duration::from_secs(time.seconds.try_into().ok()?);
    let nanoseconds = Duration::from_nanos(time.nano_seconds.try_into().ok()?);
    let time = UNIX_EPOCH.checked_add(seconds)?.checked_add(nanoseconds)?;
    (time != UNIX_EPOCH).then_some(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(endpoint: &str, allowed: &[&str]) -> Peer {
        Peer {
            max_packet: None,
            endpoint: Some(endpoint.parse().unwrap()),
            allowed_ips: allowed.iter().map(|net| net.parse().unwrap()).collect(),
            keepalive: Some(25),
            node: Some(2),
            preshared: None,
        }
    }

    fn status(key: u8, peer: &Peer) -> KernelPeerStatus {
        let allowed_ips = peer.allowed_ips.clone();
        KernelPeerStatus {
            key: PublicKey([key; 32]),
            endpoint: peer.endpoint,
            latest_handshake: None,
            rx_bytes: 0,
            tx_bytes: 0,
            allowed_ips,
            alive: None,
        }
    }

    /// The exact bytes that `wg set` sends for the same peer.
    #[test]
    fn a_peer_is_encoded_as_the_kernel_reads_it() {
        let peer = peer("10.77.0.2:51820", &["10.10.2.0/24"]);
        let set = Change::Set(PublicKey([7; 32]), peer, true, false);
        let expected = [
            "6c000080", // one peer
            "24000100",
            &"07".repeat(32),   // public key
            "0800030002000000", // replace allowed networks
            "14000400",
            "0200ca6c0a4d00020000000000000000", // endpoint
            "0600050019000000",                 // keepalive
            "20000980",
            "1c000080", // allowed networks, the first
            "0600010002000000",
            "080002000a0a0200",
            "0500030018000000",
        ];
        let expected = expected.concat();
        let expected: Vec<u8> = (0..expected.len())
            .step_by(2)
            .map(|index| u8::from_str_radix(&expected[index..index + 2], 16).unwrap())
            .collect();
        let device = [WireguardAttribute::Peers(vec![encode_change(&set)])];
        // After the headers of the message and of the list.
        assert_eq!(body(WireguardCmd::SetDevice, &device)[8..], expected);
    }

    #[test]
    fn encoded_peers_round_trip() {
        let peer = peer("[fd00::1]:7", &["10.10.2.0/24", "fd00:2::/64"]);
        let set = Change::Set(PublicKey([7; 32]), peer.clone(), true, false);
        let body =
            body(WireguardCmd::SetDevice, &[WireguardAttribute::Peers(vec![encode_change(&set)])]);
        assert_eq!(read_peers([&body[4..]].into_iter()), [status(7, &peer)]);
    }

    proptest::proptest! {
        #[test]
        fn malformed_responses_are_skipped(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200)) {
            let _ = read_peers([bytes.as_slice()].into_iter());
            let peer = Attributes::new().bytes(1, &[1; 32]).bytes(4, &bytes).bytes(6, &bytes).bytes(9, &bytes);
            let body = Attributes::new().nested(8, Attributes::new().nested(0, peer));
            let _ = read_peers([body.as_slice()].into_iter());
        }
    }

    #[test]
    fn only_differences_are_sent() {
        let (one, two) =
            (peer("1.1.1.1:1", &["10.10.1.0/24"]), peer("2.2.2.2:2", &["10.10.2.0/24"]));
        let plan = |peers: &[(u8, &Peer)]| Plan {
            peers: peers
                .iter()
                .map(|(key, peer)| (PublicKey([*key; 32]), (*peer).clone()))
                .collect(),
            ..Plan::default()
        };
        let applied_peers: BTreeMap<_, _> =
            [(PublicKey([1; 32]), one.clone()), (PublicKey([2; 32]), two.clone())].into();
        let roamed =
            KernelPeerStatus { endpoint: Some("9.9.9.9:9".parse().unwrap()), ..status(1, &one) };
        assert_eq!(
            changes(
                &[roamed.clone(), status(2, &two)],
                &plan(&[(1, &one), (2, &two)]),
                &applied_peers
            ),
            []
        );
        assert_eq!(
            changes(&[roamed.clone(), status(2, &two)], &plan(&[(1, &one)]), &applied_peers),
            [Change::Remove(PublicKey([2; 32]))]
        );
        let more = peer("1.1.1.1:1", &["10.10.1.0/24", "10.10.2.0/24"]);
        assert_eq!(
            changes(&[roamed], &plan(&[(1, &more)]), &applied_peers),
            [Change::Set(PublicKey([1; 32]), more, false, false)]
        );
        // Another process configured the peer, so its preshared key is unknown.
        assert_eq!(
            changes(&[status(1, &one)], &plan(&[(1, &one)]), &BTreeMap::new()),
            [Change::Set(PublicKey([1; 32]), one, true, true)]
        );
    }

    #[test]
    fn a_peer_is_silent_until_a_packet_arrives() {
        let peer = Peer { node: Some(1), keepalive: Some(25), ..peer("1.1.1.1:1", &[]) };
        let sent = |bytes| KernelPeerStatus { rx_bytes: bytes, ..status(1, &peer) };
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut heard = LastSeen { at: start, rx: 0, tx: 0 };
        let mut look =
            |bytes, seconds| alive(&mut heard, &sent(bytes), Some(&peer), after(seconds));
        assert_eq!(look(0, 0), None);
        assert_eq!(look(148, 1), Some(true));
        assert_eq!(look(148, 40), Some(true));
        assert_eq!(look(148, 46), Some(false));
        assert_eq!(look(180, 60), Some(true));
        let mut never = LastSeen { at: start, rx: 0, tx: 0 };
        assert_eq!(alive(&mut never, &sent(0), Some(&peer), after(45)), Some(false));
        let seldom = Peer { keepalive: Some(120), ..peer.clone() };
        assert_eq!(alive(&mut never, &sent(0), Some(&seldom), after(139)), None);
        assert_eq!(alive(&mut never, &sent(0), Some(&seldom), after(140)), Some(false));
    }

    #[test]
    fn unanswered_keepalives_do_not_mark_a_peer_dead() {
        let peer = Peer { node: None, keepalive: Some(25), ..peer("1.1.1.1:1", &[]) };
        let start = Instant::now();
        let look = |tx, seconds| {
            let status = KernelPeerStatus { rx_bytes: 148, tx_bytes: tx, ..status(1, &peer) };
            let mut heard = LastSeen { at: start, rx: 148, tx: 92 };
            alive(&mut heard, &status, Some(&peer), start + Duration::from_secs(seconds))
        };
        assert_eq!(look(92 + 32 * 4, 100), Some(true), "four keepalives are not answered");
        assert_eq!(look(92 + 32 * 4 + 96, 100), Some(false), "a packet is");
    }
}
