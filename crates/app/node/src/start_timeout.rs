//! Extends systemd's startup timeout. Joining, catching up and waiting for a leader can take longer
//! than it allows.

use std::{pin::pin, time::Duration};

use sd_notify::NotifyState;

/// Interval between extensions.
const EXTEND_INTERVAL: Duration = Duration::from_secs(20);
/// Length of each extension. A hung process still times out.
const EXTEND_BY: Duration = Duration::from_secs(60);

/// Runs a startup step, extending the timeout for as long as it takes.
pub(crate) async fn with_extended_start_timeout<T>(start: impl Future<Output = T>) -> T {
    let mut start = pin!(start);
    // Extend immediately too, in case the configured timeout is short.
    extend();
    loop {
        match tokio::time::timeout(EXTEND_INTERVAL, &mut start).await {
            Ok(done) => return done,
            Err(_) => extend(),
        }
    }
}

fn extend() {
    let micros = u32::try_from(EXTEND_BY.as_micros()).unwrap_or(u32::MAX);
    if let Err(error) = sd_notify::notify(&[NotifyState::ExtendTimeoutUsec(micros)]) {
        tracing::debug!(%error, "cannot notify systemd");
    }
}
