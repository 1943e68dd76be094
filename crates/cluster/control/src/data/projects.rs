//! Stores requests to back up and restore the services of a project together.

use smr_model::{DataJob, Feature, JobKey, JobRun, ProjectPart, ReplicaKey, RestoreMode};
use smr_operations::{Plan, PlanError, ProjectRestoreRequest, data_job_key};
use smr_planning::Actor;
use smr_wire::{
    DataAction, DataRequest, OperationList, OperationView, ProjectDataRequest, ProjectRestoreParts,
};

use super::operations::{check_names, is_name};
use crate::{DataHandle, Error};

fn invalid(name: &'static str, value: &str, allowed: &str) -> Error {
    Error::Parameter { name, value: value.to_owned(), allowed: allowed.to_owned() }
}

impl DataHandle<'_> {
    /// Starts a backup or a restore of a project, and returns its parts. With `dry_run`, only checks it.
    pub async fn start_project_operation(
        self,
        request: &ProjectDataRequest,
        actor: &Actor,
    ) -> Result<OperationList, Error> {
        let group = &request.group;
        if !is_name(group) {
            return Err(invalid("group", group, "the name of a project"));
        }
        self.control
            .update(&format!("the data of {group}"), async |tx| {
                self.control.nodes().require_feature(Feature::SafeDefaults)?;
                let restore = request.restore.as_ref();
                let restore = restore.map(|it| self.checked_restore(group, it)).transpose()?;
                let start = |plan: &mut Plan<'_>| -> Result<Vec<(JobKey, JobRun)>, PlanError> {
                    match &restore {
                        Some(restore) => plan.request_project_restore(group, restore),
                        None => plan.request_project_backup(group),
                    }
                };
                let (runs, changes) = self.decide(tx, actor, start).await?;
                if !request.dry_run {
                    tx.add(changes);
                }
                let items = runs.into_iter().map(|(job, run)| OperationView::new(job, run));
                Ok(OperationList { items: items.collect() })
            })
            .await
    }

    /// The names become arguments and paths.
    fn checked_restore(
        self,
        group: &str,
        restore: &ProjectRestoreParts,
    ) -> Result<ProjectRestoreRequest, Error> {
        let ProjectRestoreParts { name, parts, from, node, no_save, fresh } = restore;
        if name != ProjectPart::LATEST && !ProjectPart::is_name(name) {
            return Err(invalid("name", name, "a name that `smrctl volume snapshots` shows"));
        }
        if !from.is_empty() && !is_name(from) {
            return Err(invalid("from", from, "the name of a project"));
        }
        if parts.len() > ProjectPart::MAX {
            let allowed = format!("at most {}", ProjectPart::MAX);
            return Err(invalid("parts", &parts.len().to_string(), &allowed));
        }

        let mut request = ProjectRestoreRequest {
            name: name.clone(),
            from: from.clone(),
            skips_save: *no_save,
            mode: if *fresh { RestoreMode::Fresh } else { RestoreMode::Present },
            ..ProjectRestoreRequest::default()
        };
        if !node.is_empty() {
            request.node = Some(self.control.nodes().find_member(node)?.id);
        }
        for part in parts {
            let (action, snapshot) = (DataAction::Restore, part.snapshot.clone());
            check_names(&DataRequest { action, snapshot, ..DataRequest::default() })?;
            let replica = ReplicaKey::new(group, &part.name, part.index);
            // Only an object with `backup` has this job.
            self.job_state(&data_job_key(&replica, DataJob::Restore))?;
            request.snapshots.insert(replica, part.snapshot.clone());
        }
        Ok(request)
    }
}
