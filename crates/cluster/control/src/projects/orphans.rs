//! Removes the orphans of a project once its release is ready.

use std::collections::BTreeSet;

use smr_keyspace::RELEASES;
use smr_model::{Kind, ObjectKey, Orphan, ReleaseState};
use smr_planning::{Actor, TxnPart};

use crate::{Error, ProjectsHandle};

impl ProjectsHandle<'_> {
    /// Returns the objects that wait for their removal by any release.
    pub fn pending_orphans(self) -> Result<BTreeSet<ObjectKey>, Error> {
        let releases = self.control.scan(RELEASES.query())?.kvs;
        let orphans: Vec<Orphan> =
            RELEASES.readable(&releases).flat_map(|(_, release, _)| release.orphans).collect();

        Ok(self.control.planner().existing_orphans(&orphans)?.into_iter().collect())
    }

    /// Removes the orphans of a project's release, if that is ready. Those that another object still
    /// uses stay, and the next apply finds them again.
    pub async fn remove_orphans(self, group: &str) -> Result<(), Error> {
        let path = RELEASES.key(group);

        self.control
            .update(&path, async |tx| {
                let Some((mut release, seen)) = self.control.row_with_revision(&path)? else {
                    return Ok(());
                };
                if release.status.state != ReleaseState::Ready || release.orphans.is_empty() {
                    return Ok(());
                }

                let mut keys = self.control.planner().existing_orphans(&release.orphans)?;
                let used = self.control.objects().objects_in_use(&keys)?;
                keys.retain(|key| used.iter().all(|(needed, _)| needed != key));

                let actor = Actor::node(&release.by);
                let mut parts =
                    self.control.planner().plan_removal(&keys, None, &actor)?.guarded_parts();
                release.orphans.clear();
                release.gates.retain(|name, _| {
                    !keys.contains(&ObjectKey::new(Kind::Containers, group, name))
                });
                parts.push(TxnPart::unconditional(path.put(&release)));

                // An apply in between may have taken an orphan back.
                let committed = self.control.commit(parts, Some(&path.unchanged(seen))).await?;
                if committed.conflict.is_some() { Err(tx.retry()) } else { Ok(()) }
            })
            .await
    }
}
