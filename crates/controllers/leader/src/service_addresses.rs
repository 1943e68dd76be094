//! Allocates virtual addresses to objects.
//!
//! Only the leader allocates, so two objects applied at different nodes at the same time never get
//! the same address.

use std::{convert::Infallible, time::Duration};

use jiff::Timestamp;
use smr_control::Reflector;
use smr_endpoints::{AddressRange, Services};
use smr_store::Revision;
use tokio::time::{MissedTickBehavior, sleep, timeout};

use crate::{error::ControllerError, term::Term};

/// Interval for expiring released addresses.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);
/// Delay before reloading the keyspace after an error.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Timeout for the loop's own writes to arrive through the watch.
const WRITE_ECHO_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until it is dropped at the end of the term. Errors are retried here so that they do not
/// restart the other controllers.
pub(crate) async fn run(term: Term) -> Result<(), ControllerError> {
    loop {
        let error = match follow(&term).await {
            Ok(never) => match never {},
            Err(error) => error,
        };
        log_failure(&error);
        sleep(RETRY_DELAY).await;
    }
}

fn log_failure(error: &ControllerError) {
    let error = error as &dyn std::error::Error;
    tracing::debug!(error, "failed to assign virtual IPs, retrying");
}

async fn follow(term: &Term) -> Result<Infallible, ControllerError> {
    let mut changes = Reflector::for_cache::<Services>(term.store());
    let mut services = Services::default();
    let mut tick = tokio::time::interval(EXPIRY_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Load everything first; an empty cache would make all addresses look free.
    changes.update(&mut services).await;
    let mut is_due = false;
    loop {
        // Also handle changes that arrived while waiting for this loop's own writes.
        while services.take_changed() || std::mem::take(&mut is_due) {
            // Debounce, because a large apply takes several transactions.
            sleep(term.options.settings.debounce).await;
            let written = allocate(term, &services).await?;
            // Wait until the cache has the new allocations, so that they are not handed out twice.
            let caught_up = async {
                while services.revision() < written {
                    changes.update(&mut services).await;
                }
            };
            timeout(WRITE_ECHO_TIMEOUT, caught_up)
                .await
                .map_err(|_| ControllerError::StaleCache)?;
        }
        is_due = tokio::select! {
            () = changes.update(&mut services) => false,
            _ = tick.tick() => true,
        };
    }
}

/// Writes the allocations and returns the resulting revision.
async fn allocate(term: &Term, services: &Services) -> Result<Revision, ControllerError> {
    let (network, pools) =
        (term.control().network().state()?, term.control().network().address_pools()?);
    let range =
        AddressRange { config: network.config.as_ref(), leases: &network.leases, pools: &pools };
    let changes = services.decide(&range, Timestamp::now());
    let mut written = 0;
    for txn in changes.txns {
        let outcome = term.write(txn).await?;
        if !outcome.succeeded {
            // A concurrent change caused a conflict and will trigger another pass.
            break;
        }
        written = outcome.revision;
    }
    if changes.count > 0 {
        tracing::debug!(count = changes.count, "updated virtual IPs");
    }
    Ok(written)
}
