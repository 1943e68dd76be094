//! An accepted connection and its shutdown signals.

use std::net::SocketAddr;

use rustls::{ServerConnection, pki_types::CertificateDer};
use tokio::{net::TcpStream, sync::OwnedSemaphorePermit};
use tokio_rustls::server::TlsStream;
use tokio_util::{either::Either, sync::CancellationToken};

use crate::{Admission, ClientId, Pass, Priority, handshake_limit::HandshakeSlot};

/// A plain or TLS stream.
pub type Stream = Either<TcpStream, TlsStream<TcpStream>>;

/// A connection after its handshake. It counts against the limits for unauthenticated clients until
/// it is [admitted](Self::admit).
pub struct Connection {
    /// The byte stream.
    pub stream: Stream,
    /// The remote address.
    pub address: SocketAddr,
    /// The shutdown signals.
    pub signals: ShutdownSignals,
    pub(crate) unauthenticated: Option<UnauthenticatedPermits>,
    pub(crate) admission: Admission,
}

/// The permits that an unauthenticated connection holds, released on drop.
pub struct UnauthenticatedPermits {
    pub(crate) _pending: OwnedSemaphorePermit,
    pub(crate) _slot: Option<HandshakeSlot>,
}

/// The shutdown signals for connections.
#[derive(Debug, Clone, Default)]
pub struct ShutdownSignals {
    /// Graceful shutdown: finish the requests in progress and accept no new ones.
    pub closed: CancellationToken,
    /// Immediate shutdown.
    pub abort: CancellationToken,
}

impl Connection {
    /// Returns the underlying TCP stream.
    pub fn socket(&self) -> &TcpStream {
        tcp_stream(&self.stream)
    }

    /// Returns the TLS session, if there is one.
    pub fn tls(&self) -> Option<&ServerConnection> {
        match &self.stream {
            Either::Left(_) => None,
            Either::Right(stream) => Some(stream.get_ref().1),
        }
    }

    /// Returns the client's certificate.
    pub fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.tls()?.peer_certificates()?.first()
    }

    /// Returns the stream without admitting it, together with the permits to hold while it is in
    /// use.
    pub fn unadmitted(self) -> (Stream, Option<UnauthenticatedPermits>) {
        (self.stream, self.unauthenticated)
    }

    /// Releases the connection's permits as an unauthenticated client, and counts it for `client`
    /// instead; see [`Admission::admit`].
    pub fn admit(&mut self, client: ClientId, priority: Priority) -> Option<Pass> {
        self.unauthenticated = None;
        self.admission.admit(client, priority)
    }
}

/// Returns the TCP stream underneath.
pub(crate) fn tcp_stream(stream: &Stream) -> &TcpStream {
    match stream {
        Either::Left(socket) => socket,
        Either::Right(stream) => stream.get_ref().0,
    }
}
