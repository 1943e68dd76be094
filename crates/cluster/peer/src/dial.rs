//! Dials a peer: TCP, TLS and verification of its node ID.
//!
//! A node behind NAT, or with an address that is private to another network, accepts no connection at
//! that address. The overlay still leads to it, because the node keeps that path open from its side.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use rustls::{CertificateError, ClientConfig, OtherError, pki_types::ServerName};
use smr_pki::{PeerRefusal, PkiError, RevocationList};
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::{TcpStream, ToSocketAddrs},
    sync::watch,
    time::{Instant, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    PeerError, caller,
    error::Alert,
    instrumented_stream::{ConnectionInfo, InstrumentedStream, Traffic},
    stats::Counters,
};

/// TCP keep-alive interval.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// How long only the advertised address is tried.
const HEAD_START: Duration = Duration::from_millis(300);
/// The unsent data at which a socket takes no more. On a narrow link, the kernel would otherwise put
/// megabytes of one stream ahead of pings and of all other streams.
const UNSENT_BYTES: u32 = 256 << 10;

/// By node, its address in the overlay.
pub type OverlayAddresses = watch::Receiver<BTreeMap<u64, IpAddr>>;

/// The stream of a connection.
pub(crate) type Stream = InstrumentedStream<TlsStream<TcpStream>>;

/// A node to dial, and the settings for dialing it.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) id: u64,
    pub(crate) address: String,
    pub(crate) timeout: Duration,
    pub(crate) tls: ClientTls,
    pub(crate) traffic: Arc<Traffic>,
    /// Revoked certificates, for checking open connections. Handshakes do their own check.
    pub(crate) revoked: Arc<OnceLock<RevocationList>>,
    pub(crate) overlay: Arc<OnceLock<OverlayAddresses>>,
    pub(crate) counters: Arc<Counters>,
}

/// A TCP connection to a peer, before the handshake.
struct Socket {
    stream: TcpStream,
    /// The peer's overlay address, if the connection goes there.
    overlay: Option<IpAddr>,
    connect_time: Duration,
}

/// Sets the options that both ends of a connection between nodes have.
pub(crate) fn configure(socket: &SockRef<'_>) {
    // Detect peers that lose power without closing the connection.
    let keep_alive = TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE);
    let _ = socket.set_tcp_keepalive(&keep_alive);
    let _ = socket.set_tcp_notsent_lowat(UNSENT_BYTES);
}

fn timed_out(after: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("connection timed out after {after:?}"))
}

impl Target {
    /// Connects, offering these ALPN protocols.
    pub(crate) async fn dial(
        &self,
        protocols: &[&[u8]],
    ) -> Result<(Stream, Arc<ConnectionInfo>), PeerError> {
        let name = server_name(&self.address).ok_or_else(|| PeerError::BadAddress {
            target: self.id,
            address: self.address.clone(),
        })?;
        let socket = self.connect().await.map_err(|error| self.unreachable(error))?;
        let overlay = self.overlay_address().filter(|_| socket.overlay.is_none());

        match (self.handshake(socket, name.clone(), protocols).await, overlay) {
            // In this node's network, the peer's private address may be that of another machine.
            (Err(error @ PeerError::WrongPeer { .. }), Some(address)) => {
                let Ok(socket) = self.connect_overlay(address).await else { return Err(error) };
                self.handshake(socket, name, protocols).await.map_err(|_| error)
            }
            (result, _) => result,
        }
    }

    fn overlay_address(&self) -> Option<SocketAddr> {
        let address = *self.overlay.get()?.borrow().get(&self.id)?;
        Some(SocketAddr::new(address, self.address.rsplit_once(':')?.1.parse().ok()?))
    }

    /// Connects to the advertised address, or else through the overlay. An error is that of the former.
    async fn connect(&self) -> io::Result<Socket> {
        let mut direct = pin!(self.connect_to(&self.address));
        let Some(address) = self.overlay_address() else { return direct.await };
        let mut overlay = pin!(self.connect_overlay(address));

        let first = match timeout(HEAD_START, &mut direct).await {
            Ok(result) => result,
            Err(_) => tokio::select! {
                biased;
                result = &mut direct => result,
                result = &mut overlay => return if result.is_ok() { result } else { direct.await },
            },
        };

        // A manager that refuses has stopped, and its overlay with it. Writes wait for that news.
        let is_worker = self.revoked.get().is_some_and(|it| it.is_worker(self.id));
        match first {
            Err(error) if is_worker || error.kind() != io::ErrorKind::ConnectionRefused => {
                overlay.await.map_err(|_| error)
            }
            result => result,
        }
    }

    async fn connect_overlay(&self, address: SocketAddr) -> io::Result<Socket> {
        Ok(Socket { overlay: Some(address.ip()), ..self.connect_to(address).await? })
    }

    async fn connect_to(&self, address: impl ToSocketAddrs) -> io::Result<Socket> {
        let (started, limit) = (Instant::now(), self.timeout + self.counters.allowance());
        let stream = timeout(limit, TcpStream::connect(address)).await;
        let stream = stream.map_err(|_| timed_out(self.timeout))??;

        // Messages are small and latency-sensitive.
        stream.set_nodelay(true)?;
        configure(&SockRef::from(&stream));
        Ok(Socket { stream, overlay: None, connect_time: started.elapsed() })
    }

    async fn handshake(
        &self,
        Socket { stream, overlay, connect_time }: Socket,
        name: ServerName<'static>,
        protocols: &[&[u8]],
    ) -> Result<(Stream, Arc<ConnectionInfo>), PeerError> {
        let mut config = (self.tls)(self.id).map_err(|error| self.unreachable(error))?;
        config.alpn_protocols = protocols.iter().map(|it| it.to_vec()).collect();

        // The host has answered, so a delay is likely to be that of a lost packet.
        let (started, limit) = (Instant::now(), self.timeout * 2 + connect_time);
        let stream = timeout(limit, TlsConnector::from(Arc::new(config)).connect(name, stream))
            .await
            .map_err(|_| self.unreachable(timed_out(self.timeout * 2)))?
            .map_err(|error| self.handshake_error(error))?;
        self.counters.record_round_trip(connect_time.min(started.elapsed()));

        let (_, session) = stream.get_ref();
        let found = caller::read(session.peer_certificates().and_then(<[_]>::first));
        let serial = match found {
            Ok(caller) if caller.id == self.id => caller.identity.serial,
            Ok(caller) => return Err(self.wrong_peer(node(caller.id))),
            Err(_) => {
                return Err(
                    self.wrong_peer("a server that is not a node of this cluster".to_owned())
                );
            }
        };
        let info = Arc::new(ConnectionInfo { serial, overlay, ..ConnectionInfo::default() });
        Ok((InstrumentedStream::new(stream, info.clone(), self.traffic.clone()), info))
    }

    /// Returns whether the peer's certificate has been revoked since the connection was made.
    pub(crate) fn is_revoked(&self, info: &ConnectionInfo) -> bool {
        self.revoked.get().is_some_and(|revoked| revoked.is_revoked(&info.serial))
    }

    fn wrong_peer(&self, found: String) -> PeerError {
        PeerError::WrongPeer { target: self.id, address: self.address.clone(), found }
    }

    fn handshake_error(&self, error: io::Error) -> PeerError {
        let tls = error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>());
        match tls {
            // The peer is not authenticated yet, so ignore a claim that our certificate is revoked:
            // any host at that address could send it. A member sends that alert after the
            // handshake; see `alert`.
            Some(rustls::Error::AlertReceived(alert)) if !Alert(*alert).is_revoked() => {
                PeerError::Rejected { target: self.id, alert: Alert(*alert) }
            }
            Some(rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(other)))) => {
                match other.downcast_ref() {
                    Some(PeerRefusal::OtherNode { found, .. }) => self.wrong_peer(node(*found)),
                    _ => self.unreachable(error),
                }
            }
            _ => self.unreachable(error),
        }
    }

    pub(crate) fn unreachable(
        &self,
        error: impl std::error::Error + Send + Sync + 'static,
    ) -> PeerError {
        PeerError::Unreachable {
            target: self.id,
            address: self.address.clone(),
            source: Arc::new(error),
        }
    }
}

fn node(id: u64) -> String {
    format!("node `{id}`")
}

/// Returns the host part of `host:port` or `[::1]:port`.
fn server_name(address: &str) -> Option<ServerName<'static>> {
    let (host, port) = address.rsplit_once(':')?;
    port.parse::<u16>().ok()?;
    let host = host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(host);
    ServerName::try_from(host.to_owned()).ok()
}

/// Provides the TLS configuration for the node with this ID. Called for each new connection, so
/// that renewed certificates and new revocations take effect at once. See [`crate::tls()`].
pub type ClientTls = Arc<dyn Fn(u64) -> Result<ClientConfig, PkiError> + Send + Sync>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_a_host_and_a_port() {
        for good in ["127.0.0.1:9212", "[::1]:9212", "node-1.example.com:1"] {
            assert!(server_name(good).is_some(), "{good}");
        }
        for bad in ["", "node-1", "node-1:", "node-1:x", ":9212", "a b:1", "node-1:99999"] {
            assert!(server_name(bad).is_none(), "{bad}");
        }
    }
}
