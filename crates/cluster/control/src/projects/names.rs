//! Says which way of deploying has a project's name, and checks a name before an apply or removal.

use smr_model::{Definition, Deployment, Kind, ObjectKey, ProjectOrigin, project_group};
use smr_planning::{deployment_named, is_from_stack};
use smr_wire::Warning;

use crate::{Error, ProjectsHandle, objects::documents::Documents};

impl ProjectsHandle<'_> {
    /// Rejects Compose projects whose group belongs to another project or to a stack.
    pub async fn check_projects(
        self,
        names: &[String],
        definitions: &[&Definition],
    ) -> Result<(), Error> {
        if !names.is_empty() {
            self.control.barrier().await?;
        }
        self.control.planner().claim_groups(names, definitions)?;
        Ok(())
    }

    /// Rejects the removal of the documents of Compose projects that do not have their group.
    /// Returns a warning for each service that has left their files, and so goes on running.
    pub async fn check_project_removal(
        self,
        query: &smr_wire::DeleteQuery,
        body: &str,
        source: &str,
    ) -> Result<Vec<Warning>, Error> {
        if query.projects.is_empty() {
            return Ok(Vec::new());
        }
        let definitions = Documents::read_encrypted(body, source)?.definitions;
        let names: Vec<String> = crate::objects::request::split_list(&query.projects).collect();
        let all: Vec<_> = definitions.iter().collect();
        self.check_projects(&names, &all).await?;

        let planner = self.control.planner();
        let keys = definitions.iter().map(Definition::key).filter(|key| key.kind != Kind::Volume);
        let removed = planner.with_steps(planner.with_pending_orphans(keys.collect())?)?;

        let origins = ProjectOrigin::from_comments(body);
        let mut warnings = Vec::new();
        for name in &names {
            if let Some(origin) = origins.iter().find(|it| it.project == *name) {
                planner.check_removal_origin(origin, query.volumes, &all)?;
            }
            if query.whole_project {
                continue;
            }
            for service in planner.services_left_by(&project_group(name), &removed)? {
                let hint = format!(
                    "`smrctl remove {name}` removes the whole project, and `smrctl remove {service}` that service"
                );
                let used = planner.objects_in_use(&removed)?;
                if let Some((key, _)) = used.iter().find(|(_, users)| users.contains(&service)) {
                    let message = format!("it is no longer in the file, and still uses `{key}`");
                    return Err(Error::invalid(&service, "", message, hint));
                }

                let message =
                    format!("`{service}` is no longer in the file, and keeps running; {hint}");
                warnings.push(Warning { message });
            }
        }
        Ok(warnings)
    }

    /// Returns how the project or stack with this name was deployed, from the local copy.
    pub async fn deployment(self, name: &str) -> Result<Option<Deployment>, Error> {
        let objects = self.control.objects().snapshot().await?.objects;
        let mut all = objects.iter().map(|it| &it.definition);
        let Some(project) = self.project_in(name).await? else {
            return Ok(all.find_map(|it| deployment_named(it, name)));
        };
        let group = project_group(name);
        let owner = all.filter(|it| it.meta.group == group).find_map(|it| it.meta.owner.as_ref());
        Ok(Some(match owner {
            Some(it) => Deployment::Synced(project, ObjectKey::new(it.kind, &it.group, &it.name)),
            None => Deployment::Applied(project),
        }))
    }

    /// Returns the name of the Compose project that has services in the group that a project of this
    /// name would have, from the local copy.
    pub async fn project_in(self, name: &str) -> Result<Option<String>, Error> {
        let project = self.project(&project_group(name))?;
        for key in project.objects.iter().filter(|it| it.kind == Kind::Containers) {
            if self.control.object(key).await?.is_some_and(|it| !is_from_stack(&it.definition)) {
                return Ok(Some(project.name));
            }
        }
        Ok(None)
    }
}
