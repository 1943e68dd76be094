//! Plans an action on a whole project, and carries it out if the project is still as the user saw it.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use smr_keyspace::{OBJECTS, STOPS, VARIABLES};
use smr_model::{Feature, Kind, project_group};
use smr_planning::Actor;
use smr_wire::{ProjectAction, ProjectActionRequest, ProjectPlan, VariablesPatch};

use crate::{Error, ProjectsHandle};

impl ProjectsHandle<'_> {
    /// Returns the plan of an action, and without `dry_run` carries it out.
    pub async fn act(
        self,
        name: &str,
        request: &ProjectActionRequest,
        actor: &Actor,
    ) -> Result<ProjectPlan, Error> {
        crate::events::audit::note_preview(request.dry_run);
        self.control.strict_barrier().await?;
        let group = project_group(name);
        let state = self.state_digest(name, &group)?;

        let mut plan = Box::pin(self.plan(&group, &request.action, actor)).await?;
        let mut hasher = DefaultHasher::new();
        (state, &plan.steps, &plan.losses).hash(&mut hasher);
        plan.digest = format!("{:016x}", hasher.finish());

        if request.confirmed.as_ref().is_some_and(|it| *it != plan.digest) {
            return Err(Error::Refused {
                message: format!(
                    "`{name}` has changed since this plan was made, so nothing was done"
                ),
                hint: "ask for the plan again".to_owned(),
            });
        }
        if !request.dry_run {
            Box::pin(self.carry_out(&group, &request.action, actor)).await?;
        }
        Ok(plan)
    }

    /// Hashes what users change: the generations of the services, their stops and the variables.
    fn state_digest(self, name: &str, group: &str) -> Result<u64, Error> {
        let control = self.control;
        let rows = OBJECTS.selecting(None, Some(Kind::Containers), Some(group));
        let mut services = Vec::new();
        for kv in &control.scan(rows.query())?.kvs {
            let is_own =
                |key: &smr_model::ObjectKey| key.kind == Kind::Containers && key.group == group;
            let Some(key) = OBJECTS.key_of(kv).filter(is_own) else { continue };
            let stopped = control.revision_of(&STOPS.key((&key.group, &key.name)))?;
            services.push((key, control.decode(kv)?.generation_revision(), stopped));
        }
        if services.is_empty() {
            return Err(Error::NoProject { name: name.to_owned() });
        }

        let mut hasher = DefaultHasher::new();
        (services, control.revision_of(&VARIABLES.key(group))?).hash(&mut hasher);
        Ok(hasher.finish())
    }

    async fn plan(
        self,
        group: &str,
        action: &ProjectAction,
        actor: &Actor,
    ) -> Result<ProjectPlan, Error> {
        let data = self.control.data();
        match action {
            ProjectAction::Stop => self.plan_stop(group),
            ProjectAction::Start => self.plan_start(group),
            ProjectAction::Variables { patch } => self.plan_variables(group, patch),
            ProjectAction::Backup => data.plan_project_backup(group, actor).await,
            ProjectAction::ListBackups => Ok(ProjectPlan::default()),
            ProjectAction::Restore { backup } => {
                data.plan_project_restore(group, backup, actor).await
            }
        }
    }

    async fn carry_out(
        self,
        group: &str,
        action: &ProjectAction,
        actor: &Actor,
    ) -> Result<(), Error> {
        let data = self.control.data();
        match action {
            ProjectAction::Stop => self.stop_services(group, actor).await,
            ProjectAction::Start => self.start_services(group, actor).await,
            ProjectAction::Variables { patch } => {
                self.patch_variables(group, patch, actor).await.map(drop)
            }
            ProjectAction::Backup => data.back_up_project(group, actor).await,
            ProjectAction::ListBackups => data.start_project_listing(group, actor).await,
            ProjectAction::Restore { backup } => data.restore_project(group, backup, actor).await,
        }
    }

    fn plan_variables(self, group: &str, patch: &VariablesPatch) -> Result<ProjectPlan, Error> {
        self.control.nodes().require_feature(Feature::SafeDefaults)?;
        let stored = self.control.planner().variables(group)?.items;
        let (_, changed) = self.control.planner().plan_variables_patch(group, patch)?;

        let mut plan = ProjectPlan::default();
        for name in changed {
            let is_set = patch.set.iter().any(|it| it.name == name);
            plan.steps.push(format!("`{name}` is {}", if is_set { "stored" } else { "removed" }));
            if stored.iter().any(|it| it.name == name) {
                plan.losses.push(format!("the stored value of `{name}` is lost"));
            }
        }
        if !plan.steps.is_empty() {
            let note = "no container changes until the project's next `smrctl up`, apply or sync";
            plan.notes.push(note.to_owned());
        }
        Ok(plan)
    }
}
