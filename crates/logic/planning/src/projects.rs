//! What Compose projects add to an apply: names, lists of objects, data, steps, releases and take-overs.
//!
//! Here belongs what is planned for a project as a whole.

pub(crate) mod data;
mod differences;
pub(crate) mod left_data;
pub(crate) mod membership;
pub(crate) mod names;
pub(crate) mod origins;
pub(crate) mod pre_start;
pub(crate) mod releases;
pub(crate) mod take_overs;
pub(crate) mod variables;

use smr_keyspace::{PROJECT_NAMES, PROJECTS, ProjectName};

use crate::{Error, Planner};

impl Planner<'_> {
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
}
