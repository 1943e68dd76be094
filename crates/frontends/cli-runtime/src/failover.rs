//! Keeps a context usable while its node is down, by recording other nodes of the cluster.

use std::net::IpAddr;

use smr_pki::{Context, ContextStore};
use smr_wire::NodeView;

/// The maximum number of nodes recorded per context.
const MAX_NODES: usize = 8;

/// Records the nodes that a context can fall back to. A loopback context gets
/// none, because commands rely on its node being on this machine.
pub fn remember_nodes(store: &ContextStore, context: &Context, nodes: &[NodeView]) {
    if is_loopback(context.host()) {
        return;
    }
    // The directory may be read-only, as in CI.
    let _ = store.save_nodes(context, &manager_urls(nodes));
}

/// Returns the API URLs of the managers, voters first.
pub fn manager_urls(nodes: &[NodeView]) -> Vec<String> {
    let mut members: Vec<_> = nodes.iter().filter_map(|node| node.member.as_ref()).collect();
    members.retain(|it| !it.restricted && !it.api.is_empty());
    members.sort_by_key(|member| member.role != smr_model::NodeRole::Voter);
    members.into_iter().take(MAX_NODES).map(|member| member.api.clone()).collect()
}

/// Returns whether a host name or address refers to this machine.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}
