//! Read access to stored alerts and their notification state. The leader writes them.

use smr_keyspace::{ALERT_RECEIVERS, ALERTS, decode};
use smr_wire::AlertList;

use crate::{Control, Error};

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
        let found = self.scan(ALERTS.query())?;
        let receivers = self.raw_row(&ALERT_RECEIVERS)?;
        Ok(AlertList {
            notes: Vec::new(),
            revision: found.revision,
            stale: self.is_stale(),
            items: ALERTS.readable(&found.kvs).map(|(_, alert, _)| alert).collect(),
            receivers: receivers.and_then(|kv| decode(&kv).ok()).unwrap_or_default(),
        })
    }
}
