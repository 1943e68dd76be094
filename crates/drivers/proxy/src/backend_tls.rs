//! TLS towards backends that speak only HTTPS.
//!
//! Containers create their own certificates, which no authority vouches for. Their connections are
//! therefore encrypted but not authenticated. Those to a target leave the cluster, and are verified.

use std::{
    io,
    pin::Pin,
    sync::{Arc, LazyLock},
    task::{Context, Poll},
};

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{target_trust::TargetVerifier, upstream::Protocol};

static HTTP1: LazyLock<TlsConnector> =
    LazyLock::new(|| connector(Protocol::Http1, Arc::new(AnyCertificate)));
static HTTP2: LazyLock<TlsConnector> =
    LazyLock::new(|| connector(Protocol::Http2, Arc::new(AnyCertificate)));

fn connector(protocol: Protocol, verifier: Arc<dyn ServerCertVerifier>) -> TlsConnector {
    let protocol = if protocol == Protocol::Http2 { "h2" } else { "http/1.1" };
    let mut config = ClientConfig::builder_with_provider(smr_https::provider())
        .with_safe_default_protocol_versions()
        .expect("ring has cipher suites for both versions")
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.into()];
    // Sessions are stored by name, and all replicas of a route have the same one.
    config.resumption = Resumption::disabled();
    Arc::new(config).into()
}

/// Performs the handshake. `host` is sent as the server name, unless it is a wildcard or an address.
pub(crate) async fn connect(
    stream: TcpStream,
    host: &str,
    protocol: Protocol,
    verifier: Option<TargetVerifier>,
) -> io::Result<BackendTls> {
    let name = match ServerName::try_from(host.to_owned()) {
        Ok(name) => name,
        Err(_) => stream.peer_addr()?.ip().into(),
    };
    let connector = match (verifier, protocol) {
        (Some(verifier), _) => connector(protocol, Arc::new(verifier)),
        (None, Protocol::Http1) => HTTP1.clone(),
        (None, Protocol::Http2) => HTTP2.clone(),
    };
    connector.connect(name, stream).await.map(BackendTls)
}

#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    // A signature by an unverified key proves nothing, and checking it would reject the X.509 v1
    // certificates of old devices.
    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        smr_https::provider().signature_verification_algorithms.supported_schemes()
    }
}

/// A TLS stream that may end without `close_notify`, which many servers omit. hyper still detects a
/// truncated response, unless only the end of the connection delimits it.
pub(crate) struct BackendTls(TlsStream<TcpStream>);

impl AsyncRead for BackendTls {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer).map(|result| match result {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            result => result,
        })
    }
}

impl AsyncWrite for BackendTls {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
