//! Handshakes over an in-memory pipe.

use std::{io, sync::Arc, time::Duration};

use jiff::Timestamp;
use rustls::{ClientConfig, ServerConfig, pki_types::ServerName};
use smr_pki::Identity;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

pub(crate) const DAY: Duration = Duration::from_hours(24);

/// Returns the real time, which handshakes are checked against.
pub(crate) fn now() -> Timestamp {
    Timestamp::now()
}

pub(crate) type Streams = (server::TlsStream<DuplexStream>, client::TlsStream<DuplexStream>);

/// The errors on both sides of a failed connection.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) server: Option<io::Error>,
    pub(crate) client: Option<io::Error>,
}

/// Performs a handshake and exchanges a byte in each direction.
pub(crate) async fn dial(
    server: Arc<ServerConfig>,
    client: ClientConfig,
    name: &str,
) -> Result<Streams, Failure> {
    let (near, far) = tokio::io::duplex(1 << 16);
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let serve = async move {
        let mut stream = TlsAcceptor::from(server).accept(near).await?;
        stream.write_all(b"s").await?;
        stream.flush().await?;
        assert_eq!(stream.read_u8().await?, b'c');
        Ok::<_, io::Error>(stream)
    };
    let dial = async move {
        let mut stream = TlsConnector::from(Arc::new(client)).connect(name, far).await?;
        stream.write_all(b"c").await?;
        stream.flush().await?;
        assert_eq!(stream.read_u8().await?, b's');
        Ok::<_, io::Error>(stream)
    };
    match tokio::join!(serve, dial) {
        (Ok(server), Ok(client)) => Ok((server, client)),
        (server, client) => Err(Failure { server: server.err(), client: client.err() }),
    }
}

/// Returns the client's identity as seen by the server.
pub(crate) fn client_of(streams: &Streams) -> Identity {
    Identity::from_der(&streams.0.get_ref().1.peer_certificates().unwrap()[0]).unwrap()
}

/// Returns the server's identity as seen by the client.
pub(crate) fn server_of(streams: &Streams) -> Identity {
    Identity::from_der(&streams.1.get_ref().1.peer_certificates().unwrap()[0]).unwrap()
}
