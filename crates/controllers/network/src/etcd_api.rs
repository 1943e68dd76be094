//! Runs the etcd-compatible API: the full network view on loopback, and `custom` objects for
//! containers.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use smr_agent::{Networks, bridge_address};
use smr_etcd::{Etcd, MemberInfo, Options};
use smr_host_net::container_routes::own_addresses;
use tokio::sync::watch;

use crate::{NetworkContext, error_chain::error_chain};

/// Port at which containers expect etcd.
pub(crate) const PORT: u16 = 2379;
/// The delay before retrying addresses that could not be bound.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Serves until the node stops. In a container with its own network, also serves the restricted
/// view on the container's addresses, so that a published port reaches it.
pub(crate) async fn run(
    context: NetworkContext,
    mut networks: watch::Receiver<Networks>,
    has_own_network: bool,
) {
    let stop = context.stop.clone();
    let mut running: BTreeMap<SocketAddr, Etcd> = BTreeMap::new();
    loop {
        let mut wanted: BTreeMap<SocketAddr, bool> =
            context.config.etcd.listen.iter().map(|address| (*address, true)).collect();
        if has_own_network {
            let own = own_addresses().await.unwrap_or_default().into_iter();
            let own = own.filter(|address| address.is_ipv4() && !address.is_loopback());
            wanted.extend(own.map(|address| (SocketAddr::new(address, PORT), false)));
        } else if context.config.etcd.containers {
            let bridges =
                networks.borrow_and_update().values().filter_map(bridge_address).collect();
            let bridges: BTreeSet<std::net::Ipv4Addr> = bridges;
            wanted.extend(bridges.into_iter().map(|ip| (SocketAddr::new(ip.into(), PORT), false)));
        }
        let removed: Vec<SocketAddr> =
            running.keys().filter(|address| !wanted.contains_key(*address)).copied().collect();
        for address in removed {
            if let Some(etcd) = running.remove(&address) {
                etcd.stop().await;
            }
        }
        let mut problems = Vec::new();
        for (address, full) in wanted {
            if running.contains_key(&address) {
                continue;
            }
            match Etcd::start(options(&context, address, full)).await {
                Ok(etcd) => drop(running.insert(address, etcd)),
                Err(error) => problems.push(error_chain(&error)),
            }
        }
        let needs_retry = !problems.is_empty();
        context.shared.set_problems("etcd", problems);
        context.shared.set_etcd(running.values().map(Etcd::address).collect());
        tokio::select! {
            () = stop.cancelled() => break,
            Ok(()) = networks.changed() => {}
            () = tokio::time::sleep(RETRY_DELAY), if needs_retry => {}
        }
    }
    context.shared.set_etcd(Vec::new());
    for etcd in running.into_values() {
        etcd.stop().await;
    }
}

fn options(context: &NetworkContext, listen: SocketAddr, full: bool) -> Options {
    let control = context.control.clone();
    let id = control.cluster_id().ok().flatten().unwrap_or_default();
    let id = u64::from_str_radix(id.get(..15).unwrap_or_default(), 16).unwrap_or(1);
    let options = Options::new(listen, control.store().clone()).cluster_id(id).members(move || {
        let consensus = control.store().status();
        let members = control.nodes().members().unwrap_or_default().into_iter();
        let info = |member: smr_model::Member| MemberInfo {
            id: member.id,
            name: member.name,
            learner: !consensus.voters.contains(&member.id),
            // Clients switch to the URLs listed here, so omit those of other nodes, which they
            // cannot reach.
            client_urls: (member.id == consensus.node_id)
                .then(|| format!("http://{listen}"))
                .into_iter()
                .collect(),
            ..MemberInfo::default()
        };
        members.map(info).collect()
    });
    let control = context.control.clone();
    let options = options.views_if(move || control.nodes().is_manager_or_edge());
    if full { options } else { options.read_only_views() }
}
