//! Stops the containers that remain when the machine shuts down.
//!
//! The engine would do that only after the overlay has ended, when a replicated database can no longer
//! hand over. And a stopped writer need not be held, so its standby may take over.

use futures_util::future::join_all;
use smr_replicas::RemainingReplica;

use super::ControlLoop;
use crate::{convert::error_chain, hooks, reporter::Item};

impl ControlLoop {
    /// Reports the final statuses, and stops each container once no node sends it clients.
    pub(super) async fn stop_remaining(&mut self) {
        let remaining = self.controller.withdraw_remaining();
        for report in self.controller.finish() {
            self.report(report);
        }

        let deps = &mut self.deps;
        let (control, engine, reports) = (&deps.control, deps.engine.as_ref(), &deps.reports);
        let mut stops = Vec::new();
        for RemainingReplica { key, containers, stop_timeout } in remaining {
            let drain = deps.publisher.drain_before_stop(&key, stop_timeout);
            stops.push(async move {
                if let Some(drain) = drain
                    && let Some(event) = drain.wait(control).await
                {
                    let _ = reports.send(Item::Event(Box::new(event)));
                }
                tracing::info!(replica = %key, "stopping {key} for the shutdown");
                let stops = containers.iter().map(|id| hooks::stop(engine, id, None, stop_timeout));
                for error in join_all(stops).await.into_iter().filter_map(Result::err) {
                    tracing::error!(replica = %key, error = %error_chain(&error), "failed to stop {key}");
                }
            });
        }
        join_all(stops).await;
    }
}
