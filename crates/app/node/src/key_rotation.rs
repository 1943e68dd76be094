//! A manager's part in restricting workers and in replacing the data key.

use std::time::Duration;

use jiff::Timestamp;
use smr_cluster_admin::ControlExt as _;
use smr_control::{Actor, Control, Error, Reflector};
use smr_keyspace::{CLUSTER_SETTINGS, DATA_KEY, DATA_KEY_REPORTS, MEMBERS, NODES};
use smr_peer::Peers;
use smr_wire::{ClusterSettingsPatch, WorkerTrust};

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Runs `step` after every change, and again shortly until it returns `Ok(true)`. Never returns.
async fn repeat(what: &str, mut changes: Reflector, step: impl AsyncFn() -> Result<bool, Error>) {
    let mut is_done = true;
    loop {
        tokio::select! {
            () = changes.changed() => {}
            () = tokio::time::sleep(RETRY_DELAY), if !is_done => {}
        }
        is_done = step().await.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot {what} yet");
            false
        });
    }
}

/// Keeps this manager's data keys as the cluster's record names them.
pub(crate) async fn follow(control: Control, peers: Peers) {
    let changes = control.reflector([DATA_KEY.range()]);
    repeat("follow the data key", changes, async move || {
        if control.admin().follow_data_key().await? {
            return Ok(true);
        }
        // The one that has generated the key may be any of them.
        let managers = peers.managers().into_iter();
        let asked = managers.map(|id| smr_workers::fetch_data_keys(&peers, id));
        for keys in futures_util::future::join_all(asked).await.into_iter().flatten() {
            control.data_key().merge(&keys)?;
        }
        control.admin().follow_data_key().await
    })
    .await;
}

/// Converts workers and advances rotations, as the leader of `term`.
pub(crate) async fn lead(control: Control, term: u64) {
    let ranges =
        [CLUSTER_SETTINGS.range(), MEMBERS.range(), DATA_KEY.range(), DATA_KEY_REPORTS.range()];
    repeat("convert workers or rotate the data key", control.reflector(ranges), async move || {
        let has_voter = control.admin().convert_workers(Timestamp::now()).await?;
        let reencrypt = async {
            while smr_workers::reencrypt(&control, term).await? {}
            Ok(())
        };
        control.admin().advance_data_key(reencrypt).await?;
        Ok(!has_voter)
    })
    .await;
}

/// Turns the setting on for `cluster.workers = "restricted"`, once all members support it.
pub(crate) async fn restrict_workers(control: Control) {
    let changes = control.reflector([CLUSTER_SETTINGS.range(), NODES.range()]);
    repeat("restrict the workers", changes, async move || {
        if control.settings()?.workers == WorkerTrust::Restricted {
            return Ok(true);
        }
        let patch = ClusterSettingsPatch { workers: Some(WorkerTrust::Restricted), ..Default::default() };
        match control.admin().patch_settings(&patch, &Actor::node(control.node_name())).await {
            Err(error @ Error::OlderMember { .. }) => {
                tracing::warn!(%error, "`cluster.workers` takes effect once all nodes are upgraded");
                Ok(true)
            }
            outcome => outcome.map(|_| true),
        }
    })
    .await;
}
