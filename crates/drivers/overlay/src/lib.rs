//! The encrypted network between nodes: the WireGuard device that carries packets ([`device`]).
//!
//! The host's links, routes and firewall rules are in `smr-host-net`.

pub mod device;
