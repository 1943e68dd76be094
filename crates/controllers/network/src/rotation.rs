//! Rotates this node's WireGuard key when it is due or on request, following
//! [`smr_mesh::rotation`]. Also reports which keys of other nodes this node has applied.

use std::{
    sync::{Arc, PoisonError},
    time::{Duration, Instant},
};

use jiff::Timestamp;
use smr_control::{OwnAnnouncement, PendingPeers, Reflector};
use smr_keyspace::{HEALTH, KEY_REQUESTS, KEYS_APPLIED, flannel_range};
use smr_mesh::{
    PublicKey,
    rotation::{OLD_KEY_GRACE, PeerProgress, Step, lifetime, step},
};
use tokio::sync::watch;

use crate::{NetworkContext, keys::Keys, status::KeyStatus, tunnel::TunnelDevice};

/// The retry delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The delay before rereading the local copy after a conflicting write.
const CONFLICT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// The maximum interval between checks whether rotation is due.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(600);

/// The key rotation task.
pub(crate) struct Rotation {
    part: NetworkContext,
    keys: Arc<Keys>,
    carrier: Option<Arc<TunnelDevice>>,
    /// The revision of the peer configuration last applied to the device.
    applied: watch::Receiver<u64>,
    /// The revision of the last announcement, and when this process first saw it.
    last_announcement: Option<(u64, Instant)>,
    /// The keys last set on the device.
    configured_keys: Option<(PublicKey, Option<PublicKey>)>,
}

impl Rotation {
    pub(crate) fn new(
        context: NetworkContext,
        keys: Arc<Keys>,
        tunnel: Option<Arc<TunnelDevice>>,
        applied: watch::Receiver<u64>,
    ) -> Self {
        Self {
            part: context,
            keys,
            carrier: tunnel,
            applied,
            last_announcement: None,
            configured_keys: None,
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) {
        let ranges = [flannel_range(), KEYS_APPLIED.range(), KEY_REQUESTS.range(), HEALTH.range()];
        let store = self.part.control.store();
        let mut changes = Reflector::new(store, ranges);
        let mut pause = Duration::ZERO;
        loop {
            tokio::select! {
                () = changes.changed() => {}
                changed = self.applied.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                () = tokio::time::sleep(pause) => {}
            }
            pause = self.advance().await;
        }
    }

    /// Performs all steps that are possible now. Returns how long to sleep if nothing changes.
    async fn advance(&mut self) -> Duration {
        let applied = *self.applied.borrow_and_update();
        if let Err(error) = self.part.control.network().put_keys_applied(applied).await {
            tracing::debug!(%error, "cannot report the applied keys yet");
            return RETRY_DELAY;
        }
        loop {
            match self.step().await {
                Ok(None) => {}
                Ok(Some(pause)) => {
                    self.part.shared.set_problems("key", Vec::new());
                    return pause;
                }
                Err(error) => {
                    let text = format!("cannot rotate the WireGuard key: {error:#}");
                    self.part.shared.set_problems("key", vec![text]);
                    return RETRY_DELAY;
                }
            }
        }
    }

    /// Performs one step. Returns a delay if there is nothing more to do now.
    async fn step(&mut self) -> anyhow::Result<Option<Duration>> {
        let control = &self.part.control;
        // Without a lease, no peer knows this node, and taking the lease announces the key.
        let Some(own) = control.network().own_announcement()? else {
            return Ok(Some(MAX_CHECK_INTERVAL));
        };
        let now = Instant::now();
        let at = match self.last_announcement {
            Some((revision, at)) if revision == own.revision => at,
            _ => now,
        };
        self.last_announcement = Some((own.revision, at));
        let keys = self.keys.own();
        let pending = match keys.second {
            Some(_) => control.network().pending_peers(own.revision)?,
            None => PendingPeers::default(),
        };
        let progress = PeerProgress {
            behind: pending.behind.len(),
            foreign: pending.has_foreign,
            waited: now - at,
        };
        let due = self.next_due();
        let is_due = control.network().is_key_rotation_requested()
            || due.is_some_and(|due| due <= Timestamp::now());
        self.configure_device(&own)?;
        self.publish_status(&own, &pending, due);
        match step(&keys, &own.keys, is_due, &progress) {
            Step::Wait if !own.is_consistent => {
                let keys = own.keys;
                self.announce(&own, &keys).await
            }
            Step::Wait if keys.second.is_some() => Ok(Some(OLD_KEY_GRACE / 4)),
            Step::Wait => Ok(Some(MAX_CHECK_INTERVAL)),
            Step::GenerateKey => {
                self.keys.generate_next()?;
                tracing::info!("rotating this node's WireGuard key");
                Ok(None)
            }
            Step::Announce(keys) => self.announce(&own, &keys).await,
            Step::Finish => {
                self.keys.finish()?;
                tracing::info!(key = %own.keys.in_use, "rotated this node's WireGuard key");
                Ok(None)
            }
        }
    }

    async fn announce(
        &self,
        own: &OwnAnnouncement,
        keys: &smr_mesh::rotation::AnnouncedKeys,
    ) -> anyhow::Result<Option<Duration>> {
        let is_done = self.part.control.network().announce_keys(own, keys).await?;
        Ok((!is_done).then_some(CONFLICT_RETRY_DELAY))
    }

    /// Returns when the next rotation is due.
    fn next_due(&self) -> Option<Timestamp> {
        let interval = self.part.config.overlay.key_rotation?;
        self.keys.created_at().checked_add(lifetime(interval, &self.keys.own().first)).ok()
    }

    /// Configures the device to send with the lease's current key and accept the other one.
    fn configure_device(&mut self, own: &OwnAnnouncement) -> anyhow::Result<()> {
        let (current, other) = self.keys.device_keys(Some(&own.keys));
        let public = |key: &smr_overlay::device::PrivateKey| PublicKey::from(key.public());
        let wanted = (public(&current), other.as_ref().map(public));
        let previous = self.configured_keys.replace(wanted);
        if previous == Some(wanted) {
            return Ok(());
        }
        match self.carrier.as_deref() {
            Some(TunnelDevice::Userspace(device)) => device.set_keys(current, other),
            // A kernel device has only one key: it switches immediately, and peers establish new
            // sessions.
            Some(TunnelDevice::Kernel(kernel))
                if previous.map(|(key, _)| key) != Some(wanted.0) =>
            {
                let mut kernel = kernel.lock().unwrap_or_else(PoisonError::into_inner);
                if let Err(error) = kernel.configure(current.bytes(), self.part.config.overlay.port)
                {
                    self.configured_keys = previous;
                    return Err(error.into());
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn publish_status(
        &self,
        own: &OwnAnnouncement,
        pending: &PendingPeers,
        due: Option<Timestamp>,
    ) {
        let stage = match (own.keys.next, own.keys.previous, self.keys.own().second) {
            (None, None, None) => "",
            (Some(_), ..) => "the new key has been announced",
            (None, Some(_), _) => "the new key is in use, the previous one is still accepted",
            (None, None, Some(_)) => "the new key has been generated",
        };
        let mut change = stage.to_owned();
        if !change.is_empty() && !pending.behind.is_empty() {
            let members = self.part.control.nodes().members().unwrap_or_default();
            let names: Vec<String> = members
                .into_iter()
                .filter(|member| pending.behind.contains(&member.id))
                .map(|member| member.name)
                .collect();
            change = format!("{change}; waiting for {}", names.join(", "));
        }
        self.part.shared.set_key(KeyStatus {
            created_at: Some(self.keys.created_at()),
            due,
            stage: change,
        });
    }
}
