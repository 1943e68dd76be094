//! Keeps a context usable while its node is down, by connecting to another node of the cluster.

use std::{
    net::{IpAddr, TcpStream, ToSocketAddrs as _},
    sync::mpsc,
    thread,
    time::Duration,
};

use smr_pki::{Context, ContextStore};
use smr_wire::NodeView;

/// How long to wait for the context's own node, and then again for the others.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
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

/// Returns another node's URL if `own` accepts no connection and that node does.
pub fn substitute(own: &str, others: Vec<String>) -> Option<String> {
    if others.is_empty() || first_to_accept(vec![own.to_owned()]).is_some() {
        return None;
    }
    first_to_accept(others)
}

/// Connects to all URLs at once and returns the first that accepts.
fn first_to_accept(urls: Vec<String>) -> Option<String> {
    let (sender, accepted) = mpsc::channel();
    for url in urls.into_iter().take(MAX_NODES) {
        let sender = sender.clone();
        // Name lookups cannot be cancelled, so the threads are not joined.
        thread::spawn(move || {
            let addresses = url.trim_start_matches("https://").to_socket_addrs();
            let connects = |address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok();
            if addresses.is_ok_and(|mut addresses| addresses.any(connects)) {
                let _ = sender.send(url);
            }
        });
    }
    drop(sender);
    accepted.recv_timeout(CONNECT_TIMEOUT).ok()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn another_node_is_used_only_while_the_configured_one_is_down() {
        let [own, down, up] = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let url = |listener: &TcpListener| format!("https://{}", listener.local_addr().unwrap());
        let (own_url, others) = (url(&own), vec![url(&down), url(&up)]);
        drop(down);
        assert_eq!(substitute(&own_url, others.clone()), None);
        drop(own);
        assert_eq!(substitute(&own_url, others.clone()), Some(url(&up)));
        drop(up);
        assert_eq!(substitute(&own_url, others), None);
    }
}
