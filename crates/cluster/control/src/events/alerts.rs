//! Stored alerts with their notification state, which the leader writes, and the cluster's own receivers.

use smr_keyspace::{ALERT_RECEIVERS, ALERTS, RECEIVER_SPECS, decode};
use smr_wire::AlertList;

use crate::{Error, EventsHandle};

impl EventsHandle<'_> {
    /// Returns the active alerts.
    pub async fn alerts(self) -> Result<AlertList, Error> {
        self.control.barrier().await?;
        let mut list = self.stored_alerts()?;
        list.items.retain(|alert| alert.ended.is_none());
        Ok(list)
    }

    /// Returns active and recently resolved alerts from the local copy. Unreadable records are
    /// skipped.
    pub fn stored_alerts(self) -> Result<AlertList, Error> {
        let found = self.control.scan(ALERTS.query())?;
        let receivers = self.control.raw_row(&ALERT_RECEIVERS)?;
        Ok(AlertList {
            notes: Vec::new(),
            unreleased_variables: Vec::new(),
            unnotified: None,
            revision: found.revision,
            stale: self.control.is_stale(),
            items: ALERTS.readable(&found.kvs).map(|(_, alert, _)| alert).collect(),
            receivers: receivers.and_then(|kv| decode(&kv).ok()).unwrap_or_default(),
        })
    }

    /// Deletes a receiver from the cluster. Returns whether it was there.
    pub async fn delete_receiver(self, name: &str) -> Result<bool, Error> {
        let key = RECEIVER_SPECS.key(name);

        self.control
            .update(&key, async |tx| {
                let existed = tx.get_raw(&key)?.is_some();
                tx.extend(existed.then(|| key.delete()));
                Ok(existed)
            })
            .await
    }
}
