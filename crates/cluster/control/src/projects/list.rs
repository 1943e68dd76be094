//! Shows and removes a Compose project.

use smr_keyspace::{DIRECTORIES, OBJECTS, PROJECT_NAMES, PROJECTS, ProjectName, RELEASES};
use smr_model::{Kind, ObjectKey, ReleaseState, Spec, annotations::UNPREPARED_VOLUMES};
use smr_planning::Actor;
use smr_wire::{AppliedRelease, DeleteResponse, ProjectList, ProjectView};

use crate::{Error, ProjectsHandle};

impl ProjectsHandle<'_> {
    /// Returns the Compose project that has a group, however it was deployed; it has no objects if there is none.
    /// An object that was removed stays listed until the next apply.
    pub fn project(self, group: &str) -> Result<ProjectName, Error> {
        Ok(self.control.planner().project(group)?)
    }

    /// Returns the service of a step that has its image, unless it accepts volumes that steps do not see.
    pub fn service_to_prepare(self, step: &ObjectKey) -> Option<ObjectKey> {
        let step = self.control.stored_object(step).ok()??.definition;
        let key = step.step_of()?;
        let service = self.control.stored_object(&key).ok()??.definition;

        let has_same_image = matches!((&step.spec, &service.spec),
            (Spec::Containers(step, _), Spec::Containers(service, _)) if (&step.image, &step.tag) == (&service.image, &service.tag));
        (has_same_image && !step.meta.annotations.contains_key(UNPREPARED_VOLUMES)).then_some(key)
    }

    /// Returns the keys of the rows that [`project`](Self::project) reads.
    pub(crate) fn project_keys(group: &str) -> [String; 2] {
        [PROJECT_NAMES.path(group), PROJECTS.path(group)]
    }

    /// Returns the project of this name with its existing objects and its releases.
    pub async fn project_view(self, name: &str) -> Result<ProjectView, Error> {
        self.control.barrier().await?;
        let group = smr_model::project_group(name);
        let project = self.project(&group)?;

        // The group names a project too, but `my_shop` is not the project `my-shop`.
        let is_named = project.name == name || group == name;
        let mut objects = Vec::new();
        for key in project.objects.into_iter().filter(|_| is_named) {
            if self.control.has_row(&OBJECTS.key(&key))? {
                objects.push(key);
            }
        }
        if objects.is_empty() {
            return Err(Error::NoProject { name: name.to_owned() });
        }

        let mut releases = self.control.planner().listed_releases(&group)?;
        for (age, release) in releases.iter_mut().enumerate() {
            if release.restores.is_some() && release.status.state != ReleaseState::RolledBack {
                release.status =
                    self.control.releases().rollback_verdict(&group, release, age == 0)?;
            }
        }
        Ok(ProjectView { name: project.name, group, objects, releases })
    }

    /// Lists the projects, each with its newest release.
    pub async fn project_list(self) -> Result<ProjectList, Error> {
        self.control.barrier().await?;
        let rows = self.control.scan(RELEASES.query())?.kvs;
        let items =
            RELEASES.readable(&rows).map(|(group, it, _)| AppliedRelease::new(&group, it.latest()));
        Ok(ProjectList { items: items.collect() })
    }

    /// Deletes all objects of a project, whichever version of its file created them. Volumes stay,
    /// unless `with_volumes`.
    pub async fn remove_project(
        self,
        name: &str,
        with_volumes: bool,
        actor: &Actor,
    ) -> Result<DeleteResponse, Error> {
        let ProjectView { name: own_name, group, mut objects, .. } =
            self.project_view(name).await?;
        if own_name != name {
            let allowed = format!("`{own_name}`, which is the name of the project in that group");
            return Err(Error::Parameter { name: "project", value: name.to_owned(), allowed });
        }
        objects.retain(|key| with_volumes || key.kind != Kind::Volume);

        let removed = self.control.objects().delete_all(objects, None, actor).await?;
        if with_volumes {
            self.control
                .write(vec![
                    DIRECTORIES.key(&group).delete(),
                    smr_keyspace::TAKE_OVERS.key(&group).delete(),
                ])
                .await?;
            self.forget_variables(&group).await?;
        }
        Ok(removed)
    }
}
