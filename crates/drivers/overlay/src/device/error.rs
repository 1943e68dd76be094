//! Errors from starting a device.

use std::{io, path::PathBuf};

/// An error starting a device or parsing a key.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The TUN interface could not be created. Usually the name is taken, or `/dev/net/tun` or
    /// `CAP_NET_ADMIN` is missing.
    #[error(
        "cannot create interface `{name}`: `/dev/net/tun` and CAP_NET_ADMIN are needed, and the name must be free"
    )]
    Interface {
        /// The requested name.
        name: String,
        /// The OS error.
        source: io::Error,
    },
    /// The UDP port could not be bound.
    #[error(
        "cannot listen on UDP port `{port}`: choose another `overlay.port` or stop the process that is using it"
    )]
    Listen {
        /// The requested port.
        port: u16,
        /// The OS error.
        source: io::Error,
    },
    /// The UAPI socket for `wg show` could not be bound.
    #[error("cannot listen on `{path}`")]
    Uapi {
        /// Path of the socket.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
    /// A thread or its wakeup eventfd could not be created.
    #[error("cannot start overlay thread `{name}`")]
    Thread {
        /// Name of the thread.
        name: String,
        /// The OS error.
        source: io::Error,
    },
    /// A key is not 32 bytes of base64.
    #[error("invalid WireGuard key: expected 32 bytes in base64 (44 characters)")]
    Key,
}
