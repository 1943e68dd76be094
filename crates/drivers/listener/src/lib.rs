//! The TCP listener shared by all API frontends: sockets, TLS handshakes and graceful shutdown.
//!
//! Start reading at [`Listener`]: it accepts, performs the TLS handshake and passes each
//! [`Connection`] to the frontend. HTTP frontends continue with [`Http`]. Callers that need only
//! sockets use [`bind`] and [`accept`].
//!
//! A frontend calls [`Connection::admit`] once it has identified the client. Until then, the
//! connection counts against the limits for unauthenticated clients. From then on, the
//! listener's [`Admission`] counts it, and [`Counted`] its requests.
//!
//! Certificate policy (in the frontend's TLS settings), roles and responses are up to the frontend.
//!
//! Invariants: unauthenticated clients cannot cause unbounded memory use or handshakes, and one
//! address cannot use up the global limits.

mod abortable;
mod accept;
mod admission;
mod cancellation;
mod connection;
mod counted;
mod error;
mod first_byte_timeout;
mod handshake_limit;
mod http;
mod listener;
mod permitted;
mod port_holder;
mod socket;

pub use abortable::Abortable;
pub use accept::accept;
pub use admission::{Admission, ClientId, Pass, Permit, Priority, Quota, Quotas, Refusal};
pub use cancellation::Cancellation;
pub use connection::{Connection, ShutdownSignals, Stream, UnauthenticatedPermits};
pub use counted::{Counted, CountedBody};
pub use error::Error;
pub use first_byte_timeout::FirstByteTimeout;
pub use handshake_limit::limit_key;
pub use http::{Http, run};
pub use listener::{Limits, Listener, Tls};
pub use permitted::Permitted;
pub use port_holder::PortHolder;
pub use socket::bind;
