//! Read access to stored alerts and their notification state. The leader writes them.

use serde::de::DeserializeOwned;
use smr_state::{KeyValue, RangeQuery};
use smr_wire::{Alert, AlertList};

use crate::{Control, Error, keyspace};

impl Control {
    /// Returns the active alerts.
    pub async fn alerts(&self) -> Result<AlertList, Error> {
        self.barrier().await?;
        let mut list = self.stored_alerts()?;
        list.items.retain(|alert| alert.ended.is_none());
        Ok(list)
    }

    /// Returns active and recently resolved alerts from the local copy. Unreadable records are
    /// skipped.
    pub fn stored_alerts(&self) -> Result<AlertList, Error> {
        let found = self.scan(RangeQuery::prefix(keyspace::ALERTS))?;
        let receivers = self.inner.store.get(keyspace::ALERT_RECEIVERS)?;
        Ok(AlertList {
            revision: found.revision,
            stale: self.is_stale(),
            items: found.kvs.iter().filter_map(read::<Alert>).collect(),
            receivers: receivers.as_ref().and_then(read).unwrap_or_default(),
        })
    }
}

fn read<T: DeserializeOwned>(kv: &KeyValue) -> Option<T> {
    let read = serde_json::from_slice(&kv.value);
    read.inspect_err(
        |error| tracing::error!(key = %kv.key, %error, "failed to decode an alert record"),
    )
    .ok()
}
