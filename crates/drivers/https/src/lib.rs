//! The trusted CAs and the HTTP client for servers outside the cluster.
//!
//! [`Trust`] decides which CAs are trusted, for every caller alike. Redirects and timeouts differ
//! between callers, so [`Options`] has no defaults.
//!
//! Not here: mutual TLS between nodes and clients (`smr-pki`), which trusts only the cluster's CA,
//! and limits on the size of a response, which callers apply as they read it.

mod client;
mod trust;

pub use client::{Options, Protocols, client, is_loopback, provider};
pub use trust::{Added, Trust};
