//! Dials a peer: TCP, TLS and verification of its node ID.

use std::{
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use rustls::{CertificateError, ClientConfig, OtherError, pki_types::ServerName};
use smr_pki::{PeerRefusal, PkiError, RevocationList};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    PeerError, caller,
    error::Alert,
    instrumented_stream::{ConnectionInfo, InstrumentedStream, Traffic},
};

/// TCP keep-alive interval.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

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
}

impl Target {
    /// Connects, offering these ALPN protocols.
    pub(crate) async fn dial(
        &self,
        protocols: &[&[u8]],
    ) -> Result<(Stream, Arc<ConnectionInfo>), PeerError> {
        match tokio::time::timeout(self.timeout, self.connect(protocols)).await {
            Ok(connected) => connected,
            Err(_) => Err(self.unreachable(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("connection timed out after {:?}", self.timeout),
            ))),
        }
    }

    async fn connect(
        &self,
        protocols: &[&[u8]],
    ) -> Result<(Stream, Arc<ConnectionInfo>), PeerError> {
        let name = server_name(&self.address).ok_or_else(|| PeerError::BadAddress {
            target: self.id,
            address: self.address.clone(),
        })?;
        let stream = TcpStream::connect(&self.address).await.map_err(|e| self.unreachable(e))?;
        // Messages are small and latency-sensitive.
        stream.set_nodelay(true).map_err(|error| self.unreachable(error))?;
        let keep_alive = TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE);
        let _ = SockRef::from(&stream).set_tcp_keepalive(&keep_alive);
        let mut config = (self.tls)(self.id).map_err(|error| self.unreachable(error))?;
        config.alpn_protocols = protocols.iter().map(|it| it.to_vec()).collect();
        let stream = TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
            .map_err(|error| self.handshake_error(error))?;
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
        let info = Arc::new(ConnectionInfo { serial, ..ConnectionInfo::default() });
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
