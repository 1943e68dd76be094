//! Builds the peer TLS configurations from the node's credentials.

use std::sync::Arc;

use smr_pki::{ExpectedPeer, ExpiredPeers, PkiError, TlsMaterial};

use crate::{ClientTls, ServerTls};

/// Returns the TLS configurations for [`crate::Peers`] and [`crate::Listener`]. They use the
/// certificate, CAs and revocations that `material` holds at the time of each handshake. Nodes with
/// an expired certificate pass the handshake, but the listener only serves them
/// [`crate::Peers::enrol`].
pub fn tls(material: &TlsMaterial) -> Result<(ClientTls, ServerTls), PkiError> {
    let server = material.peer_server_config(ExpiredPeers::Admit)?;
    let client = material.clone();
    Ok((
        Arc::new(move |id| client.peer_client_config(ExpectedPeer::Node(id))),
        Arc::new(move || server.clone()),
    ))
}
