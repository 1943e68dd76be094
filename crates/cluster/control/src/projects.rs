//! The names and object lists of Compose projects.
//!
//! An apply sees only what is still in the file, so a service removed from a Compose file would
//! keep running unnoticed. Each apply of a project therefore stores its list of objects for the
//! next one to compare against.

mod data;
mod names;

use std::collections::BTreeSet;

use smr_keyspace::{OBJECTS, PROJECT_NAMES, PROJECTS, ProjectName};
use smr_model::{Kind, ObjectKey};

pub use self::data::ProjectData;
use crate::{Control, Error};

impl Control {
    /// Returns the Compose project that has a group, however it was deployed; it has no objects if there is none.
    /// An object that was removed stays listed until the next apply.
    pub fn project(&self, group: &str) -> Result<ProjectName, Error> {
        let mut project = self.row(&PROJECT_NAMES.key(group))?.unwrap_or_default();
        // Older versions wrote only this list.
        project.objects.extend(self.row(&PROJECTS.key(group))?.unwrap_or_default());
        if project.name.is_empty() {
            group.clone_into(&mut project.name);
        }
        Ok(project)
    }

    /// Returns the keys of the rows that [`project`](Self::project) reads.
    pub(crate) fn project_keys(group: &str) -> [String; 2] {
        [PROJECT_NAMES.path(group), PROJECTS.path(group)]
    }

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
