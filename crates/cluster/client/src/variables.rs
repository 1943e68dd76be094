//! Requests about the stored variables of Compose projects.

use smr_wire::{ProjectVariables, VariablesChanged, VariablesPatch, endpoints};

use crate::{Client, Error};

impl Client {
    /// Lists the stored variables of a project, without their values.
    pub async fn variables(&self, project: &str) -> Result<ProjectVariables, Error> {
        self.call(&endpoints::LIST_VARIABLES, [project], &(), ()).await
    }

    /// Returns them with their values. The audit log records that.
    pub async fn variable_values(&self, project: &str) -> Result<ProjectVariables, Error> {
        self.call(&endpoints::GET_VARIABLE_VALUES, [project], &(), ()).await
    }

    /// Stores and removes variables of a project.
    pub async fn patch_variables(
        &self,
        project: &str,
        patch: &VariablesPatch,
    ) -> Result<VariablesChanged, Error> {
        self.call(&endpoints::PATCH_VARIABLES, [project], &(), patch).await
    }
}
