//! Errors from binding addresses.

use std::{io, net::SocketAddr};

use crate::PortHolder;

/// An error listening on an address.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Another process is listening on the address.
    #[error(
        "address `{address}` is in use{}",
        holder.as_ref().map(|it| format!(" by process {} (`{}`)", it.pid, it.name)).unwrap_or_default()
    )]
    InUse {
        /// The address.
        address: SocketAddr,
        /// The listening process, if it can be identified.
        holder: Option<PortHolder>,
        /// The OS error.
        source: io::Error,
    },
    /// The port requires privileges.
    #[error("not allowed to listen on `{address}`")]
    NotAllowed {
        /// The address.
        address: SocketAddr,
        /// The OS error.
        source: io::Error,
    },
    /// The address does not belong to this machine, or another error occurred.
    #[error("cannot listen on `{address}`")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The OS error.
        source: io::Error,
    },
    /// No address was given.
    #[error("no address to listen on")]
    NoAddress,
}

impl Error {
    /// Returns a suggested remedy.
    pub fn hint(&self) -> &'static str {
        match self {
            Self::InUse { .. } => "stop that process, or choose another port in `smr.toml`",
            Self::NotAllowed { .. } => {
                "choose a port above 1023, or give the process the capability CAP_NET_BIND_SERVICE"
            }
            Self::Listen { .. } => "choose an address of this machine, or `[::]` and `0.0.0.0`",
            Self::NoAddress => "specify at least one address in `smr.toml`",
        }
    }
}
