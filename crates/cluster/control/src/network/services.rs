//! The virtual addresses and the published ports of services.

use std::collections::BTreeMap;

use smr_keyspace::{SERVICE_ADDRESSES, decode};
use smr_model::{Definition, ServiceAddresses, ServiceKey};
use smr_planning::Replacement;

use crate::{Error, NetworkHandle};

impl NetworkHandle<'_> {
    /// Returns all virtual addresses by group and name, from the local copy.
    pub fn service_addresses(self) -> Result<BTreeMap<ServiceKey, ServiceAddresses>, Error> {
        let found = self.control.scan(SERVICE_ADDRESSES.query())?;
        // A record in a newer, unreadable format counts as empty.
        let read = |kv| Some((SERVICE_ADDRESSES.key_of(kv)?, decode(kv).unwrap_or_default()));
        Ok(found.kvs.iter().filter_map(read).collect())
    }

    /// Returns the warnings about published ports that applying a definition would give.
    pub async fn port_warnings(self, wanted: &Definition) -> Result<Vec<String>, Error> {
        let stored = self.control.object(&wanted.key()).await?;
        let request = [Replacement { wanted, stored: stored.as_ref().map(|it| &it.definition) }];
        if !request[0].changes_published_ports() {
            return Ok(Vec::new());
        }
        let objects = self.control.objects().snapshot().await?.objects;
        let all = objects.iter().map(|it| &it.definition).chain([wanted]);
        let warnings = self
            .control
            .planner()
            .shared_port_warnings(&request, &all.map(|it| (it.key(), it)).collect());
        Ok(warnings?.into_iter().map(|(it, _)| it.message).collect())
    }
}
