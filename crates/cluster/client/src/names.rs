//! Checks which host names a node's certificate is valid for.

use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    rustls::{CertificateError, Error as TlsError, pki_types::ServerName},
};

use crate::{Client, connection::Transport};

impl Client {
    /// Returns whether the node's certificate is valid for `host`, or `None` if the handshake fails
    /// for another reason.
    pub async fn certificate_covers(&self, host: &str) -> Option<bool> {
        let Transport::Network { tls, .. } = self.transport() else { return None };
        let address = self.url().trim_start_matches("https://").to_owned();
        let connected = tokio::time::timeout(self.options().connect, TcpStream::connect(address));
        let tcp = connected.await.ok()?.ok()?;
        let name = ServerName::try_from(host.to_owned()).ok()?;
        let handshake = TlsConnector::from(Arc::clone(tls)).connect(name, tcp);
        let error = match tokio::time::timeout(self.options().connect, handshake).await.ok()? {
            Ok(_) => return Some(true),
            Err(error) => error,
        };
        let cause = error.get_ref()?.downcast_ref::<TlsError>()?;
        let TlsError::InvalidCertificate(why) = cause else { return None };
        let is_name = matches!(
            why,
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }
        );
        is_name.then_some(false)
    }
}
