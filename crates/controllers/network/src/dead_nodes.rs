//! Resets the connections to containers of nodes that have died, so that clients reconnect instead
//! of waiting for a timeout.

use std::collections::BTreeSet;

use ipnet::Ipv4Net;
use smr_host_net::reset_connections_to;

use crate::{NetworkContext, error_chain::error_chain};

/// Runs until the node stops.
pub(crate) async fn run(context: NetworkContext) {
    let mut dead_subnets = context.shared.dead_subnets.subscribe();
    let mut known = BTreeSet::new();
    loop {
        let dead = dead_subnets.borrow_and_update().clone();
        let new: Vec<Ipv4Net> = dead.difference(&known).copied().collect();
        known = dead;
        if !new.is_empty() {
            match reset_connections_to(&context.config.overlay.interface, &new).await {
                Ok(0) => {}
                Ok(count) => tracing::info!(
                    count,
                    "reset the connections to containers of a node that is down"
                ),
                Err(error) => {
                    tracing::warn!(error = %error_chain(&error), "cannot reset the connections to a node that is down");
                }
            }
        }
        tokio::select! {
            () = context.stop.cancelled() => return,
            Ok(()) = dead_subnets.changed() => {}
        }
    }
}
