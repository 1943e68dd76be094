//! The encrypted network between nodes: the WireGuard device that carries packets ([`device`]), the
//! host's links, routes and firewall rules ([`host`]), and routes inside containers
//! ([`container_routes`]).

pub mod container_routes;
pub mod device;
pub mod host;
