//! Reads and changes the variables that the cluster stores for Compose projects.

use smr_keyspace::{APPLIED_VARIABLES, VARIABLES};
use smr_model::{Feature, VariableUse, project_group};
use smr_planning::Actor;
use smr_wire::{ProjectVariables, RollbackResult, VariablesChanged, VariablesPatch, Warning};

use crate::{Error, ProjectsHandle};

/// The maximum number of names in an event.
const MAX_NAMES: usize = 10;

impl ProjectsHandle<'_> {
    /// Returns the stored variables of a project without their values.
    pub async fn variable_names(self, project: &str) -> Result<ProjectVariables, Error> {
        let mut variables = self.variable_values(project).await?;
        for variable in &mut variables.items {
            variable.value = None;
        }
        Ok(variables)
    }

    /// Returns the stored variables of a project with their values.
    pub async fn variable_values(self, project: &str) -> Result<ProjectVariables, Error> {
        self.control.barrier().await?;
        self.local_variable_values(project)
    }

    /// Like [`variable_values`](Self::variable_values), from the local copy. An apply of outdated values
    /// is refused.
    pub fn local_variable_values(self, project: &str) -> Result<ProjectVariables, Error> {
        Ok(self.control.planner().variables(&project_group(project))?)
    }

    /// Stores and removes variables. The project need not exist yet, and nothing is released.
    pub async fn patch_variables(
        self,
        project: &str,
        patch: &VariablesPatch,
        actor: &Actor,
    ) -> Result<VariablesChanged, Error> {
        let (control, group) = (self.control, project_group(project));
        control
            .update("variables", async |tx| {
                // An older node would accept an apply that has not read them.
                control.nodes().require_feature(Feature::SafeDefaults)?;
                tx.get_raw(&VARIABLES.key(&group))?;

                let (write, changed) = control.planner().plan_variables_patch(project, patch)?;
                if let Some(write) = write {
                    let verb = format!("{} changed", listed(&changed));
                    tx.push(write);
                    tx.event(control.cluster_event("changed", "variables", &group, &verb, actor));
                }
                Ok(VariablesChanged {
                    changed,
                    is_deployed: control.planner().is_deployed(&group)?,
                })
            })
            .await
    }

    /// Returns whether the stored variables of a group are others than its last apply has read.
    pub fn has_unreleased_variables(self, group: &str) -> Result<bool, Error> {
        Ok(self.control.planner().has_unreleased_variables(group)?)
    }

    /// Returns whether an apply with these variables would record nothing new.
    pub fn has_applied_variables(self, used: &VariableUse) -> Result<bool, Error> {
        Ok(self.control.planner().has_applied_variables(used)?)
    }

    /// Returns the groups of the projects whose variables wait for an apply. Unreadable rows are skipped.
    pub fn unreleased_variables(self) -> Vec<String> {
        let planner = self.control.planner();
        let waits = |group: &String| {
            planner.has_unreleased_variables(group).unwrap_or_default()
                && planner.is_deployed(group).unwrap_or_default()
        };
        let groups = self.control.keys(&VARIABLES).unwrap_or_default();
        groups.into_iter().filter(waits).collect()
    }

    /// Names the stored variables that are newer than the generations to which a rollback returns.
    /// It only informs, so what cannot be read does not stop the rollback.
    pub(crate) fn variables_after(self, results: &[RollbackResult]) -> Vec<Warning> {
        let warning = |result: &RollbackResult| {
            let key = &result.key;
            let stored = self.control.planner().variables(&key.group).ok()?.items;
            let restored = self.control.objects().generation(key, result.restores).ok()??;

            let newer = stored.into_iter().filter(|it| it.changed > restored.updated);
            let names: Vec<String> = newer.map(|it| it.name).collect();
            (!names.is_empty()).then(|| Warning {
                message: format!(
                    "`{key}` returns to the values that it ran with; the next apply uses those stored since: {}",
                    listed(&names)
                ),
            })
        };
        results.iter().filter_map(warning).collect()
    }

    /// Deletes the variables of a project of which nothing is left. A database's password belongs with
    /// its data, so they stay as long as a volume does.
    pub(crate) async fn forget_variables(self, group: &str) -> Result<(), Error> {
        let control = self.control;
        control
            .update("variables", async |tx| {
                let (stored, applied) = (VARIABLES.key(group), APPLIED_VARIABLES.key(group));
                // An apply in between writes this row.
                tx.get_raw(&smr_keyspace::PROJECT_NAMES.key(group))?;
                let has_rows = tx.get_raw(&stored)?.is_some() || tx.get_raw(&applied)?.is_some();

                if has_rows && !control.planner().is_deployed(group)? {
                    tx.extend([stored.delete(), applied.delete()]);
                }
                Ok(())
            })
            .await
    }
}

fn listed(names: &[String]) -> String {
    let shown = names[..names.len().min(MAX_NAMES)].join(", ");
    match names.len().saturating_sub(MAX_NAMES) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
