//! A blocking TLS client that trusts the cluster's web CA.

use std::{
    io,
    net::{SocketAddr, TcpStream},
    sync::Arc,
};

use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use smr_integration::Cluster;

use super::{PATIENCE, wait_for_text};

pub(super) type TlsStream = StreamOwned<ClientConnection, TcpStream>;

pub(super) struct TlsClient(Arc<ClientConfig>);

impl TlsClient {
    /// Waits until the cluster has a web CA.
    pub(super) fn trusting(cluster: &Cluster<'_>) -> Self {
        let root = wait_for_text("BEGIN", || {
            cluster[1].ok(&["cert", "root"]).map_err(|it| it.to_string())
        });
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(root.as_bytes()).unwrap()).unwrap();
        let provider = smr_pki::provider();
        let config =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        Self(Arc::new(config.unwrap().with_root_certificates(roots).with_no_client_auth()))
    }

    pub(super) fn connect(&self, address: SocketAddr, host: &'static str) -> io::Result<TlsStream> {
        let stream = TcpStream::connect_timeout(&address, PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let connection = ClientConnection::new(Arc::clone(&self.0), host.try_into().unwrap());
        Ok(StreamOwned::new(connection.unwrap(), stream))
    }
}
