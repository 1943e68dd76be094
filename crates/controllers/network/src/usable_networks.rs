//! Tells the scheduler which networks a node without a working overlay can still provide.

use std::collections::BTreeSet;

use smr_agent::Networks;
use smr_config::Overlay;
use tokio::sync::watch;

use crate::{NetworkContext, services::bridge_name, status::publish};

/// Publishes the usable networks until the node stops.
pub(crate) async fn run(context: NetworkContext, mut networks: watch::Receiver<Networks>) {
    let mut lacks_overlay = context.shared.lacks_overlay.subscribe();
    loop {
        let is_lacking = *lacks_overlay.borrow_and_update();
        let usable =
            is_lacking.then(|| local_networks(&context.config.overlay, &networks.borrow()));
        publish(&context.shared.usable_networks, usable);
        tokio::select! {
            () = context.stop.cancelled() => return,
            Ok(()) = lacks_overlay.changed() => {}
            Ok(()) = networks.changed() => {}
        }
    }
}

/// Returns the names of the networks that do not span nodes.
fn local_networks(overlay: &Overlay, networks: &Networks) -> BTreeSet<String> {
    let spans_nodes = |bridge: String| {
        bridge == overlay.bridge() || smr_mesh::is_isolated_bridge(&overlay.interface, &bridge)
    };
    let local = networks.values().filter(|it| !bridge_name(it).is_some_and(spans_nodes));
    local.map(|it| it.name.clone()).collect()
}
