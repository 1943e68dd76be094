//! The overlay network under stress: large transfers, packet loss, hosts that fail, return or
//! change address, NAT, rollouts, restarts, foreign firewall rules and foreign peers.

#![expect(clippy::print_stderr, reason = "how long it took is worth knowing")]

mod backends;
mod dnsmasq;
mod flannel;
mod inside;
mod ipv6;
mod keys;
mod links;
mod names;
mod nat;
mod networks;
mod port_53;
mod query;
mod range;
mod rollouts;
mod rules;
mod stream;
pub(crate) mod support;
mod transfer;
mod unusable;
mod wg;
