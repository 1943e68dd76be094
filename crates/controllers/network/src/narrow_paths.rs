//! Reports the paths to other nodes that lose full-size packets. [`PathProbe`] makes the decisions.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use smr_host_net::Echo;
use smr_mesh::{MINIMUM_MTU, PathProbe};
use smr_model::TroubleSubject;
use tokio::time::Instant;

use crate::NetworkContext;

const PART: &str = "path mtu";
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// More replies at once could overflow the socket's buffer, and look like a loss.
const NODES_PER_ROUND: usize = 4;
/// How often the packet sizes that other nodes announce are read.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// By node, its address in the overlay and what is known about the path.
type Paths = BTreeMap<u64, (Ipv4Addr, PathProbe)>;

pub(crate) async fn run(context: NetworkContext) {
    context.stop.run_until_cancelled(probe_paths(&context)).await;
}

async fn probe_paths(context: &NetworkContext) {
    let started = Instant::now();
    let mut devices = context.shared.device_addresses();
    let mut unreachable = context.shared.unreachable_nodes();
    let mut paths = Paths::new();

    loop {
        let mut addresses = devices.borrow_and_update().clone();
        // A node that returns is probed at once, since it may have moved.
        let away = unreachable.borrow_and_update().clone();
        addresses.retain(|node, _| *node != context.control.node_id() && !away.contains(node));
        paths = current_paths(context, &addresses, paths);

        if let Err(error) = probe_due(&mut paths, started).await {
            tracing::debug!(%error, "cannot probe the paths to other nodes");
        }
        report(context, &paths);

        let next_round = paths.values().map(|(_, probe)| started + probe.due()).min();
        let refresh = Instant::now() + REFRESH_INTERVAL;
        tokio::select! {
            () = tokio::time::sleep_until(next_round.map_or(refresh, |at| at.min(refresh))) => {}
            Ok(()) = devices.changed() => {}
            Ok(()) = unreachable.changed() => {}
        }
    }
}

/// Returns the paths to these nodes. What is `known` stays unless the address or the size has changed.
fn current_paths(
    context: &NetworkContext,
    addresses: &BTreeMap<u64, IpAddr>,
    mut known: Paths,
) -> Paths {
    let Some(own) = context.shared.node_subnet() else { return Paths::new() };
    let leases = context.control.network().state().map(|state| state.leases).unwrap_or_default();
    let announced: BTreeMap<u64, u16> = leases
        .values()
        .filter_map(|lease| Some((lease.node()?, lease.backend_data.max_packet?)))
        .collect();

    let path = |(node, address): (&u64, &IpAddr)| {
        let IpAddr::V4(address) = *address else { return None };
        let ends = [context.control.node_id(), *node];
        let size =
            ends.iter().filter_map(|end| announced.get(end).copied()).fold(own.mtu, u16::min);

        let unchanged = known.remove(node).filter(|it| (it.0, it.1.full_size()) == (address, size));
        Some((*node, unchanged.unwrap_or((address, PathProbe::new(size)))))
    };
    addresses.iter().filter_map(path).collect()
}

/// Runs one round for the paths that have waited longest.
async fn probe_due(paths: &mut Paths, started: Instant) -> std::io::Result<()> {
    let mut due: Vec<_> = paths.values_mut().filter(|it| it.1.due() <= started.elapsed()).collect();
    due.sort_by_key(|(_, probe)| probe.due());
    due.truncate(NODES_PER_ROUND);
    if due.is_empty() {
        return Ok(());
    }

    let requests = due.iter().flat_map(|(address, probe)| probe.sizes().map(|it| (*address, it)));
    let requests: BTreeSet<Echo> = requests.collect();
    let answered = smr_host_net::echo(&requests, REPLY_TIMEOUT).await;

    for (address, probe) in due {
        let own = answered.iter().flatten().filter(|(from, _)| from == address);
        probe.record(own.map(|(_, size)| *size).max(), started.elapsed());
    }
    answered.map(drop)
}

fn report(context: &NetworkContext, paths: &Paths) {
    let narrow = paths.iter().filter_map(|(node, (_, it))| Some((it.narrow_size()?, *node, it)));
    let mut narrow: Vec<_> = narrow.collect();
    narrow.sort_by_key(|(size, node, _)| (*size, *node));

    let describe = |(size, node, probe): (u16, u64, &PathProbe)| {
        let member = context.control.nodes().find_member(&node.to_string());
        let name = member.map_or_else(|_| node.to_string(), |member| member.name);
        // If none of the usual sizes arrives, the right one is unknown.
        let setting = if size > MINIMUM_MTU / 2 {
            format!("`overlay.mtu = {size}`")
        } else {
            "a lower `overlay.mtu`".to_owned()
        };
        format!(
            "the link to {name} loses packets of {} bytes, so large responses hang: set {setting} on the node \
             behind the narrow link, and restart that node",
            probe.full_size(),
        )
    };
    let problems: Vec<String> = narrow.into_iter().map(describe).collect();

    let subject = TroubleSubject::Host { setting: PART.to_owned() };
    let narrowest = problems.first().map(|message| (subject, message.clone()));
    context.shared.set_troubles(PART, narrowest.into_iter().collect());
    context.shared.set_problems(PART, problems);
}
