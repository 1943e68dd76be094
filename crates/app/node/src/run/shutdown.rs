//! Drains the node when its machine shuts down, and ends that drain at the next start.
//!
//! systemd stops smr before Docker. Without a drain, the overlay would end while the containers still
//! need it, and the other nodes would take over only once this one counts as down.

use std::time::Duration;

use sd_notify::NotifyState;
use smr_cluster_admin::ControlExt as _;
use smr_control::{Control, Error};
use smr_model::{Feature, ShutdownStep};
use tokio::time::{sleep, timeout};

/// A shutdown cannot be refused, so its drain ends after this time.
const DRAIN_LIMIT: Duration = Duration::from_secs(90);
/// `TimeoutStopSec` of the unit. What the drain leaves of it is for the containers that stay.
const STOP_LIMIT: Duration = Duration::from_secs(120);
/// How long the cluster may be unreachable. That is enough for an election.
const QUORUM_LIMIT: Duration = Duration::from_secs(5);
/// How long `systemctl` may take to answer.
const SYSTEMCTL_LIMIT: Duration = Duration::from_secs(5);
/// The time in which nodes that were shut down together learn of each other, so that nothing moves.
const ANNOUNCE_DELAY: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Delay before the end of a drain is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Drains the node if its machine is shutting down. Returns whether it must then stop its containers.
pub(super) async fn drain_if_shutting_down(control: &Control) -> bool {
    let is_alone = control.nodes().members().is_ok_and(|members| members.len() <= 1);
    if is_alone || !is_system_stopping().await {
        return false;
    }

    // `smrctl upgrade` replaces only the program, and the unit of an earlier release allows 30 s.
    let micros = u32::try_from(STOP_LIMIT.as_micros()).unwrap_or(u32::MAX);
    if let Err(error) = sd_notify::notify(&[NotifyState::ExtendTimeoutUsec(micros)]) {
        tracing::debug!(%error, "cannot notify systemd");
    }

    match timeout(DRAIN_LIMIT, drain(control)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!("shutting down without a complete drain: {error:#}"),
        Err(_) => tracing::warn!(
            "shutting down without a complete drain: waited {} s for {}",
            DRAIN_LIMIT.as_secs(),
            control.admin().awaited_by_shutdown().unwrap_or_default().join(", ")
        ),
    }
    true
}

/// Restores the availability that the node had before its last shutdown. Waits for a quorum.
pub(super) async fn end_drain(control: Control) {
    while let Err(error) = control.admin().take_shutdown_step(ShutdownStep::End).await {
        tracing::debug!(%error, "cannot end the drain of the last shutdown, retrying");
        sleep(RETRY_DELAY).await;
    }
}

/// Asks systemd. Without it, as in the image, a shutdown looks like any other stop.
async fn is_system_stopping() -> bool {
    let mut command = tokio::process::Command::new("systemctl");
    let output =
        timeout(SYSTEMCTL_LIMIT, command.arg("is-system-running").kill_on_drop(true).output());
    output.await.is_ok_and(|it| it.is_ok_and(|it| it.stdout.trim_ascii() == b"stopping"))
}

async fn drain(control: &Control) -> anyhow::Result<()> {
    // An older manager would drop the marker, and the drain would never end. It refuses a worker's cordon.
    if !control.is_restricted_worker() {
        control.nodes().require_feature(Feature::SafeDefaults)?;
    }

    let admin = control.admin();
    with_quorum(|| admin.take_shutdown_step(ShutdownStep::Announce)).await?;
    sleep(ANNOUNCE_DELAY).await;
    with_quorum(|| control.strict_barrier()).await?;
    if !admin.can_another_node_help()? {
        tracing::info!("the machine is shutting down, and no other node can take replicas");
        return Ok(());
    }

    tracing::info!("the machine is shutting down; draining this node");
    with_quorum(|| admin.take_shutdown_step(ShutdownStep::Drain)).await?;
    loop {
        with_quorum(|| control.strict_barrier()).await?;
        if admin.awaited_by_shutdown()?.is_empty() {
            tracing::info!("the drain is complete");
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Repeats a request through an election, but not through a loss of the quorum.
async fn with_quorum<F>(request: impl Fn() -> F) -> anyhow::Result<()>
where
    F: Future<Output = Result<(), Error>>,
{
    let attempts = async {
        loop {
            match request().await {
                Err(error) if error.is_transient() => sleep(POLL_INTERVAL).await,
                result => return result,
            }
        }
    };
    match timeout(QUORUM_LIMIT, attempts).await {
        Ok(result) => Ok(result?),
        Err(_) => anyhow::bail!("this node reaches no quorum"),
    }
}
