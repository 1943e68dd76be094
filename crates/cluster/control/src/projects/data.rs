//! Fits the services of Compose projects to their data, and removes a project with its volumes.

use std::collections::BTreeSet;

use smr_keyspace::{DIRECTORIES, TAKE_OVERS};
use smr_model::{Definition, DirectoryMount, ObjectKey, VariableUse};
use smr_planning::{Actor, ProjectData};
use smr_wire::{ApplyResult, DeleteResponse, Warning};

use crate::{Error, ProjectsHandle, objects::documents::Documents};

impl ProjectsHandle<'_> {
    /// Returns a warning for each volume of the `left` services that those which an apply has created
    /// cannot find, in case one of them is its successor. `unstored` are the definitions that it has yet to write.
    pub fn left_data_warnings<'a>(
        self,
        left: &[ObjectKey],
        results: impl Iterator<Item = &'a ApplyResult>,
        unstored: &[Definition],
    ) -> Result<Vec<Warning>, Error> {
        Ok(self.control.planner().left_data_warnings(left, results, unstored)?)
    }

    /// Changes the Compose services among `definitions` so that they mount the data that their
    /// projects have, and share a node where they must. `is_moving_here` is `--here`.
    pub async fn fit_to_data(
        self,
        definitions: &mut Vec<Definition>,
        mounts: &[DirectoryMount],
        is_service: &(dyn Fn(&ObjectKey) -> bool + Sync),
        is_moving_here: bool,
    ) -> Result<ProjectData, Error> {
        self.control.barrier().await?;
        let taken_over = self.control.planner().taken_over(definitions, None)?;
        Ok(self.control.planner().plan_data(
            definitions,
            mounts,
            is_service,
            is_moving_here,
            &taken_over,
        )?)
    }

    /// Like [`remove`](crate::ObjectsHandle::remove), but also deletes the volumes that the directories
    /// of Compose projects have become, and forgets their host directories.
    pub async fn remove_with_volumes(
        self,
        body: &str,
        source: &str,
        actor: &Actor,
    ) -> Result<DeleteResponse, Error> {
        let mut definitions = Documents::read_encrypted(body, source)?.definitions;
        let mounts = DirectoryMount::from_comments(body);
        self.control.barrier().await?;
        let (objects, locations) =
            (self.control.objects().snapshot().await?, self.control.data().replica_volumes()?);
        let mut forget = Vec::new();
        for group in mounts.iter().map(|it| &it.group).collect::<BTreeSet<_>>() {
            let project = self.control.planner().deployed_project(group, &objects, &locations)?;
            let mounts: Vec<_> = mounts.iter().filter(|it| it.group == *group).collect();
            let removed = project.reuse_directories(&mut definitions, &mounts, false).directories;
            let mut kept = project.directories.unwrap_or_default();
            kept.retain(|path, _| !removed.contains_key(path));
            forget.extend((!removed.is_empty()).then(|| DIRECTORIES.key(group).put(&kept)));
        }
        // The anonymous volumes of a take-over stay on their engine, and the next apply starts without them.
        let services = definitions.iter().filter(|it| it.kind() == smr_model::Kind::Containers);
        for group in services.map(|it| &it.meta.group).collect::<BTreeSet<_>>() {
            forget.extend(
                self.control
                    .has_row(&TAKE_OVERS.key(group))?
                    .then(|| TAKE_OVERS.key(group).delete()),
            );
        }

        let keys = definitions.iter().map(Definition::key).collect();
        let done = self
            .control
            .objects()
            .delete_all(self.control.planner().with_pending_orphans(keys)?, None, actor)
            .await?;
        if !forget.is_empty() {
            self.control.write(forget).await?;
        }
        for project in VariableUse::from_comments(body) {
            self.forget_variables(&project.group).await?;
        }
        Ok(done)
    }
}
