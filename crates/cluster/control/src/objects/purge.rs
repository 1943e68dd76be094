//! Deletes the kept versions of a secret, configuration or resource.

use smr_keyspace::{HISTORY, OBJECTS};
use smr_model::{Kind, ObjectKey};
use smr_planning::{Actor, is_looked_up};
use smr_wire::PurgeResponse;

use crate::{Error, ObjectsHandle};

impl ObjectsHandle<'_> {
    /// Erases the earlier versions of an object, for example of a leaked secret. The generations
    /// that used them can no longer be restored. Refused while replicas still need one.
    pub async fn purge(self, key: &ObjectKey, actor: &Actor) -> Result<PurgeResponse, Error> {
        if !is_looked_up(key.kind) || key.group.contains('/') || key.name.contains('/') {
            let allowed = "a `secret`, `configuration` or `resource`".to_owned();
            return Err(Error::Parameter { name: "object", value: key.to_string(), allowed });
        }
        let (path, history) = (OBJECTS.key(key), HISTORY.under(key));
        self.control
            .update(&key.to_string(), async |tx| {
                tx.require(OBJECTS.unchanged_since(tx.start_revision()));
                let objects = self.snapshot().await?.objects;
                let versions = self.control.scan(history.query().keys_only())?.kvs.len() as u64;
                if tx.get_raw(&path)?.is_none() && versions == 0 {
                    return Err(Error::NoObject { key: key.clone() });
                }
                let stored = self.control.planner().stored_version(key)?;
                for object in objects.iter().filter(|it| it.definition.kind() == Kind::Containers) {
                    for live in self.control.planner().live_generations(object)? {
                        if self
                            .control
                            .planner()
                            .versions_at(&live)?
                            .get(path.as_str())
                            .is_some_and(|it| Some(*it) != stored)
                            && self
                                .control
                                .planner()
                                .render_replicas(&live, &self.lookups_at(&live)?)?
                                .1
                                .contains(key)
                        {
                            let problem = format!(
                                "`{}` still uses an earlier version of `{key}`",
                                object.key()
                            );
                            let hint =
                                "apply the new value, and wait until its rollout has completed"
                                    .to_owned();
                            return Err(Error::Rollback { problem, hint });
                        }
                    }
                }
                tx.push(history.delete());
                tx.event(self.control.event(
                    "purged",
                    key.clone(),
                    "earlier versions erased",
                    actor,
                ));
                Ok(PurgeResponse { revision: tx.commit().await?, versions })
            })
            .await
    }
}
