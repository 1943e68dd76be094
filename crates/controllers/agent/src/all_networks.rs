//! Watches all networks of the engine, including those that other programs created.
//!
//! A replica's default route can be on such a network, and published ports must then forward to the
//! replica's address on that network.

use std::{sync::Arc, time::Duration};

use smr_engine::ContainerEngine;
use tokio::sync::watch;

use crate::{EngineStatus, Networks, convert::error_chain};

/// The delay before a failed listing is retried.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Publishes the `managed` networks together with the external ones, until an input is closed.
pub(crate) async fn run(
    engine: Arc<dyn ContainerEngine>,
    mut status: watch::Receiver<EngineStatus>,
    mut changes: watch::Receiver<()>,
    mut managed: watch::Receiver<Networks>,
    all: watch::Sender<Networks>,
) {
    let mut external = Vec::new();
    loop {
        let mut has_failed = false;
        if *status.borrow_and_update() == EngineStatus::Ready {
            match engine.external_networks().await {
                Ok(listed) => external = listed,
                Err(error) => {
                    tracing::debug!(error = %error_chain(&error), "cannot list external networks");
                    has_failed = true;
                }
            }
            let mut networks = managed.borrow_and_update().clone();
            // Subscribers interpret an empty list as "the engine has not responded yet".
            if !networks.is_empty() {
                networks.extend(external.iter().map(|it| (it.name.clone(), it.clone())));
                all.send_if_modified(|known| std::mem::replace(known, networks) != *known);
            }
        }
        let changed = tokio::select! {
            changed = status.changed() => changed,
            changed = changes.changed() => changed,
            changed = managed.changed() => changed,
            () = tokio::time::sleep(RETRY_DELAY), if has_failed => Ok(()),
        };
        if changed.is_err() {
            return;
        }
    }
}
