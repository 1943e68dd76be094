//! A manager's part in restricting workers and in replacing the data key.

use std::time::Duration;

use smr_cluster_admin::{ControlExt as _, Conversion};
use smr_control::{Control, Error, Reflector};
use smr_keyspace::{DATA_KEY, DATA_KEY_REPORTS, MEMBERS};
use smr_peer::Peers;
use tokio::{sync::Mutex, time::Instant};

/// How long a worker stays trusted for the sake of its images. It could offer one and never send it.
const IMAGES_TIMEOUT: Duration = Duration::from_mins(15);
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
    let convert = async {
        let (changes, control) = (control.reflector([MEMBERS.range()]), control.clone());
        let waiting_since = Mutex::new(None);
        repeat("convert workers", changes, async move || {
            let mut since = waiting_since.lock().await;
            let is_patient = since.get_or_insert_with(Instant::now).elapsed() < IMAGES_TIMEOUT;
            let outcome = control.admin().convert_workers(is_patient).await;
            since.take_if(|_| !matches!(outcome, Ok(Conversion::WaitsForImages)));
            Ok(outcome? == Conversion::Done)
        })
        .await;
    };
    let rotate = async {
        let ranges = [MEMBERS.range(), DATA_KEY.range(), DATA_KEY_REPORTS.range()];
        let (changes, control) = (control.reflector(ranges), control.clone());
        repeat("rotate the data key", changes, async move || {
            let reencrypt = async {
                while smr_workers::reencrypt(&control, term).await? {}
                Ok(())
            };
            control.admin().advance_data_key(reencrypt).await.map(|()| true)
        })
        .await;
    };
    tokio::join!(convert, rotate);
}
