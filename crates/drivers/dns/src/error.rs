//! Errors from starting the server and binding addresses.

use std::{io, net::SocketAddr};

/// An error listening on an address.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ListenError {
    /// The address is a wildcard, which would occupy the port on the whole host and could reply
    /// from a different address than the one queried.
    #[error("`{address}` is a wildcard address; specify a single address")]
    Wildcard {
        /// The address.
        address: SocketAddr,
    },
    /// Another process holds the port.
    #[error(
        "port {port} on `{ip}` is in use by another program; find it with `ss -lnup sport = :{port}` and configure it \
         to listen only on its own addresses",
        port = address.port(), ip = address.ip()
    )]
    InUse {
        /// The address.
        address: SocketAddr,
        /// The OS error.
        source: io::Error,
    },
    /// The address does not belong to this host.
    #[error("`{address}` is not an address of this host; its interface may not exist yet")]
    NotLocal {
        /// The address.
        address: SocketAddr,
        /// The OS error.
        source: io::Error,
    },
    /// The process may not bind a port below 1024.
    #[error("not permitted to listen on `{address}`; ports below 1024 need CAP_NET_BIND_SERVICE")]
    Denied {
        /// The address.
        address: SocketAddr,
        /// The OS error.
        source: io::Error,
    },
    /// Any other error.
    #[error("cannot listen on `{address}`")]
    System {
        /// The address.
        address: SocketAddr,
        /// The OS error.
        source: io::Error,
    },
}

impl ListenError {
    pub(crate) fn new(address: SocketAddr, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::AddrInUse => Self::InUse { address, source },
            io::ErrorKind::AddrNotAvailable => Self::NotLocal { address, source },
            io::ErrorKind::PermissionDenied => Self::Denied { address, source },
            _ => Self::System { address, source },
        }
    }

    /// Returns the address that could not be bound.
    pub fn address(&self) -> SocketAddr {
        match self {
            Self::Wildcard { address }
            | Self::InUse { address, .. }
            | Self::NotLocal { address, .. }
            | Self::Denied { address, .. }
            | Self::System { address, .. } => *address,
        }
    }
}

/// An error starting the server.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// There is no tokio runtime, which is needed for forwarding and TCP.
    #[error("the DNS server must be started inside a tokio runtime")]
    NoRuntime,
    /// Threads or file descriptors could not be created.
    #[error("cannot start the DNS server threads; raise the process and open file limits")]
    Threads {
        /// The OS error.
        source: io::Error,
    },
}
