//! Connects what a node sees on its network and its engine to the troubles that it reports.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use smr_control::Control;
use smr_model::Neighbour;
use smr_peer::Peers;
use tokio::sync::watch;

use super::workloads::Workloads;

pub(super) fn report(
    control: &Control,
    peers: &Peers,
    others: smr_runtime::OtherNodes,
    workloads: &Workloads,
) -> BoxFuture<'static, ()> {
    let (engine_troubles, found) = watch::channel(Vec::new());

    let (network, objects) = (workloads.network.shared(), control.clone());
    let watching = smr_runtime::watch_neighbours(Arc::clone(&workloads.engine), move |running| {
        network.set_neighbours(Neighbour::list(running));

        let shadowed = objects.nodes().shadowed_names(running).unwrap_or_default();
        engine_troubles.send_replace([smr_takeover::second_writers(running), shadowed].concat());
    });

    let network = workloads.network.shared();
    let observe = move || [network.troubles(), found.borrow().clone()].concat();
    let reporting = smr_alerts::report_troubles(control.clone(), peers.clone(), others, observe);

    Box::pin(async move {
        tokio::join!(watching, reporting);
    })
}
