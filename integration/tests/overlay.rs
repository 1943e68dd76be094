//! The overlay network under stress: large transfers, packet loss, hosts that fail, return or
//! change address, NAT, rollouts, restarts, foreign firewall rules and foreign peers.
//!
//! `SMR_TRANSFER_MB` (50), `SMR_LOSSY_MB` (a tenth of that, at most 20) and `SMR_ROLLOUTS` (3) set
//! the size of the tests.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(clippy::print_stderr, reason = "how long it took is worth knowing")]

#[path = "overlay/backends.rs"]
mod backends;
#[path = "overlay/dnsmasq.rs"]
mod dnsmasq;
#[path = "overlay/flannel.rs"]
mod flannel;
#[path = "overlay/inside.rs"]
mod inside;
#[path = "overlay/ipv6.rs"]
mod ipv6;
#[path = "overlay/keys.rs"]
mod keys;
#[path = "overlay/links.rs"]
mod links;
#[path = "overlay/names.rs"]
mod names;
#[path = "overlay/nat.rs"]
mod nat;
#[path = "overlay/networks.rs"]
mod networks;
#[path = "overlay/query.rs"]
mod query;
#[path = "overlay/range.rs"]
mod range;
#[path = "overlay/rollouts.rs"]
mod rollouts;
#[path = "overlay/rules.rs"]
mod rules;
#[path = "overlay/stream.rs"]
mod stream;
#[path = "overlay/support.rs"]
mod support;
#[path = "overlay/transfer.rs"]
mod transfer;
#[path = "overlay/wg.rs"]
mod wg;
