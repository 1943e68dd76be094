//! Accepts TCP connections.

use std::{io, net::SocketAddr, time::Duration};

use tokio::net::{TcpListener, TcpStream};

/// The retry delay when file descriptors are exhausted; there is no event for their release.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Returns the next connection, with `TCP_NODELAY` set. Accept errors are retried.
///
/// Cancel-safe: dropping the future loses no connection.
pub async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((stream, address)) => {
                if let Err(error) = stream.set_nodelay(true) {
                    tracing::debug!(peer.address = %address, %error, "cannot set TCP_NODELAY; small messages may be \
                        delayed");
                }
                return (stream, address);
            }
            Err(error) if is_connection_error(&error) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections, retrying");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Returns whether the error affects only one connection, which closed before it was accepted.
fn is_connection_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::Interrupted
    )
}
