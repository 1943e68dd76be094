//! The names and object lists of Compose projects.
//!
//! An apply sees only what is still in the file, so a service removed from a Compose file would
//! keep running unnoticed. Each apply of a project therefore stores its list of objects for the
//! next one to compare against.

mod data;
mod names;

use std::collections::BTreeSet;

use smr_keyspace::{OBJECTS, PROJECTS};
use smr_model::{Kind, ObjectKey};

pub use self::data::ProjectData;
use crate::{Control, Error};

impl Control {
    /// Records a project's objects, which must all be in one group. Returns the orphans: previous
    /// objects that still exist, except volumes. They stay on the list until they are deleted.
    pub(crate) async fn record_project(
        &self,
        applied: &[&ObjectKey],
        dry_run: bool,
    ) -> Result<Vec<ObjectKey>, Error> {
        let Some(group) = applied.first().map(|key| &key.group) else { return Ok(Vec::new()) };
        let path = PROJECTS.key(group);
        self.update_optimistically(&path, async |tx| {
            let known = tx.get(&path)?.unwrap_or_default();
            let mut orphans = BTreeSet::new();
            for key in known.iter().filter(|key| !applied.contains(key)) {
                if self.has_row(&OBJECTS.key(key))? {
                    orphans.insert(key.clone());
                }
            }
            let all: BTreeSet<ObjectKey> =
                applied.iter().map(|key| (*key).clone()).chain(orphans.iter().cloned()).collect();
            if !dry_run && all != known {
                tx.put(&path, &all);
            }
            // Do not suggest removing volumes, which would delete their data.
            orphans.retain(|key| key.kind != Kind::Volume);
            Ok(orphans.into_iter().collect())
        })
        .await
    }
}
