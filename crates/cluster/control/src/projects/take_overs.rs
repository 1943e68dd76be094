//! Stores the records of take-overs, and lists the ports that earlier ones have opened.

use smr_keyspace::TAKE_OVERS;
use smr_model::ObjectKey;
use smr_planning::{OpenedPorts, in_progress};
use smr_state::Revision;
use smr_takeover::TakeOver;

use crate::{Error, ProjectsHandle};

impl ProjectsHandle<'_> {
    /// Returns the record of a take-over and the revision of its row, from the local copy.
    pub fn take_over(self, name: &str) -> Result<Option<(TakeOver, Revision)>, Error> {
        Ok(self.control.planner().take_over(name)?)
    }

    /// Stores a record in place of one that satisfies `may_replace`, and returns the new revision.
    pub async fn store_take_over(
        self,
        record: &TakeOver,
        may_replace: &(dyn Fn(&TakeOver) -> bool + Sync),
    ) -> Result<Revision, Error> {
        let key = TAKE_OVERS.key(&record.name);
        let plain =
            serde_json::to_vec(record).expect("a record has no map with other keys than text");

        self.control
            .update(&key, async |tx| {
                tx.get_raw(&key)?;
                if self.take_over(&record.name)?.is_some_and(|(stored, _)| !may_replace(&stored)) {
                    return Err(in_progress(&record.name).into());
                }

                let encrypted = self.control.data_key().encrypt(&key, &plain);
                tx.put(
                    &key,
                    &encrypted
                        .map_err(|source| Error::Encryption { key: key.to_string(), source })?,
                );
                tx.commit().await
            })
            .await
    }

    /// Lists the ports of earlier take-overs that answer on every node, until their file has a `mode`.
    pub fn opened_ports(self) -> Result<Vec<OpenedPorts>, Error> {
        let mut all = Vec::new();
        for group in self.control.keys(&TAKE_OVERS)? {
            if let Some((record, _)) = self.take_over(&group)? {
                all.extend(self.control.planner().opened_by(&record)?);
            }
        }
        Ok(all)
    }

    /// Ends the problem of a service's opened ports.
    pub(crate) async fn record_chosen_ports(self, service: &ObjectKey) -> Result<(), Error> {
        let Some((before, _)) = self.take_over(&service.group)? else { return Ok(()) };
        let mut record = before.clone();
        record.kept.services.entry(service.name.clone()).or_default().has_chosen_ports = true;

        self.store_take_over(&record, &|stored| *stored == before).await.map(drop)
    }
}
